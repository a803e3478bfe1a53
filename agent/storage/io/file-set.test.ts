// Tests that hashing uses only the files that the torrent knows, although a thread opens them by their paths.

import assert from 'node:assert/strict'
import { hash, randomBytes } from 'node:crypto'
import { copyFileSync, renameSync, utimesSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { statRegularFiles } from '../fs/file-state.ts'
import { openFileSet } from '../ownership/inspect.ts'
import { createTempDir, makeTorrentMetadata } from '../sim/torrent.ts'
import { loadTorrentFilesContext } from '../store.ts'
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
