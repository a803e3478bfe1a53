// Tests how a torrent reacts when its files change during a check.

import assert from 'node:assert/strict'
import { existsSync, renameSync, utimesSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { DataUnavailableError } from '../storage/guard/errors.ts'
import { Disk } from '../storage/io/disk.ts'
import { downloadAll, newStoragePaths, openTestStore } from '../storage/sim/restarts.ts'
import { fingerprintOf } from './torrent-files.ts'

test('a missing file that is restored while the check still hashes counts as a change', async (t) => {
  const [paths, disk] = [newStoragePaths(), new Disk()]
  t.after(() => disk.close())
  await downloadAll(paths)
  const path = join(paths.folder, 'torrent/in/0')
  renameSync(path, `${path}.away`)
  utimesSync(join(paths.folder, 'torrent/in/1'), 1, 1)
  const progress = (): void => {
    if (!existsSync(path)) renameSync(`${path}.away`, path)
  }
  const error = await openTestStore(paths, { progress }, disk).catch((error: Error) => error)
  assert.ok(error instanceof DataUnavailableError)
  assert.notEqual(await fingerprintOf(error.paths, error.states), await fingerprintOf(error.paths))
})
