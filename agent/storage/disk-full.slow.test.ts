// Tests a disk that fills up during a download. The error is reported, no data is lost, and the download
// resumes once there is space. Requires root to mount a small tmpfs.

import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { mkdirSync, rmSync, statfsSync, statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { createPreallocator } from './fs/preallocate.ts'
import { Disk } from './io/disk.ts'
import {
  CONTENTS,
  closeTestStore,
  downloadPieces,
  newStoragePaths,
  openTestStore,
  PIECE_COUNT,
  range,
  TORRENT_DATA,
  verifiedPieces,
} from './sim/restarts.ts'
import { readConcatenatedFiles } from './sim/torrent.ts'

/** The test torrent is about 1.2 MB. */
const DISK_BYTES = 2 * 1024 * 1024

function mountSmallDisk(t: TestContext, folder: string): boolean {
  mkdirSync(folder, { recursive: true })
  const options = ['-t', 'tmpfs', '-o', `size=${DISK_BYTES}`, 'tmpfs', folder]
  if (spawnSync('mount', options).status !== 0) return false
  t.after(() => spawnSync('umount', ['-l', folder]))
  return true
}

test('pauses a download when the disk is full and resumes it automatically', async (t) => {
  const paths = newStoragePaths()
  if (!mountSmallDisk(t, paths.folder)) return t.skip('root: needed to mount a small file system')
  const ballast = join(paths.folder, 'ballast')
  const opened = await openTestStore(paths)
  await downloadPieces(opened, range(0, 3))
  const { bavail, bsize } = statfsSync(paths.folder)
  writeFileSync(ballast, Buffer.alloc((bavail - 20) * bsize))
  const rest = downloadPieces(opened, range(3, PIECE_COUNT))
  const [reason] = await opened.events.next('onDiskError')
  assert.equal(reason, 'the disk is full; the download resumes automatically when space is available')
  rmSync(ballast)
  await opened.events.next('onDiskReady')
  await rest
  assert.ok(readConcatenatedFiles(paths.folder, CONTENTS).equals(TORRENT_DATA))
  await closeTestStore(opened)
  const reopened = await openTestStore(paths)
  assert.deepEqual(verifiedPieces(reopened), range(0, PIECE_COUNT))
  await closeTestStore(reopened)
})

test('preallocation waits until the whole file fits, and then keeps the space reserved', async (t) => {
  const paths = newStoragePaths()
  if (!mountSmallDisk(t, paths.folder)) return t.skip('root: needed to mount a small file system')
  const ballast = join(paths.folder, 'ballast')
  const { path, lengthBytes } = CONTENTS.files[0]!
  const file = join(paths.folder, 'torrent', ...path)
  writeFileSync(ballast, Buffer.alloc(DISK_BYTES - lengthBytes / 2))
  const opened = await openTestStore(paths, {}, new Disk({ preallocate: createPreallocator() }))
  t.after(() => closeTestStore(opened))
  const first = downloadPieces(opened, [3])
  assert.match(
    String(await Promise.race([opened.events.next('onDiskError'), first])),
    /when space is available|free some space to continue/,
  )
  assert.equal(statSync(file).blocks, 0)
  rmSync(ballast)
  await first
  assert.equal(statSync(file).blocks * 512, lengthBytes)
  writeFileSync(ballast, Buffer.alloc(DISK_BYTES - lengthBytes))
  await downloadPieces(opened, [...range(0, 3), ...range(4, 10)])
  rmSync(ballast)
  await downloadPieces(opened, range(10, PIECE_COUNT))
  assert.ok(readConcatenatedFiles(paths.folder, CONTENTS).equals(TORRENT_DATA))
})

test('skipping a file that cannot be preallocated unblocks the download', async (t) => {
  const paths = newStoragePaths()
  if (!mountSmallDisk(t, paths.folder)) return t.skip('root: needed to mount a small file system')
  writeFileSync(join(paths.folder, 'ballast'), Buffer.alloc(DISK_BYTES - CONTENTS.files[0]!.lengthBytes / 2))
  const opened = await openTestStore(paths, {}, new Disk({ preallocate: createPreallocator() }))
  t.after(() => closeTestStore(opened))
  const first = downloadPieces(opened, [3])
  assert.match(String(await opened.events.next('onDiskError')), /needs 655360 more bytes/)
  await opened.store.skip(new Set([0]))
  await first
})
