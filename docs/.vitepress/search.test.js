// This test asks the built site's search index everyday questions, and expects each answer in the top three results.
import assert from 'node:assert/strict'
import { readFileSync, readdirSync } from 'node:fs'
import { test } from 'node:test'

import MiniSearch from 'minisearch'

import { miniSearch } from './search.js'

const answers = {
  'how to restore a deleted key': 'backup.html#restore-a-prefix',
  'I accidentally deleted data': 'runbooks/backups.html#a-prefix-was-deleted-by-mistake',
  'what happens when a node fails': 'operations.html#when-a-node-fails',
  'create a token': 'operate/access.html',
  'how do I add a node?': 'operations.html#add-drain-and-remove-nodes',
  'how do I back up to S3': 'operate/backup.html',
  'my disk is full': 'runbooks/partitions.html#writes-fail-with-507-the-disk-is-full',
  'how to enable SSL': 'security.html#security',
  'renew certificates': 'security.html#replace-certificates',
  'how much RAM do I need': 'capacity.html#memory',
  'upgrade without downtime': 'operate/upgrades.html',
  'make a key expire': 'clients.html#expire-a-key-with-a-ttl',
  'distributed lock': 'recipes.html#lock-with-a-fencing-token',
  'which redis commands are supported': 'redis-commands.html',
  'migrate from etcd': 'migrate.html#from-etcd',
  'lease': 'use/from-etcd.html',
  'keep-alive': 'recipes.html#service-discovery',
  'service discovery': 'recipes.html#service-discovery',
  'informer': 'use/from-etcd.html',
  'revision': 'use/from-etcd.html',
  'deploy on k8s': 'operate/containers.html',
  'what is the maximum value size': 'reference/limits.html',
  'why am I getting 503': 'runbooks/requests.html#requests-fail-with-503',
  'I keep getting 403': 'runbooks/credentials.html#requests-fail-with-401-or-403',
  'a node crashed': 'runbooks/servers.html#a-process-died',
  'is data encrypted at rest': 'overview.html#is-data-encrypted',
  'split brain': 'overview.html#what-happens-in-a-network-partition',
}

async function loadIndex() {
  const chunks = new URL('../../bin/docs/assets/chunks/', import.meta.url)
  const name = readdirSync(chunks).find(file => file.startsWith('@localSearchIndexroot'))

  // Node.js would treat the file as CommonJS, because no package.json above it declares ES modules.
  const source = readFileSync(new URL(name, chunks), 'base64')
  const { default: json } = await import(`data:text/javascript;base64,${source}`)

  return MiniSearch.loadJSON(json, { fields: ['title', 'titles', 'text'], searchOptions: miniSearch.searchOptions })
}

const index = await loadIndex()

for (const [question, answer] of Object.entries(answers)) {
  test(question, () => {
    const top = index.search(question).slice(0, 3).map(result => result.id)
    assert.ok(top.some(url => url.includes(answer)), `got ${top.join(', ')}; want ${answer}`)
  })
}
