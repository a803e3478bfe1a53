// Reads and writes backup files, as streams. swarm/backup/records.ts describes their contents.
//
// Format, little-endian: "SKEPSNAP", u32 version (3), frames (u32 length, bytes), a u32 0, and the SHA-256 of
// everything before it. The first frame is the JSON header. Each other one is a chunk: u32 kind, records.

import { createHash, randomBytes } from 'node:crypto'
import { createReadStream } from 'node:fs'
import { open, rm } from 'node:fs/promises'
import { dirname } from 'node:path'
import {
  BACKUP_FORMAT_VERSION,
  BACKUP_MAGIC,
  MAX_BACKUP_FRAME_BYTES,
} from '@skep/runtime/backups/signature.ts'
import { noteBufferGarbage } from '@skep/runtime/buffer-garbage.ts'
import { rename, syncPath } from '@skep/runtime/platform.ts'
import * as v from 'valibot'
import {
  BACKUP_HEADER_SCHEMA,
  type BackupChunk,
  type BackupHeader,
  findChunkError,
  RECORD_KINDS,
} from '../swarm/backup/records.ts'
import { int32 } from '../swarm/records/fields.ts'
import { defineRecord, toBytes, toWords, wordsAfter } from '../swarm/records/record.ts'
import { RestoreChunkValidator } from '../swarm/snapshot/restore-chunks.ts'

/** The name of a file while `writeBackup` writes it. */
const PARTIAL_FILE_PATTERN = /^(.+)\.[0-9a-f]{12}\.part$/
const SHA256_DIGEST_BYTES = 32
const FSYNC_INTERVAL_BYTES = 4 * 1024 * 1024
/** Large chunks share a piece of about this size, because each piece costs a call to the replica thread. */
const [LARGE_CHUNK_BYTES, PIECE_BYTES] = [64 * 1024, 512 * 1024]
const READ_BYTES = 256 * 1024
/** The start of a chunk. `kind` is a position in RECORD_KINDS. */
const CHUNK_HEADER = defineRecord({ kind: int32 })

/** A backup that is being read. Its checksum is verified only after the last chunk. */
export type OpenedBackup = { readonly header: BackupHeader; readonly chunks: AsyncGenerator<BackupChunk> }

/** With `areRecordsValid`, only the frames and the checksum are verified. */
type OpenOptions = { readonly areRecordsValid?: boolean }

export class BackupDamaged extends Error {
  override readonly name = 'BackupDamaged'
  constructor(what: string, advice = 'use another copy of the file') {
    super(`invalid backup file: ${what}. Nothing was changed; ${advice}.`)
  }
}

/** Returns a warning for each kind of data that the backup lacks or may lack. */
export function backupWarningsOf({ missingShards, isForced }: BackupHeader): string[] {
  const warnings: string[] = []
  if (missingShards.length > 0)
    warnings.push(
      `the backup lacks the torrents of shard ${missingShards.join(' and shard ')}; skep ctl snapshot merge combines the backups of all shards`,
    )
  if (isForced)
    warnings.push(
      'the backup was forced, so it may lack acknowledged changes, such as new passkeys and revocations',
    )
  return warnings
}

/**
 * Yields a backup file in pieces. Each null and each small chunk ends one, which may be empty. A chunk must
 * not change after it was read.
 */
export async function* encodeBackup(
  header: BackupHeader,
  chunks: AsyncIterable<BackupChunk | null> | Iterable<BackupChunk | null>,
): AsyncGenerator<Uint8Array, undefined> {
  const sha = createHash('sha256')
  const hashed = (...parts: ArrayBufferView[]): Uint8Array => {
    const piece = Buffer.concat(parts.map(toBytes))
    sha.update(piece)
    return piece
  }
  const json = Buffer.from(JSON.stringify(header))
  yield hashed(Buffer.from(BACKUP_MAGIC), Int32Array.of(BACKUP_FORMAT_VERSION, json.length), json)
  const parts: Int32Array[] = []
  let bytes = 0
  for await (const chunk of chunks) {
    const size = chunk?.words.byteLength ?? 0
    if (chunk !== null) parts.push(Int32Array.of(4 + size, RECORD_KINDS.indexOf(chunk.kind)), chunk.words)
    bytes += size
    if (size >= LARGE_CHUNK_BYTES && bytes < PIECE_BYTES) continue
    bytes = 0
    yield hashed(...parts.splice(0))
  }
  yield hashed(...parts, Int32Array.of(0))
  yield sha.digest()
}

/** A backup as the pieces of its file. */
export type EncodedBackup = { readonly header: BackupHeader; readonly pieces: AsyncIterable<Uint8Array> }

/** Like `openBackup`, but its pieces are those of `source`, which saves encoding them again. */
export async function passBackupOn(source: AsyncIterable<Uint8Array>): Promise<EncodedBackup> {
  const unsent: Uint8Array[] = []
  async function* remember() {
    for await (const piece of source) {
      unsent.push(piece)
      yield piece
    }
  }
  const { header, chunks } = await openBackup(remember())
  async function* pieces() {
    for await (const _ of chunks) yield* unsent.splice(0)
    yield* unsent
  }
  return { header, pieces: pieces() }
}

