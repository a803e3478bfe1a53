// Tests the batches in which a store reads, writes and syncs small files.

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import * as fs from 'node:fs'
import { dirname, join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { NEEDS_ROOT } from '../../test/fixtures/disks.ts'
import { awaitFileClock } from '../fs/file-state.ts'
import { FileChangedError } from '../guard/errors.ts'
import { FileGuard } from '../guard/guard.ts'
import {
  createTempDir,
  deliverBlockToStore,
  makeTorrentMetadata,
  readConcatenatedFiles,
  recordStoreEvents,
} from '../sim/torrent.ts'
import { openStore } from '../store.ts'
import { SharedDiskResources } from './disk.ts'
import { TorrentFileSet } from './file-set.ts'
import { HashPool } from './hashing/pool.ts'

const PIECE_BYTES = 16_384
const FILE_BYTES = 1000
const DATA = randomBytes(200 * FILE_BYTES)
const CONTENTS = makeTorrentMetadata(Array(200).fill(FILE_BYTES), PIECE_BYTES, DATA)
const PIECES = [...Array(CONTENTS.piecesCount).keys()]
/** The file that spans the first two pieces. */
const SPANNING_FILE = Math.floor(PIECE_BYTES / FILE_BYTES)

function bytesOf(piece: number): Buffer {
  return DATA.subarray(piece * PIECE_BYTES, (piece + 1) * PIECE_BYTES)
}

async function open(t: TestContext, root = createTempDir(), contents = CONTENTS) {
  const [disk, events] = [new SharedDiskResources(), recordStoreEvents()]
  const store = await openStore(contents, root, disk, events)
  t.after(() => store.close().then(() => disk.close()))
  // biome-ignore lint/complexity/useLiteralKeys: the field is private
  const fileSet = store['fileSet']
  const download = async (pieces: readonly number[]) => {
    for (const piece of pieces) await deliverBlockToStore(disk, store, piece, 0, bytesOf(piece))
    for (const piece of pieces) store.verifyPiece(piece)
    for (const _ of pieces) assert.equal((await events.waitForEvent('onPieceHashChecked'))[1], true)
  }
  const pathOf = (file: number) => fileSet.fileGuard.ledger.pathOf(file)
  return { root, store, events, fileSet, download, pathOf }
}

for (const [order, groups] of Object.entries({
  'in order': PIECES.map((piece) => [piece]),
  'in reverse order': PIECES.map((piece) => [piece]).reverse(),
  'at once': [PIECES],
}))
  test(`writes files that span two pieces in batches too, if the pieces arrive ${order}`, async (t) => {
    const { root, download } = await open(t)
    const { mock } = t.mock.method(FileGuard.prototype, 'write')
    for (const pieces of groups) await download(pieces)
    assert.ok(readConcatenatedFiles(root, CONTENTS).equals(DATA))
    assert.equal(mock.callCount(), 0)
  })

test('pieces that are written at the same time share their batches', async (t) => {
  const { root, fileSet } = await open(t)
  const { mock } = t.mock.method(HashPool.prototype, 'runFileTask')
  await Promise.all(PIECES.map((piece) => fileSet.write(piece * PIECE_BYTES, [bytesOf(piece)])))
  assert.ok(readConcatenatedFiles(root, CONTENTS).equals(DATA))
  const writes = mock.calls.filter(({ arguments: [task] }) => task === 'write')
  // The second batch has the rest of the files that span two pieces.
  assert.deepEqual(
    writes.map(({ arguments: [, paths] }) => paths.length),
    [200, 12],
  )
})

type Change = (path: string, other: string) => void

const CHANGES: Record<string, Change> = {
  edited: (path) => fs.writeFileSync(path, 'user', { flag: 'r+' }),
  'edited with the same mtime'(path, other) {
    execFileSync('touch', ['-r', path, other])
    fs.writeFileSync(path, 'user', { flag: 'r+' })
    execFileSync('touch', ['-r', other, path])
  },
  truncated: (path) => fs.truncateSync(path, 10),
  'replaced by a link'(path, other) {
    fs.writeFileSync(other, Buffer.alloc(FILE_BYTES, 'user'))
    fs.rmSync(path)
    fs.symlinkSync(other, path)
  },
}

for (const [name, change] of Object.entries({ ...CHANGES, 'given a hard link': fs.linkSync }))
  test(`does not write to a half-written file that is ${name}`, async (t) => {
    const { root, fileSet, download, pathOf } = await open(t)
    await download([0])
    await awaitFileClock()
    change(pathOf(SPANNING_FILE), join(root, 'other'))
    const before = fs.readFileSync(pathOf(SPANNING_FILE))
    await assert.rejects(fileSet.write(PIECE_BYTES, [bytesOf(1)]), FileChangedError)
    assert.deepEqual(fs.readFileSync(pathOf(SPANNING_FILE)), before)
  })

test('a write that finds the disk full is not taken for an edit', NEEDS_ROOT, async (t) => {
  const root = createTempDir()
  execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=1m', 'tmpfs', root])
  t.after(() => execFileSync('umount', ['-l', root]))
  const { fileSet, download } = await open(t, root)
  await download([0])
  assert.throws(() => fs.writeFileSync(join(root, 'ballast'), Buffer.alloc(1 << 20)), { code: 'ENOSPC' })
  await assert.rejects(fileSet.write(PIECE_BYTES, [bytesOf(1)]), { code: 'ENOSPC' })
  fs.rmSync(join(root, 'ballast'))
  await download(PIECES.slice(1))
  assert.ok(readConcatenatedFiles(root, CONTENTS).equals(DATA))
})

test('an unwritable directory fails only its own piece of a batch', NEEDS_ROOT, async (t) => {
  const files = CONTENTS.files.with(199, { ...CONTENTS.files[199]!, path: ['read-only', 'new', 'file'] })
  const { fileSet, pathOf } = await open(t, createTempDir(), { ...CONTENTS, files })
  const readOnly = dirname(dirname(pathOf(199)))
  fs.mkdirSync(readOnly, { recursive: true })
  execFileSync('mount', ['-t', 'tmpfs', '-o', 'ro', 'tmpfs', readOnly])
  t.after(() => execFileSync('umount', ['-l', readOnly]))
  const writes = [0, PIECES.at(-1)!].map((piece) => fileSet.write(piece * PIECE_BYTES, [bytesOf(piece)]))
  const errorCodes = await Promise.all(writes.map((write) => write.catch(({ code }) => code)))
  assert.deepEqual(errorCodes, [undefined, 'EROFS'])
})

test('a read notices an edit of a half-written file whose batch waits for the ledger', async (t) => {
  const { fileSet, download, pathOf } = await open(t)
  await download([0])
  const [waiting, saved] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
  t.mock.method(fileSet.fileGuard.ledger, 'writePendingChanges', () => {
    waiting.resolve()
    return saved.promise
  })
  const write = assert.rejects(fileSet.write(PIECE_BYTES, [bytesOf(1)]), FileChangedError)
  await waiting.promise
  await awaitFileClock()
  CHANGES.edited!(pathOf(SPANNING_FILE), '')
  await assert.rejects(fileSet.read(0, [Buffer.alloc(PIECE_BYTES)]).finally(saved.resolve), FileChangedError)
  await write
})

test('small files wait for one sync, until the download is complete', async (t) => {
  const { store, events, download } = await open(t)
  t.mock.timers.enable({ apis: ['setTimeout'] })
  const { mock } = t.mock.method(TorrentFileSet.prototype, 'syncFiles')
  for (const piece of PIECES.slice(0, 5)) await download([piece])
  t.mock.timers.tick(1000)
  await events.waitForEvent('onCompleteFilesChecked')
  for (const piece of PIECES.slice(5)) await download([piece])
  store.checkCompletedFilesNow()
  await events.waitForEvent('onCompleteFilesChecked')
  assert.deepEqual(
    mock.calls.map((call) => call.arguments[0].length),
    [81, 119],
  )
})

test('reads small files in a batch, from any offset and into several views', async (t) => {
  const { fileSet, download } = await open(t)
  await download(PIECES)
  const { mock } = t.mock.method(TorrentFileSet.prototype, 'readFile')
  const views = [1, 2500, 70_000].map((length) => Buffer.alloc(length))
  await fileSet.read(777, views)
  assert.ok(Buffer.concat(views).equals(DATA.subarray(777, 777 + 72_501)))
  assert.equal(mock.callCount(), 0)
})

for (const [name, change] of Object.entries<Change>({ ...CHANGES, deleted: fs.unlinkSync }))
  test(`a batch gives no wrong byte of a file that is ${name}`, async (t) => {
    const { root, store, events, download, pathOf } = await open(t)
    await download(PIECES)
    store.checkCompletedFilesNow()
    await events.waitForEvent('onCompleteFilesChecked')
    await awaitFileClock()
    change(pathOf(7), join(root, 'other'))
    const read = store.readStoredBytes(Buffer.alloc(PIECE_BYTES), 0)
    assert.deepEqual(await Promise.race([read, events.waitForEvent('onFileChanged')]), [pathOf(7)])
  })
