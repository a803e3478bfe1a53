// Moves, links and copies single files without ever replacing one. Each transfer is recorded in the ledger
// first, so `recoverTransfers` can finish or undo it after a crash.

import { constants } from 'node:fs'
import { type FileHandle, link, open, realpath, rename, rm, unlink } from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import { syncFolder } from '../fs/atomic-write.ts'
import {
  type FileStamp,
  type FileState,
  failure,
  fileAt,
  hasId,
  sameInode,
  stateOf,
} from '../fs/file-state.ts'
import { type FileRecord, fullPath, type Ledger, type Location, type Role } from './ledger.ts'

const COPY_CHUNK_BYTES = 1024 * 1024
const ZEROS = Buffer.alloc(COPY_CHUNK_BYTES)

/** A range of a file in bytes. `to` is exclusive. */
export type Range = { readonly from: number; readonly to: number }

export type CopyOptions = {
  /** The ownership role that the ledger records for the copy. */
  readonly role: Role
  /** The byte ranges to copy. If omitted, the whole file is copied with its permissions and mtime. */
  readonly ranges?: readonly Range[]
  readonly deleteSource?: boolean
  readonly signal: AbortSignal
  readonly onBytes?: (count: number) => void
}

/** Renames a file. Returns false if the target is on another file system. */
export async function renameFile(ledger: Ledger, file: number, target: Location): Promise<boolean> {
  try {
    await renameExclusive(ledger.pathOf(file), fullPath(target))
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'EXDEV') return false
    throw error
  }
  recordNewLocation(ledger, file, target)
  return true
}

/** Gives the torrent its own hard link to a file. Returns false if the file system cannot do that. */
export async function linkFile(ledger: Ledger, file: number, target: Location): Promise<boolean> {
  try {
    await link(await realpath(ledger.pathOf(file)), fullPath(target))
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'EEXIST') throw error
    return false
  }
  recordNewLocation(ledger, file, target)
  return true
}

/** Copies a file and points its record at the copy. Throws if the source changes during the copy. */
export async function copyFile(
  ledger: Ledger,
  file: number,
  target: Location,
  options: CopyOptions,
): Promise<void> {
  const source = ledger.pathOf(file)
  const transfer = { root: target.root, path: target.path }
  const temporary = temporaryPath(ledger, file, target)
  ledger.update(file, { transfer })
  await ledger.flush()
  try {
    const { before, id } = await writeCopy(source, temporary, options)
    if (sizeAndMtimeOf(await fileAt(source)) !== sizeAndMtimeOf(before))
      throw failure('EBUSY', `cannot copy ${source}: another program changed it during the copy`)
    const copy = { id, role: options.role, source: options.deleteSource ? sizeAndMtimeOf(before) : undefined }
    ledger.update(file, { transfer: { ...transfer, copy } })
    await ledger.sync()
    await renameExclusive(temporary, fullPath(target))
  } catch (error) {
    await rm(temporary, { force: true })
    ledger.update(file, { transfer: undefined })
    throw error
  }
  await finishCopy(ledger, file)
}

/** Finishes each recorded transfer whose file has reached its target, and undoes the others. */
export async function recoverTransfers(ledger: Ledger): Promise<void> {
  if (ledger.files.every(({ transfer }) => transfer === undefined)) return
  for (const [file, { transfer }] of ledger.files.entries()) {
    if (transfer === undefined) continue
    await rm(temporaryPath(ledger, file, transfer), { force: true }).catch(() => {})
    const [source, target] = await Promise.all([fileAt(ledger.pathOf(file)), fileAt(fullPath(transfer))])
    if (target !== null && hasId(target, transfer.copy?.id) && isWholeCopy(ledger, file, target))
      await finishCopy(ledger, file)
    else if (
      target !== null &&
      (source === null ? !isPlaceholder(ledger.files[file]!, target) : sameInode(source, target))
    )
      recordNewLocation(ledger, file, transfer)
    else {
      // An empty target is the placeholder of `renameExclusive`: the name was free when the transfer began.
      if (target?.sizeBytes === 0n && !target.symlink) await unlink(fullPath(transfer))
      ledger.update(file, { transfer: undefined })
    }
  }
  await ledger.commit()
}

/**
 * True if `target` is the copy and not the empty placeholder that reserves its name. The two can have the
 * same creation time.
 */
const isWholeCopy = (ledger: Ledger, file: number, target: FileState): boolean =>
  target.sizeBytes > 0n || ledger.files[file]!.transfer!.copy!.id === target.id

