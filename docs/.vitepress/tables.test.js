// This test opens every page of the built site in Chromium, and fails if a table is cut off.
import assert from 'node:assert/strict'
import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, readFile, readFileSync, readdirSync, rmSync } from 'node:fs'
import { createServer } from 'node:http'
import { tmpdir } from 'node:os'
import { extname, join } from 'node:path'
import { json } from 'node:stream/consumers'
import { test } from 'node:test'
import { fileURLToPath } from 'node:url'

const widths = [1440, 1280, 390]
const site = fileURLToPath(new URL('../../bin/docs/', import.meta.url))
const base = process.env.DOCS_BASE ?? '/'
const contentTypes = { '.html': 'text/html', '.css': 'text/css' }
const chromium = ['chromium-headless-shell', 'chromium', 'google-chrome'].find(
  name => spawnSync(name, ['--version']).status === 0,
)

// measure runs in the browser. It returns the number of hidden pixels of each table at each width.
async function measure(pages, widths) {
  const frame = document.createElement('iframe')
  frame.sandbox = 'allow-same-origin' // the layout does not depend on scripts, which would only slow the test down
  document.body.append(frame)

  const tables = []
  for (const page of pages) {
    await new Promise(onload => Object.assign(frame, { onload, src: page }))
    await frame.contentDocument.fonts.ready

    for (const width of widths) {
      frame.width = width
      for (const table of frame.contentDocument.querySelectorAll('.vp-doc table')) {
        const header = [...table.rows[0].cells].map(cell => cell.textContent).join(' | ')
        tables.push({ page, width, header, hidden: table.scrollWidth - table.clientWidth })
      }
    }
  }
  return tables
}

// serve serves the site and a page that measures it. The server emits the event "measured" with the result.
function serve(pages) {
  const server = createServer(async (request, response) => {
    const path = new URL(request.url, 'http://localhost').pathname.slice(base.length)
    response.setHeader('Content-Type', contentTypes[extname(path)] ?? 'application/octet-stream')
    response.setHeader('Cache-Control', 'max-age=600')

    if (request.method === 'POST') {
      server.emit('measured', await json(request))
      response.end()
    } else if (path === 'measure.html') {
      response.end(`<body><script type="module">
        const tables = await (${measure})(...${JSON.stringify([pages, widths])})
        fetch('', { method: 'POST', body: JSON.stringify(tables) })
      </script>`)
    } else {
      readFile(join(site, path), (error, content) => response.writeHead(error ? 404 : 200).end(content))
    }
  })
  return server.listen(0, '127.0.0.1')
}

const skip = !chromium && !process.env.CI && 'Chromium is not installed'

test('no table is cut off', { skip, timeout: 600_000 }, async t => {
  assert.ok(chromium, 'Chromium is not installed')
  const pages = readdirSync(site, { recursive: true }).filter(
    file => file.endsWith('.html') && readFileSync(join(site, file), 'utf8').includes('<table'),
  )
  assert.ok(pages.length > 0, 'the site has no tables')

  const server = serve(pages)
  await once(server, 'listening')

  const profile = mkdtempSync(join(tmpdir(), 'holdfast-docs-'))
  const url = `http://127.0.0.1:${server.address().port}${base}measure.html`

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

  const [tables] = await Promise.race([once(server, 'measured'), exited.then(() => assert.fail('Chromium exited'))])
  assert.deepEqual([...new Set(tables.map(table => table.page))], pages)

  const cutOff = tables
    .filter(table => table.hidden > 1)
    .map(({ page, width, header, hidden }) => `${page} at ${width} px hides ${hidden} px of "${header}"`)
  assert.ok(cutOff.length === 0, cutOff.join('\n'))
})
