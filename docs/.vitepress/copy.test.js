// This test clicks every Copy button of the built site in Chromium, and fails if a shell could not run the copy.
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { test } from 'node:test'

import { browserTest, pagesWith, runInBrowser } from './browser.js'

// clickButtons runs in the browser. It returns what each block with a Copy button shows, and what the button copies.
async function clickButtons(pages) {
  const frame = document.createElement('iframe')
  frame.width = 1440
  document.body.append(frame)

  const blocks = []
  for (const page of pages) {
    await new Promise(onload => Object.assign(frame, { onload, src: page }))
    let copied
    frame.contentWindow.navigator.clipboard.writeText = async text => (copied = text)

    // The buttons work only once the page's scripts have started.
    while (!frame.contentDocument.querySelector('#app').__vue_app__) {
      await new Promise(resolve => setTimeout(resolve, 20))
    }

    for (const button of frame.contentDocument.querySelectorAll('button.copy')) {
      if (button.checkVisibility()) {
        copied = null
        button.click()
        const language = button.parentElement.querySelector('.lang').textContent
        blocks.push({ page, language, shown: button.parentElement.querySelector('code').textContent, copied })
      }
    }
  }
  return blocks
}

// commandsOf returns the commands of a session, without their prompts and their output.
function commandsOf(session) {
  const commands = session.match(/^\$ .*(\n> .*)*/gm) ?? []
  return commands.join('\n').replace(/^[$>] /gm, '')
}

test('Copy buttons copy what can be pasted', browserTest, async t => {
  const pages = pagesWith('class="copy"')
  const blocks = await runInBrowser(t, clickButtons, pages)
  assert.deepEqual([...new Set(blocks.map(block => block.page))], pages)

  for (const { page, language, shown, copied } of blocks) {
    const where = `${page}: the block\n${shown}\nis copied as\n${copied}`
    assert.equal(copied, language === 'console' ? commandsOf(shown) : shown, where)
    assert.doesNotMatch(copied, /^\$ /m, `${where}\nMark it as a console block.`)

    if (language === 'console' || language === 'sh') {
      assert.equal(spawnSync('bash', ['-n'], { input: copied }).stderr.toString(), '', where)
    }
  }

  // The tutorial's blocks of output have no button.
  const tutorial = blocks.filter(block => block.page === 'docs/tutorial.html')
  assert.deepEqual([...new Set(tutorial.map(block => block.language))], ['sh'])
})
