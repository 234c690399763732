// This configuration builds the documentation site from the Markdown files that GitHub displays, including the
// design documents next to the code. Run it with make docs.
import { readFileSync } from 'node:fs'
import { fileURLToPath } from 'node:url'

import { markdown, repository, repositoryOnly } from './markdown.js'
import { miniSearch } from './search.js'

const localPath = path => fileURLToPath(new URL(path, import.meta.url))

// DOCS_BASE is the path under which the site is hosted, such as /holdfast/ on GitHub Pages.
const base = process.env.DOCS_BASE ?? '/'

// readSidebar derives the sidebar from the documentation index, so that each page is listed in only one place.
function readSidebar() {
  const [, ...sections] = readFileSync(localPath('../README.md'), 'utf8').split('\n## ')

  return sections.map(section => {
    const rows = [...section.matchAll(/^\| \[(.+?)\]\((.+?)\.md\)/gm)]
    return {
      text: section.split('\n')[0],
      collapsed: true, // the section of the current page opens automatically
      items: rows.map(([, text, page]) => ({ text, link: `/docs/${page}` })),
    }
  })
}

const sidebar = readSidebar()
const nav = sidebar.map(({ text, items }) => ({
  text,
  link: items[0].link,
  activeMatch: items.map(item => item.link).join('|'),
}))

export default {
  title: 'Holdfast',
  description: 'A distributed key-value store that keeps every acknowledged write when nodes fail.',
  head: [['link', { rel: 'icon', href: `${base}logo.svg` }]],
  base,

  srcDir: '..',
  srcExclude: ['bin/**', '**/testdata/**', ...repositoryOnly],
  outDir: '../bin/docs',
  rewrites: { 'docs/index.md': 'index.md' },
  ignoreDeadLinks: 'localhostLinks',
  markdown,

  themeConfig: {
    logo: '/logo.svg',
    nav,
    sidebar,
    outline: [2, 3],
    search: { provider: 'local', options: { detailedView: true, miniSearch } },
    socialLinks: [{ icon: 'github', link: repository }],
    editLink: { pattern: `${repository}/edit/main/:path` },
    footer: { message: 'Released under the Apache 2.0 licence.' },
  },

  vite: {
    publicDir: localPath('public'),
    // The pages are outside this directory, so Node's usual lookup would not find Vue for them.
    resolve: { alias: { vue: localPath('node_modules/vue') } },
    // The search index is large, but is loaded only on demand.
    build: { chunkSizeWarningLimit: 2000 },
  },
}
