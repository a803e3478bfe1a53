// Torrents with the same data that download into one file.

import assert from 'node:assert/strict'
import { mkdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { Random } from '@skep/testing/sim/random.ts'
import type { Contents } from '../../../wire/bittorrent/contents.ts'
import { Disk } from '../io/disk.ts'
import { BLOCK, newFolder, recordStoreEvents, send, torrent } from '../sim/torrent.ts'
import { openStore } from '../store.ts'
import { Ledger } from './ledger.ts'

const PIECE = 2 * BLOCK

/** Opens a store for each torrent in one directory. */
async function openAll(t: TestContext, torrents: readonly Contents[]) {
  const [disk, top] = [new Disk(), newFolder()]
  const root = join(top, 'downloads')
  mkdirSync(root)
  const opened = []
  for (const [i, contents] of torrents.entries()) {
    const [ledger, events] = [new Ledger(contents, null), recordStoreEvents()]
    disk.registry.ledgers.add(ledger)
    const store = await openStore(contents, root, disk, events, {
      ledger,
      stateFile: join(top, `state-${i}`),
    })
    t.after(() => store.close())
    opened.push({ store, events, ledger })
  }
  t.after(() => disk.close())
  return { disk, opened }
}

test('unverified blocks of one torrent do not replace a piece that the other has verified', async (t) => {
  const bytes = new Random(1).bytes(PIECE)
  const contents = torrent([PIECE], PIECE, bytes)
  const { disk, opened } = await openAll(t, [contents, contents])
  const [first, second] = [opened[0]!, opened[1]!]
  for (const begin of [0, BLOCK])
    await send(disk, first.store, 0, begin, bytes.subarray(begin, begin + BLOCK))
  first.store.verify(0)
  await first.events.next('onCompleteFilesChecked')
  await send(disk, second.store, 0, 0, Buffer.alloc(BLOCK, 1))
  await second.store.save()
  assert.equal(second.ledger.pathOf(0), first.ledger.pathOf(0))
  assert.ok(readFileSync(first.ledger.pathOf(0)).equals(bytes))
})

test('torrents with equal v2 roots but different SHA-1 hashes do not share a path', async (t) => {
  const piecesRoot = new Uint8Array(32)
  const torrents = [1, 2].map((seed) => {
    const contents = torrent([PIECE], PIECE, new Random(seed).bytes(PIECE))
    return { ...contents, files: contents.files.map((file) => ({ ...file, piecesRoot })) }
  })
  const { opened } = await openAll(t, torrents)
  assert.notEqual(opened[0]!.ledger.pathOf(0), opened[1]!.ledger.pathOf(0))
})
