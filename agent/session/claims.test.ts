// Tests what concurrent claims share. The session simulator tests their order.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { type Claimant, FileClaims } from './claims.ts'

/** Returns a paused torrent with the file FOLDER/film. Each disk access takes one turn of the event loop. */
function torrentIn(folder: string, isChecked: boolean) {
  const torrent = {
    record: { folder, paused: true, previousFolders: [] },
    lifecycle: { failure: null },
    work: { isRelocating: false, moveTargets: [] },
    fileManager: {
      outline: { files: [{ lengthBytes: 1 }] },
      ledger: { hasFinalPaths: isChecked, files: [] },
      listFileKeys: () => {
        torrent.listingCount++
        return setImmediate(new Set([`${torrent.record.folder}/film`]))
      },
      folderToCheck: async () => torrent.record.folder,
      isNameTakenIn: () => setImmediate(true),
    },
    listingCount: 0,
    whenIdle: async () => {},
    requestRecheck: async () =>
      void Object.assign(torrent.fileManager.ledger, { hasFinalPaths: true, files: [{}] }),
  }
  return torrent as typeof torrent & Claimant
}

test('a deletion has a torrent checked that was pointed at its file during an earlier claim', async () => {
  const unchecked = torrentIn('/old', false)
  const claims = new FileClaims(new Map([['unchecked', unchecked]]))
  const earlier = claims.acquire(torrentIn('/other', true), false)
  while (unchecked.listingCount === 0) await Promise.resolve()
  unchecked.record.folder = '/new'
  await Promise.all([earlier, claims.acquire(torrentIn('/new', true), true)])
  assert.ok(unchecked.fileManager.ledger.hasFinalPaths)
})

test('10,000 claims at once list the files of an unchecked torrent once', async () => {
  const unchecked = torrentIn('/old', false)
  const claims = new FileClaims(new Map([['unchecked', unchecked]]))
  await Promise.all(Array.from({ length: 10_000 }, (_, i) => claims.acquire(torrentIn(`/${i}`, true), false)))
  assert.equal(unchecked.listingCount, 1)
})