/** True if `target` is an empty file that is known not to be the renamed file of `record`. */
const isPlaceholder = ({ role, id, transfer }: FileRecord, target: FileState): boolean =>
  target.sizeBytes === 0n &&
  (transfer?.copy !== undefined || (role === 'created' && id !== undefined && id !== target.id))

async function finishCopy(ledger: Ledger, file: number): Promise<void> {
  const source = ledger.pathOf(file)
  const transfer = ledger.files[file]!.transfer!
  const { id, role, source: stamp } = transfer.copy!
  // Delete the source only after the copy's name has been synced to disk.
  await syncFolder(dirname(fullPath(transfer)))
  ledger.update(file, { id, role })
  try {
    if (stamp !== undefined && stamp === sizeAndMtimeOf(await fileAt(source))) await unlink(source)
  } finally {
    recordNewLocation(ledger, file, transfer)
  }
}

function recordNewLocation(ledger: Ledger, file: number, { root, path }: Location): void {
  ledger.update(file, { root, path, transfer: undefined })
}

const sizeAndMtimeOf = (stamp: FileStamp | null): string => `${stamp?.sizeBytes}:${stamp?.mtimeNs}`

/** Returns the temporary path for a copy. Its name starts with `.skep-` and has a bounded length. */
const temporaryPath = (ledger: Ledger, file: number, target: Location): string =>
  join(dirname(fullPath(target)), `.skep-${basename(ledger.pathOf(ledger.partsFile))}-${file}.part`)

/**
 * Like `rename`, but throws EEXIST instead of replacing a file: it first takes the name with a placeholder.
 */
async function renameExclusive(from: string, to: string): Promise<void> {
  await (await open(to, 'wx')).close()
  try {
    await rename(from, to)
  } catch (error) {
    await unlink(to)
    throw error
  }
}

/** Returns the state of the source before the copy, and the ID of the synced copy. */
async function writeCopy(
  from: string,
  to: string,
  options: CopyOptions,
): Promise<{ before: FileStamp; id: string }> {
  await using source = await open(from, constants.O_RDONLY | (constants.O_NONBLOCK ?? 0))
  const before = stateOf(await source.stat({ bigint: true }))
  await rm(to, { force: true })
  await using copy = await open(to, 'wx')
  const { ranges = [{ from: 0, to: Number(before.sizeBytes) }] } = options
  // Not every file system has permissions.
  if (options.ranges === undefined) await copy.chmod(before.mode & 0o777).catch(() => {})
  for (const range of ranges) await copyRange(source, copy, range, options)
  await copy.truncate(ranges.at(-1)?.to ?? 0)
  if (options.ranges === undefined) {
    // Add half a microsecond to the mtime, because `utimes` rounds down when it converts from seconds.
    const seconds = (Number(before.mtimeNs / 1000n) + 0.5) / 1e6
    await copy.utimes(seconds, seconds)
  }
  await copy.sync()
  return { before, id: stateOf(await copy.stat({ bigint: true })).id }
}

/** Copies a byte range. Chunks that are all zeros are not written, so a sparse file stays sparse. */
async function copyRange(
  source: FileHandle,
  copy: FileHandle,
  range: Range,
  options: CopyOptions,
): Promise<void> {
  const buffer = Buffer.allocUnsafe(Math.min(COPY_CHUNK_BYTES, range.to - range.from))
  for (let at = range.from; at < range.to; ) {
    options.signal.throwIfAborted()
    const { bytesRead } = await source.read(buffer, 0, Math.min(buffer.length, range.to - at), at)
    if (bytesRead === 0) return
    if (buffer.compare(ZEROS, 0, bytesRead, 0, bytesRead) !== 0)
      for (let done = 0; done < bytesRead; )
        done += (await copy.write(buffer, done, bytesRead - done, at + done)).bytesWritten
    at += bytesRead
    options.onBytes?.(bytesRead)
  }
}

/** True if two files have the same bytes. */
export async function sameBytes(a: string, b: string, signal: AbortSignal): Promise<boolean> {
  await using first = await open(a, 'r')
  await using second = await open(b, 'r')
  const [x, y] = [Buffer.allocUnsafe(COPY_CHUNK_BYTES), Buffer.allocUnsafe(COPY_CHUNK_BYTES)]
  for (let at = 0; ; ) {
    signal.throwIfAborted()
    const [m, n] = await Promise.all([
      first.read(x, 0, COPY_CHUNK_BYTES, at),
      second.read(y, 0, COPY_CHUNK_BYTES, at),
    ])
    if (x.compare(y, 0, n.bytesRead, 0, m.bytesRead) !== 0) return false
    if (m.bytesRead === 0) return true
    at += m.bytesRead
  }
}
