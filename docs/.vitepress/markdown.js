// The pages are written for GitHub. These rules make VitePress interpret them in the same way.
import { posix } from 'node:path'

export const repository = 'https://github.com/holdfast-io/holdfast'

// removeComments hides the HTML comments that delimit generated results.
function removeComments(state) {
  state.src = state.src.replace(/^<!--.*-->$/gm, '')
}

// linkToSource points links to source files and directories at the repository, since the site contains only pages.
function linkToSource(state) {
  const links = state.tokens.flatMap(token => token.children ?? []).filter(token => token.type === 'link_open')

  for (const link of links) {
    const href = link.attrGet('href')
    const isURLOrPage = /^(\w+:|#)|\.md(#|$)/.test(href)
    if (!isURLOrPage) {
      const path = posix.join(posix.dirname(state.env.relativePath), href)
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
function renderInlineCode(md) {
  const longestUnbroken = 28

  md.renderer.rules.code_inline = (tokens, index) => {
    const { content } = tokens[index]
    const attributes = content.length <= longestUnbroken ? ' class="unbroken"' : ''
    return `<code v-pre${attributes}>${md.utils.escapeHtml(content)}</code>`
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
    md.use(renderDiagrams).use(renderInlineCode)
  },
}
