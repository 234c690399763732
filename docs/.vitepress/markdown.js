// The pages are written for GitHub. These rules make VitePress interpret them in the same way.
import { posix } from 'node:path'

import { renderTables } from './tables.js'

export const repository = 'https://github.com/holdfast-io/holdfast'

// repositoryOnly lists the maintainers' records, which would crowd the guides out of the site's search results.
export const repositoryOnly = ['rules', 'test-record', 'performance'].map(name => `docs/internals/${name}.md`)

// removeComments hides the HTML comments that delimit generated results.
function removeComments(state) {
  state.src = state.src.replace(/^<!--.*-->$/gm, '')
}

// linkToSource points a link at the repository if its target, such as a source file, is not part of the site.
function linkToSource(state) {
  const links = state.tokens.flatMap(token => token.children ?? []).filter(token => token.type === 'link_open')

  for (const link of links) {
    const href = link.attrGet('href')
    if (/^(\w+:|#)/.test(href)) {
      continue
    }

    const path = posix.join(posix.dirname(state.env.relativePath), href)
    const [file] = path.split('#')
    if (!file.endsWith('.md') || repositoryOnly.includes(file)) {
      link.attrSet('href', `${repository}/blob/main/${path}`)
    }
  }
}

// fenceIndentedCode converts indented code blocks, because the theme styles only fenced ones.
function fenceIndentedCode(state) {
  for (const token of state.tokens) {
    if (token.type === 'code_block') {
      token.type = 'fence'
    }
  }
}

// renderDiagrams draws Mermaid blocks, and marks text diagrams so that the theme can join their lines.
function renderDiagrams(md) {
  const renderCode = md.renderer.rules.fence

  md.renderer.rules.fence = (tokens, index, ...rest) => {
    const { info, content } = tokens[index]
    if (info === 'mermaid') {
      return `<MermaidDiagram source="${encodeURIComponent(content)}" />`
    }

    const html = renderCode(tokens, index, ...rest)
    return /[│─]/.test(content) ? `<div class="text-diagram">${html}</div>` : html
  }
}

// renderInlineCode stops Vue from interpreting braces, and keeps short spans such as flags on one line.
// Long names, such as those of metrics, may wrap after an underscore.
function renderInlineCode(md) {
  const longestUnbroken = 28
  const shortWord = /^\S{1,22}$/

  md.renderer.rules.code_inline = (tokens, index) => {
    const { content } = tokens[index]
    const classes = shortWord.test(content) ? 'unbroken word' : 'unbroken'
    const attributes = content.length <= longestUnbroken ? ` class="${classes}"` : ''
    const html = md.utils.escapeHtml(content).replace(/\w{24,}/g, name => name.replaceAll('_', '_<wbr>'))
    return `<code v-pre${attributes}>${html}</code>`
  }
}

export const markdown = {
  html: false,
  attrs: { disable: true },
  anchor: { slugify: heading => heading.toLowerCase().replace(/[^\p{L}\p{N} _-]/gu, '').replaceAll(' ', '-') },

  config(md) {
    md.core.ruler.before('block', 'remove-comments', removeComments)
    md.core.ruler.push('link-to-source', linkToSource)
    md.core.ruler.push('fence-indented-code', fenceIndentedCode)
    md.use(renderDiagrams).use(renderInlineCode).use(renderTables)
  },
}
