// Tests how a torrent reacts when its files change during a check.

import assert from 'node:assert/strict'
import { existsSync, renameSync, utimesSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { DataUnavailableError } from '../storage/guard/errors.ts'
import { SharedDiskResources } from '../storage/io/disk.ts'
import { downloadAllPiecesAndClose, newStoragePaths, openTestStore } from '../storage/sim/restarts.ts'
import { TorrentFiles } from './torrent-files.ts'

const { fingerprintOf } = TorrentFiles.prototype

test('a missing file that is restored during the hash check no longer matches the error’s fingerprint', async (t) => {
  const [paths, disk] = [newStoragePaths(), new SharedDiskResources()]
  t.after(() => disk.close())
  await downloadAllPiecesAndClose(paths)
  const path = join(paths.downloadDir, 'torrent/in/0')
  renameSync(path, `${path}.away`)
  utimesSync(join(paths.downloadDir, 'torrent/in/1'), 1, 1)
  const progress = (): void => {
    if (!existsSync(path)) renameSync(`${path}.away`, path)
  }
  const error = await openTestStore(paths, { progress }, disk).catch((error: Error) => error)
  assert.ok(error instanceof DataUnavailableError)
  assert.notEqual(
    await fingerprintOf(error.missingOrChangedPaths, error.fileStatsAtCheckStart),
    await fingerprintOf(error.missingOrChangedPaths),
  )
})
