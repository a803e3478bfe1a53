// Tests the combined torrent list of several agents.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { TorrentRow } from '@skep/wire/agent/control.ts'
import { mostActiveOf, selectAcrossAgents } from './all-agents.ts'

function makeTorrentRows(...names: string[]): Map<string, TorrentRow> {
  return new Map(
    names.map((name, i) => [name, { infoHash: name, name, addedAt: i, state: 'seeding' } as TorrentRow]),
  )
}

test('a torrent on two agents yields two rows in a stable order', () => {
  const agents = new Map([
    ['home', makeTorrentRows('b', 'a')],
    ['work', makeTorrentRows('c', 'a')],
  ])
  const all = selectAcrossAgents(agents, { filter: 'all', order: 'name', search: '' })
  assert.deepEqual(
    all.map(({ agent, row }) => `${row.infoHash} ${agent}`),
    ['a home', 'a work', 'b home', 'c work'],
  )
  const found = selectAcrossAgents(agents, { filter: 'all', order: 'name', search: 'c' })
  assert.deepEqual([found.length, found[0]!.agent], [1, 'work'])
})

test('picks the downloads first, then the uploads, and then the newest torrents', () => {
  const rows = makeTorrentRows('download', 'upload', 'old', 'new')
  const changes = {
    download: { state: 'downloading' },
    upload: { downBytesPerSecond: 0, upBytesPerSecond: 1 },
  }
  for (const [name, change] of Object.entries(changes)) Object.assign(rows.get(name)!, change)
  assert.deepEqual(
    mostActiveOf(rows.values(), 3).map(({ name }) => name),
    ['download', 'upload', 'new'],
  )
})
