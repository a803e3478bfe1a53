// Tests that the client's state tracks the agent across patches, gaps and an offline start.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { AgentRow, TorrentRow } from './control.ts'
import { StateMirror } from './state-mirror.ts'

const agent = { name: 'home', upLimit: null } as AgentRow

function makeTorrentRow(infoHash: string, progress = 0): TorrentRow {
  return { infoHash, progress, name: infoHash } as TorrentRow
}

test('a patch changes only the fields and torrents that it names', () => {
  const transfers = new StateMirror()
  transfers.apply({ kind: 'state', number: 7, agent, torrents: [makeTorrentRow('a'), makeTorrentRow('b')] })
  const changes = transfers.apply({
    kind: 'patch',
    number: 8,
    agent: { upLimit: 1024 },
    torrents: [{ infoHash: 'a', progress: 0.5 }],
    removed: ['b', 'never there'],
  })
  assert.deepEqual(changes, { changed: ['a'], removed: ['b'] })
  assert.deepEqual([...transfers.torrents.values()], [makeTorrentRow('a', 0.5)])
  assert.deepEqual(transfers.agent, { name: 'home', upLimit: 1024 })
})

test('after a sequence gap, ignores patches until the next snapshot', () => {
  const transfers = new StateMirror()
  transfers.apply({ kind: 'state', number: 7, agent, torrents: [makeTorrentRow('a')] })
  assert.equal(transfers.apply({ kind: 'patch', number: 9, removed: ['a'] }), null)
  assert.equal(transfers.apply({ kind: 'patch', number: 10 }), null)
  assert.equal(transfers.torrents.size, 1)
  assert.deepEqual(transfers.apply({ kind: 'state', number: 10, agent, torrents: [] }), {
    changed: [],
    removed: ['a'],
  })
  assert.notEqual(transfers.apply({ kind: 'patch', number: 11 }), null)
})

test('shows a cached state but never applies patches to it', () => {
  const transfers = new StateMirror()
  assert.deepEqual(transfers.loadCached(agent, [makeTorrentRow('a')]).changed, ['a'])
  for (const number of [-1, 0, 1]) assert.equal(transfers.apply({ kind: 'patch', number }), null)
})
