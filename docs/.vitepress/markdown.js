// The pages are written for GitHub. These rules make VitePress interpret them in the same way.
import { posix } from 'node:path'

import { renderTables } from './tables.js'

export const repository = 'https://github.com/holdfast-io/holdfast'

// repositoryOnly lists the maintainers' notes, which would crowd the guides out of the site's search results.
export const repositoryOnly = ['docs/internals/performance.md']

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

// renderBlocks draws Mermaid blocks. It also marks text diagrams and the output of commands, which the theme styles.
function renderBlocks(md) {
  const renderCode = md.renderer.rules.fence

  md.renderer.rules.fence = (tokens, index, ...rest) => {
    const { info, content } = tokens[index]
    if (info === 'mermaid') {
      return `<MermaidDiagram source="${encodeURIComponent(content)}" />`
    }

    const html = renderCode(tokens, index, ...rest)
    if (info === 'text output') {
      return `<div class="output">${html}</div>`
    }
    return /[│─]/.test(content) ? `<div class="text-diagram">${html}</div>` : html
  }
}

// copyOnlyCommands makes the Copy button of a console block leave out the prompts and the output. As in the tests of the
// documents, "$ " begins a command, "> " continues one, and all other lines are output.
const copyOnlyCommands = {
  preprocess(code, options) {
    if (options.lang !== 'console') {
      return
    }

    let hasPrompt = false
    this.meta.hasPrompt = code.split('\n').map(text => {
      hasPrompt = text.startsWith('$ ') || (hasPrompt && text.startsWith('> '))
      return hasPrompt
    })

    const properties = { class: 'vp-copy-ignore prompt' }
    options.decorations = this.meta.hasPrompt.flatMap((hasPrompt, line) =>
      hasPrompt ? [{ start: { line, character: 0 }, end: { line, character: 2 }, properties }] : [],
    )
  },

  // The children of the code are its lines, with a line break between each two. A line of output is left out together
  // with the break before it. This cannot happen in the earlier hook for the code, where decorations count the lines.
  pre({ children: [code] }) {
    const properties = { class: 'vp-copy-ignore' }
    const ignored = child => ({ type: 'element', tagName: 'span', properties, children: [child] })
    const isOutput = index => this.meta.hasPrompt?.[Math.ceil(index / 2)] === false
    code.children = code.children.map((child, index) => (isOutput(index) ? ignored(child) : child))
  },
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
  codeTransformers: [copyOnlyCommands],
  anchor: { slugify: heading => heading.toLowerCase().replace(/[^\p{L}\p{N} _-]/gu, '').replaceAll(' ', '-') },

  config(md) {
    md.core.ruler.before('block', 'remove-comments', removeComments)
    md.core.ruler.push('link-to-source', linkToSource)
    md.core.ruler.push('fence-indented-code', fenceIndentedCode)
    md.use(renderBlocks).use(renderInlineCode).use(renderTables)
  },
}
