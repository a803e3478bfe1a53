// Torrents that want the same file.

import assert from 'node:assert/strict'
import { existsSync, mkdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { Random } from '@skep/testing/sim/random.ts'
import type { Contents } from '@skep/wire/bittorrent/contents.ts'
import { SharedDiskResources } from '../io/disk.ts'
import { renameTorrentFiles } from '../ownership/move.ts'
import { openTestDatabase } from '../sim/state.ts'
import {
  BLOCK_BYTES,
  createTempDir,
  deliverBlockToStore,
  makeTorrentMetadata,
  recordStoreEvents,
} from '../sim/torrent.ts'
import { loadTorrentFilesContext, openStore } from '../store.ts'
import { OwnershipLedger } from './ledger.ts'

const PIECE_BYTES = 2 * BLOCK_BYTES

/** Opens a store for each torrent in one directory. */
async function openStoresInOneDirectory(t: TestContext, torrents: readonly Contents[]) {
  const [disk, top] = [new SharedDiskResources(), createTempDir()]
  const root = join(top, 'downloads')
  mkdirSync(root)
  const database = await openTestDatabase(join(top, 'state'))
  const opened = []
  for (const [i, contents] of torrents.entries()) {
    const [ledger, events] = [new OwnershipLedger(contents), recordStoreEvents()]
    disk.registry.ledgers.add(ledger)
    const options = { ledger, saved: { database, infoHash: String(i) } }
    const open = async () => {
      const store = await openStore(contents, root, disk, events, options)
      t.after(() => store.close())
      return store
    }
    opened.push({ store: await open(), open, events, ledger, options })
  }
  t.after(() => disk.close())
  return { disk, opened }
}

test('unverified blocks of one torrent do not overwrite a piece that another verified in a shared file', async (t) => {
  const bytes = new Random(1).bytes(PIECE_BYTES)
  const contents = makeTorrentMetadata([PIECE_BYTES], PIECE_BYTES, bytes)
  const { disk, opened } = await openStoresInOneDirectory(t, [contents, contents])
  const [first, second] = [opened[0]!, opened[1]!]
  for (const begin of [0, BLOCK_BYTES])
    await deliverBlockToStore(disk, first.store, 0, begin, bytes.subarray(begin, begin + BLOCK_BYTES))
  first.store.verifyPiece(0)
  await first.events.waitForEvent('onCompleteFilesChecked')
  await deliverBlockToStore(disk, second.store, 0, 0, Buffer.alloc(BLOCK_BYTES, 1))
  await second.store.saveResumeData()
  assert.equal(second.ledger.pathOf(0), first.ledger.pathOf(0))
  assert.ok(readFileSync(first.ledger.pathOf(0)).equals(bytes))
})

test('torrents with equal v2 roots but different SHA-1 hashes do not share a path', async (t) => {
  const piecesRoot = new Uint8Array(32)
  const torrents = [1, 2].map((seed) => {
    const contents = makeTorrentMetadata([PIECE_BYTES], PIECE_BYTES, new Random(seed).bytes(PIECE_BYTES))
    return { ...contents, files: contents.files.map((file) => ({ ...file, piecesRoot })) }
  })
  const { opened } = await openStoresInOneDirectory(t, torrents)
  assert.notEqual(opened[0]!.ledger.pathOf(0), opened[1]!.ledger.pathOf(0))
})

for (const action of ['writes', 'is opened'])
  test(`a rename takes no file from a torrent that ${action} after the rename was planned`, async (t) => {
    const bytes = new Random(1).bytes(2 * BLOCK_BYTES)
    const contents = makeTorrentMetadata([bytes.length], BLOCK_BYTES, bytes)
    const { disk, opened } = await openStoresInOneDirectory(t, [contents, contents])
    const [first, second] = [opened[0]!, opened[1]!]
    const download = async ({ store, events }: typeof first, piece: number) => {
      await deliverBlockToStore(
        disk,
        store,
        piece,
        0,
        bytes.subarray(piece * BLOCK_BYTES).subarray(0, BLOCK_BYTES),
      )
      store.verifyPiece(piece)
      await events.waitForEvent('onPieceHashChecked')
      return store
    }
    await (await download(first, 0)).close()
    let claim = Promise.resolve(second.store)
    // The rename saves the ledger between its search for other users and its first step.
    t.mock.method(first.ledger, 'writeUnlessDiskFull').mock.mockImplementationOnce(async () => {
      // An open store retries a refused write, which creates a new file if the rename takes long.
      claim =
        action === 'writes'
          ? download(second, 1).finally(() => second.store.close())
          : second.store.close().then(second.open)
      await Promise.race([claim, sleep(300)])
    })
    await renameTorrentFiles(await loadTorrentFilesContext(contents, disk, first.options), {
      file: 0,
      name: 'renamed',
    })
    assert.equal((await claim).have.some(Boolean), existsSync(second.ledger.pathOf(0)))
  })
