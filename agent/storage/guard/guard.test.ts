// What a crash leaves behind while the guard replaces a file of the user's with a numbered one.

import assert from 'node:assert/strict'
import { mkdirSync, readdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { Random } from '@skep/testing/sim/random.ts'
import { SharedDiskResources } from '../io/disk.ts'
import { deleteFiles } from '../ownership/remove.ts'
import { openTestDatabase } from '../sim/state.ts'
import { createTempDir, deliverBlockToStore, makeTorrentMetadata, recordStoreEvents } from '../sim/torrent.ts'
import { loadTorrentFilesContext, openStore } from '../store.ts'
import { OwnershipLedger } from './ledger.ts'

test('a numbered file and its neighbor stay downloads after a crash before the first write', async (t) => {
  const bytes = new Random(1).bytes(1500)
  const contents = makeTorrentMetadata([1000, 500], 16_384, bytes)
  const [disk, events, root] = [new SharedDiskResources(), recordStoreEvents(), createTempDir()]
  const saved = { database: await openTestDatabase(join(root, 'state')), infoHash: 'test' }
  const newOptions = () => ({ ledger: new OwnershipLedger(contents, saved), saved })
  mkdirSync(join(root, 'torrent/in'), { recursive: true })
  writeFileSync(join(root, 'torrent/in/1'), Buffer.alloc(500, 'user'))
  const crashed = newOptions()
  const store = await openStore(contents, root, disk, events, {
    ...crashed,
    onFileNameConflict: () => assert.fail('crash'),
  })
  t.after(() =>
    store
      .close()
      .then(() => disk.close())
      .then(() => saved.database.close()),
  )
  await deliverBlockToStore(disk, store, 0, 0, bytes)
  store.verifyPiece(0)
  await events.waitForEvent('onPieceHashChecked')
  await crashed.ledger.writePendingChanges()
  const restarted = newOptions()
  await restarted.ledger.load()
  // The first store would retry its write within a second.
  crashed.ledger.hasFinalPaths = false
  await deleteFiles(await loadTorrentFilesContext(contents, disk, restarted), root, {
    includePreexistingFiles: false,
  })
  assert.deepEqual(readdirSync(join(root, 'torrent/in')), ['1'])
})
