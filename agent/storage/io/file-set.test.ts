// Tests hashing and reading while files are changed, replaced or deleted.

import assert from 'node:assert/strict'
import { hash, randomBytes } from 'node:crypto'
import { copyFileSync, renameSync, utimesSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { statRegularFiles } from '../fs/file-state.ts'
import { openFileSet } from '../ownership/inspect.ts'
import { createTempDir, makeTorrentMetadata, recordStoreEvents } from '../sim/torrent.ts'
import { loadTorrentFilesContext, openStore } from '../store.ts'
import { SharedDiskResources } from './disk.ts'

const PIECE_BYTES = 16_384

test('a piece has no hash if one of its files is unknown, changed before the check, or replaced', async (t) => {
  const [root, disk, bytes] = [createTempDir(), new SharedDiskResources(), randomBytes(4 * PIECE_BYTES)]
  t.after(() => disk.close())
  const names = [...'abcdefgh']
  const paths = names.map((name) => join(root, name))
  const contents = makeTorrentMetadata(
    names.map(() => PIECE_BYTES / 2),
    PIECE_BYTES,
    bytes,
  )
  const data = await loadTorrentFilesContext(contents, disk, {})
  data.ledger.setTentativePaths(root, names, 'adopted')
  for (const [i, { offsetBytes, lengthBytes }] of contents.files.entries())
    writeFileSync(paths[i]!, bytes.subarray(offsetBytes, offsetBytes + lengthBytes))
  const fileSet = await openFileSet(data, (await statRegularFiles(paths)).with(1, null))
  const expected = (piece: number) =>
    hash('sha1', bytes.subarray(piece * PIECE_BYTES, (piece + 1) * PIECE_BYTES))
  const hashAll = async () =>
    (await fileSet.hash(0, bytes.length, PIECE_BYTES, 'sha1')).map((one) => one?.toHex())
  utimesSync(paths[2]!, 1, 1)
  assert.deepEqual(await hashAll(), [undefined, undefined, expected(2), expected(3)])
  utimesSync(paths[4]!, 1, 1)
  copyFileSync(paths[7]!, join(root, 'copy'))
  renameSync(join(root, 'copy'), paths[7]!)
  utimesSync(paths[7]!, 1, 1)
  assert.deepEqual(await hashAll(), [undefined, undefined, expected(2), undefined])
})

test('a hash and a read succeed if their bytes leave the parts file before they open it', async (t) => {
  const [root, disk, bytes] = [createTempDir(), new SharedDiskResources(), randomBytes(PIECE_BYTES)]
  const contents = makeTorrentMetadata([PIECE_BYTES - 100, 100], PIECE_BYTES, bytes)
  const store = await openStore(contents, root, disk, recordStoreEvents())
  t.after(() => store.close().then(() => disk.close()))
  // biome-ignore lint/complexity/useLiteralKeys: the field is private
  const fileSet = store['fileSet']
  await store.setSkippedFiles(new Set([1]))
  await fileSet.write(0, [bytes])

  const restored = Promise.withResolvers<void>()
  const [hashInThread, readFile] = [disk.hashPool.hash.bind(disk.hashPool), fileSet.readFile.bind(fileSet)]
  disk.hashPool.hash = (job) => restored.promise.then(() => hashInThread(job))
  fileSet.readFile = (...range) => restored.promise.then(() => readFile(...range))
  const tail = Buffer.alloc(100)
  const results = Promise.all([
    fileSet.hash(0, PIECE_BYTES, PIECE_BYTES, 'sha1'),
    fileSet.read(PIECE_BYTES - 100, [tail]),
  ])
  await fileSet.setSkippedFiles(new Set(), () => true)
  await fileSet.fileGuard.deletePartsFile()
  restored.resolve()
  const [[digest]] = await results
  assert.deepEqual([digest?.toHex(), tail], [hash('sha1', bytes), bytes.subarray(-100)])
})