/** Returns the name that an unfinished file of `writeBackup` was to get, or undefined for any other file. */
export function targetOfPartialFile(name: string): string | undefined {
  return PARTIAL_FILE_PATTERN.exec(name)?.[1]
}

/** Writes a backup to `path` atomically and durably, for its owner only. Returns the file's size. */
export async function writeBackup(path: string, pieces: AsyncIterable<Uint8Array>): Promise<number> {
  // An existing file would keep its mode and owner, and might belong to the user or to another backup.
  const part = `${path}.${randomBytes(6).toString('hex')}.part`
  const file = await open(part, 'wx', 0o600)
  let bytes = 0
  try {
    let unsynced = 0
    for await (const piece of pieces) {
      for (let at = 0; at < piece.byteLength;) at += (await file.write(piece, at)).bytesWritten
      bytes += piece.byteLength
      unsynced += piece.byteLength
      if (unsynced < FSYNC_INTERVAL_BYTES) continue
      unsynced = 0
      await file.datasync()
    }
    await file.sync()
    await file.close()
    await rename(part, path)
  } catch (error) {
    await file.close().catch(() => {})
    await rm(part, { force: true })
    throw error
  }
  await syncPath(dirname(path))
  return bytes
}

/** Verifies a whole backup file and returns its header. Rejects with BackupDamaged or an I/O error. */
export async function verifyBackupFile(path: string): Promise<BackupHeader> {
  const { header, chunks } = await openBackupFile(path)
  for await (const _ of chunks);
  return header
}

export function openBackupFile(path: string, options?: OpenOptions): Promise<OpenedBackup> {
  return openBackup(createReadStream(path, { highWaterMark: READ_BYTES }), options)
}

/** Reads a backup's header. This and the chunks reject with BackupDamaged. */
export async function openBackup(
  pieces: AsyncIterable<Uint8Array>,
  { areRecordsValid = false }: OpenOptions = {},
): Promise<OpenedBackup> {
  const frames = readFrames(pieces)
  const { value } = await frames.next()
  try {
    return {
      header: v.parse(BACKUP_HEADER_SCHEMA, JSON.parse(`${value}`)),
      chunks: decodeChunks(frames, areRecordsValid),
    }
  } catch {
    await frames.return(undefined)
    throw new BackupDamaged('the header is malformed')
  }
}

async function* decodeChunks(
  frames: AsyncIterable<Buffer>,
  areRecordsValid: boolean,
): AsyncGenerator<BackupChunk> {
  const swarms = new RestoreChunkValidator()
  for await (const frame of frames) {
    const words = toWords(frame)
    noteBufferGarbage(frame.length)
    const header = CHUNK_HEADER.over(words)
    const kind = RECORD_KINDS[header.kind]
    if (kind === undefined || frame.length % 4 !== 0)
      throw new BackupDamaged('a chunk has an unknown kind or an invalid length')
    const chunk = { kind, words: wordsAfter(header) }
    const error = areRecordsValid ? null : findChunkError(chunk, swarms)
    if (error !== null) throw new BackupDamaged(error)
    yield chunk
  }
}

/** Yields the frames of a backup file. Each is valid until the next is requested. */
async function* readFrames(pieces: AsyncIterable<Uint8Array>): AsyncGenerator<Buffer> {
  const sha = createHash('sha256')
  const source = pieces[Symbol.asyncIterator]()
  const taken = Buffer.alloc(MAX_BACKUP_FRAME_BYTES)
  let rest: Uint8Array = Buffer.alloc(0)
  /** Returns false at the end of the file. */
  const hasMore = async (): Promise<boolean> => {
    while (rest.length === 0) {
      const next = await source.next()
      if (next.done) return false
      rest = next.value
    }
    return true
  }
  const take = async (bytes: number): Promise<Buffer> => {
    for (let at = 0; at < bytes;) {
      if (!(await hasMore())) throw new BackupDamaged('the file is truncated')
      const part = rest.subarray(0, bytes - at)
      taken.set(part, at)
      sha.update(part)
      at += part.length
      rest = rest.subarray(part.length)
    }
    return taken.subarray(0, bytes)
  }
  const takeNumber = async (): Promise<number> => (await take(4)).readUInt32LE()
  try {
    if (`${await take(BACKUP_MAGIC.length)}` !== BACKUP_MAGIC)
      throw new BackupDamaged('the file does not start with the backup signature')
    const version = await takeNumber()
    if (version !== BACKUP_FORMAT_VERSION)
      throw new BackupDamaged(
        `the file has format version ${version}, but this release reads version ${BACKUP_FORMAT_VERSION}`,
        'restore it with a release that reads it',
      )
    for (let bytes = await takeNumber(); bytes > 0; bytes = await takeNumber()) {
      if (bytes > MAX_BACKUP_FRAME_BYTES)
        throw new BackupDamaged(`a chunk has an invalid length of ${bytes} bytes`)
      yield await take(bytes)
    }
    if (
      !sha
        .copy()
        .digest()
        .equals(await take(SHA256_DIGEST_BYTES))
    )
      throw new BackupDamaged('the checksum does not match')
    if (await hasMore()) throw new BackupDamaged('the file has extra data after its checksum')
  } finally {
    await source.return?.()
  }
}
