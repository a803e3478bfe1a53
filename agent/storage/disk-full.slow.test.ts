// Tests a disk that fills up during a download. The error is reported, no stored data is lost, and the
// download resumes once there is space. Requires root to mount a small tmpfs.

import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { mkdirSync, rmSync, statfsSync, statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import type { Problem } from '@skep/wire/agent/control.ts'
import { createPreallocator } from './fs/preallocate.ts'
import { SharedDiskResources } from './io/disk.ts'
import type { OpenedStore } from './sim/restarts.ts'
import {
  closeTestStore,
  downloadPieces,
  integerRange,
  newStoragePaths,
  openTestStore,
  PIECE_COUNT,
  TEST_TORRENT_METADATA,
  TORRENT_DATA,
  verifiedPieces,
} from './sim/restarts.ts'
import { readConcatenatedFiles } from './sim/torrent.ts'

/** Size of the tmpfs. The test torrent, about 1.2 MB, fits unless a filler file takes the space. */
const TMPFS_SIZE_BYTES = 2 * 1024 * 1024

function tryMountSmallTmpfs(t: TestContext, folder: string): boolean {
  mkdirSync(folder, { recursive: true })
  const options = ['-t', 'tmpfs', '-o', `size=${TMPFS_SIZE_BYTES}`, 'tmpfs', folder]
  if (spawnSync('mount', options).status !== 0) return false
  t.after(() => spawnSync('umount', ['-l', folder]))
  return true
}

test('pauses a download when the disk is full and resumes it automatically', async (t) => {
  const paths = newStoragePaths()
  if (!tryMountSmallTmpfs(t, paths.downloadDir)) return t.skip('root: needed to mount a small file system')
  const ballast = join(paths.downloadDir, 'ballast')
  const opened = await openTestStore(paths)
  await downloadPieces(opened, integerRange(0, 3))
  const { bavail, bsize } = statfsSync(paths.downloadDir)
  writeFileSync(ballast, Buffer.alloc((bavail - 20) * bsize))
  await assert.rejects(downloadPieces(opened, integerRange(3, PIECE_COUNT)))
  const { code, message } = await nextProblem(opened)
  assert.equal(code, 'ENOSPC')
  assert.equal(message, 'the disk is full; the download resumes automatically when space is available')
  rmSync(ballast)
  await opened.events.waitForEvent('onDiskRecovered')
  await downloadPieces(opened, integerRange(verifiedPieces(opened).length, PIECE_COUNT))
  assert.ok(readConcatenatedFiles(paths.downloadDir, TEST_TORRENT_METADATA).equals(TORRENT_DATA))
  await closeTestStore(opened)
  const reopened = await openTestStore(paths)
  assert.deepEqual(verifiedPieces(reopened), integerRange(0, PIECE_COUNT))
  await closeTestStore(reopened)
})

test('preallocation waits until the whole file fits, and then keeps the space reserved', async (t) => {
  const paths = newStoragePaths()
  if (!tryMountSmallTmpfs(t, paths.downloadDir)) return t.skip('root: needed to mount a small file system')
  const ballast = join(paths.downloadDir, 'ballast')
  const { path, lengthBytes } = TEST_TORRENT_METADATA.files[0]!
  const file = join(paths.downloadDir, 'torrent', ...path)
  writeFileSync(ballast, Buffer.alloc(TMPFS_SIZE_BYTES - lengthBytes / 2))
  const opened = await openTestStore(
    paths,
    {},
    new SharedDiskResources({ preallocate: createPreallocator() }),
  )
  t.after(() => closeTestStore(opened))
  await assert.rejects(downloadPieces(opened, [3]))
  assert.match((await nextProblem(opened)).message, /free some space to continue/)
  assert.equal(statSync(file).blocks, 0)
  rmSync(ballast)
  await opened.events.waitForEvent('onDiskRecovered')
  await downloadPieces(opened, [3])
  assert.equal(statSync(file).blocks * 512, lengthBytes)
  writeFileSync(ballast, Buffer.alloc(TMPFS_SIZE_BYTES - lengthBytes))
  await downloadPieces(opened, [...integerRange(0, 3), ...integerRange(4, 10)])
  rmSync(ballast)
  await downloadPieces(opened, integerRange(10, PIECE_COUNT))
  assert.ok(readConcatenatedFiles(paths.downloadDir, TEST_TORRENT_METADATA).equals(TORRENT_DATA))
})

test('skipping a file that cannot be preallocated unblocks the download', async (t) => {
  const paths = newStoragePaths()
  if (!tryMountSmallTmpfs(t, paths.downloadDir)) return t.skip('root: needed to mount a small file system')
  writeFileSync(
    join(paths.downloadDir, 'ballast'),
    Buffer.alloc(TMPFS_SIZE_BYTES - TEST_TORRENT_METADATA.files[0]!.lengthBytes / 2),
  )
  const opened = await openTestStore(
    paths,
    {},
    new SharedDiskResources({ preallocate: createPreallocator() }),
  )
  t.after(() => closeTestStore(opened))
  await assert.rejects(downloadPieces(opened, [3]))
  assert.match((await nextProblem(opened)).message, /needs 655360 more bytes/)
  await opened.store.setSkippedFiles(new Set([0]))
  await opened.events.waitForEvent('onDiskRecovered')
  await downloadPieces(opened, [3])
})

async function nextProblem({ events }: OpenedStore): Promise<Problem> {
  return (await events.waitForEvent('onDiskError'))[0] as Problem
}
