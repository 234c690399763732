// This test opens every page of the built site in Chromium, and fails if a table is cut off.
import assert from 'node:assert/strict'
import { test } from 'node:test'

import { browserTest, pagesWith, runInBrowser } from './browser.js'

const widths = [1440, 1280, 390]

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

test('no table is cut off', browserTest, async t => {
  const pages = pagesWith('<table')
  const tables = await runInBrowser(t, measure, pages, widths)
  assert.deepEqual([...new Set(tables.map(table => table.page))], pages)

  const cutOff = tables
    .filter(table => table.hidden > 1)
    .map(({ page, width, header, hidden }) => `${page} at ${width} px hides ${hidden} px of "${header}"`)
  assert.ok(cutOff.length === 0, cutOff.join('\n'))
})
