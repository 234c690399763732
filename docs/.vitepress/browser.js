// These functions let a test examine the built site in Chromium.
import assert from 'node:assert/strict'
import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, readFile, readFileSync, readdirSync, rmSync } from 'node:fs'
import { createServer } from 'node:http'
import { tmpdir } from 'node:os'
import { extname, join } from 'node:path'
import { json } from 'node:stream/consumers'
import { fileURLToPath } from 'node:url'

const site = fileURLToPath(new URL('../../bin/docs/', import.meta.url))
const base = process.env.DOCS_BASE ?? '/'
const contentTypes = { '.html': 'text/html', '.css': 'text/css', '.js': 'text/javascript' }
const chromium = ['chromium-headless-shell', 'chromium', 'google-chrome'].find(
  name => spawnSync(name, ['--version']).status === 0,
)

// browserTest contains the options of a test that calls runInBrowser.
export const browserTest = { skip: !chromium && !process.env.CI && 'Chromium is not installed', timeout: 600_000 }

// pagesWith returns the paths of the pages whose HTML contains a text.
export function pagesWith(text) {
  const pages = readdirSync(site, { recursive: true }).filter(
    file => file.endsWith('.html') && readFileSync(join(site, file), 'utf8').includes(text),
  )
  assert.ok(pages.length > 0, `no page contains ${text}`)
  return pages
}

// serve serves the site and a page that calls a function. The server emits the event "returned" with the outcome.
function serve(examine, args) {
  const server = createServer(async (request, response) => {
    const path = new URL(request.url, 'http://localhost').pathname.slice(base.length)
    response.setHeader('Content-Type', contentTypes[extname(path)] ?? 'application/octet-stream')
    response.setHeader('Cache-Control', 'max-age=600')

    if (request.method === 'POST') {
      server.emit('returned', await json(request))
      response.end()
    } else if (path === 'examine.html') {
      response.end(`<body><script type="module">
        const outcome = await (${examine})(...${JSON.stringify(args)})
          .then(result => ({ result }), error => ({ error: error.stack }))
        fetch('', { method: 'POST', body: JSON.stringify(outcome) })
      </script>`)
    } else {
      readFile(join(site, path), (error, content) => response.writeHead(error ? 404 : 200).end(content))
    }
  })
  return server.listen(0, '127.0.0.1')
}

// runInBrowser calls an async function in an empty page at the root of the site, and returns its result. The function
// cannot use the variables around it.
export async function runInBrowser(t, examine, ...args) {
  assert.ok(chromium, 'Chromium is not installed')
  const server = serve(examine, args)
  await once(server, 'listening')

  const profile = mkdtempSync(join(tmpdir(), 'holdfast-docs-'))
  const url = `http://127.0.0.1:${server.address().port}${base}examine.html`

  // Chromium exits when its debugging pipe closes, whereas a signal might reach only a wrapper script.
  const stdio = ['ignore', 'ignore', 'ignore', 'pipe', 'pipe']
  const flags = ['--headless', '--no-sandbox', '--hide-scrollbars', '--remote-debugging-pipe']
  const browser = spawn(chromium, [...flags, `--user-data-dir=${profile}`, url], { stdio })
  const exited = once(browser, 'exit')
  t.after(async () => {
    browser.stdio[3].destroy()
    await exited
    server.close()
    rmSync(profile, { recursive: true, force: true, maxRetries: 10 })
  })

  const [outcome] = await Promise.race([once(server, 'returned'), exited.then(() => assert.fail('Chromium exited'))])
  assert.ifError(outcome.error)
  return outcome.result
}
