// Backup files: writes a snapshot as a portable file (`skep ctl snapshot save FILE`) and bootstraps a new
// cluster from one. The file contains the table, but no membership, and no secrets except credentials on
// request. A restore verifies the whole file's checksum first and never overwrites an existing cluster.
//
// Format, little-endian: "SKEPSNAP", u32 version (2), u32 header length, JSON header, chunks (u32 length,
// bytes), a u32 0, and the SHA-256 of everything before it.

import { createHash } from 'node:crypto'
import { createReadStream } from 'node:fs'
import { open, rename, rm } from 'node:fs/promises'
import { dirname } from 'node:path'
import { directoryOf } from '../directory/directory.ts'
import { decodeDirectory, encodeDirectory } from '../directory/members-machine.ts'
import type { LogStore, SnapshotRecord } from '../log/log.ts'
import { MAX_SNAPSHOT_CHUNK_BYTES } from '../log/snapshot.ts'
import { encodeIdentity, type Identity } from '../membership/bootstrap/decide.ts'

const BACKUP_FILE_MAGIC = Buffer.from('SKEPSNAP')
const BACKUP_FORMAT_VERSION = 2
const SHA256_DIGEST_BYTES = 32
const MAX_HEADER_BYTES = 1024 * 1024
const FSYNC_INTERVAL_BYTES = 4 * 1024 * 1024

export type BackupHeader = {
  /** ID of the cluster that was backed up. `index` and `term` identify the snapshot's last entry. */
  readonly clusterId: string
  readonly index: number
  readonly term: number
  /** Approximate total size of the chunks, for progress reporting. */
  readonly bytes: number
  /** The state machine's bootstrap record without its keys. A new cluster needs it to load the table. */
  readonly bootstrapRecord: unknown
  /** True if the file has the signing keys and the hashes of tokens and imported passkeys. */
  readonly hasCredentials: boolean
  /** With shards only: the cluster ID of shard 0, and the shards whose torrents the file lacks. */
  readonly deploymentId?: string
  readonly missingShards?: readonly number[]
}

/** Returns a message if the backup lacks the torrents of some shards, or else null. */
export function describeMissingShards({ missingShards = [] }: BackupHeader): string | null {
  return missingShards.length === 0
    ? null
    : `the backup lacks the torrents of shard ${missingShards.join(' and shard ')}; skep ctl snapshot merge combines the backups of all shards`
}

/** The warning for a new cluster that is bootstrapped from a backup without credentials. */
export const NO_CREDENTIALS_WARNING =
  'the backup has no credentials, so all passkeys, client keys and tokens of the old cluster become invalid; ' +
  'to keep them, restore a backup from skep ctl snapshot save --with-credentials'

export class BackupDamaged extends Error {
  override readonly name = 'BackupDamaged'
  constructor(what: string, advice = 'use another copy of the file') {
    super(`invalid backup file: ${what}. Nothing was changed; ${advice}.`)
  }
}

/**
 * Yields the backup file in pieces. The bootstrap record must already be free of keys, and `strip` removes
 * them from a chunk. The snapshot must stay pinned (`Snapshots.pin`) until the last piece.
 */
export async function* encodeBackup(
  log: Pick<LogStore, 'readSnapshot'>,
  record: SnapshotRecord,
  clusterId: string,
  bootstrapRecord: unknown,
  strip: (chunk: Uint8Array) => Uint8Array,
  hasCredentials = false,
  coverage: Pick<BackupHeader, 'deploymentId' | 'missingShards'> = {},
): AsyncGenerator<Uint8Array> {
  const { index, term, bytes } = record
  yield* encodeBackupWithChecksum(
    { clusterId, index, term, bytes, bootstrapRecord, hasCredentials, ...coverage },
    snapshotChunksWithoutSecrets(log, record, strip),
  )
}

async function* snapshotChunksWithoutSecrets(
  log: Pick<LogStore, 'readSnapshot'>,
  record: SnapshotRecord,
  strip: (chunk: Uint8Array) => Uint8Array,
): AsyncGenerator<Uint8Array> {
  let first = true
  for await (const chunk of log.readSnapshot(record)) {
    // Omit the member directory, which a new cluster does not need.
    const isDirectory = first && decodeDirectory(chunk) !== null
    first = false
    if (!isDirectory) yield strip(chunk)
  }
}

/** Yields a backup file with this header and these snapshot chunks. */
export async function* encodeBackupWithChecksum(
  head: BackupHeader,
  chunks: AsyncIterable<Uint8Array>,
): AsyncGenerator<Uint8Array> {
  const sha = createHash('sha256')
  const sealed = (piece: Uint8Array): Uint8Array => {
    sha.update(piece)
    return piece
  }
  const header = Buffer.from(JSON.stringify(head))
  yield sealed(
    Buffer.concat([
      BACKUP_FILE_MAGIC,
      encodeUint32(BACKUP_FORMAT_VERSION),
      encodeUint32(header.length),
      header,
    ]),
  )
  for await (const chunk of chunks) yield sealed(Buffer.concat([encodeUint32(chunk.byteLength), chunk]))
  yield sealed(encodeUint32(0))
  yield sha.digest()
}

function encodeUint32(n: number): Buffer {
  const bytes = Buffer.alloc(4)
  bytes.writeUInt32LE(n)
  return bytes
}

/** Writes a backup to `path` atomically and durably. Returns the file's size. */
export async function writeBackup(path: string, pieces: AsyncIterable<Uint8Array>): Promise<number> {
  const part = `${path}.part`
  const file = await open(part, 'w', 0o600)
  let bytes = 0
  try {
    let unsynced = 0
    for await (const piece of pieces) {
      for (let at = 0; at < piece.byteLength; ) at += (await file.write(piece, at)).bytesWritten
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
  const dir = await open(dirname(path), 'r')
  await dir.sync().finally(() => dir.close())
  return bytes
}

/** Verifies a whole backup file and returns its header. Throws BackupDamaged if it is corrupt. */
export async function verifyBackupFile(pieces: AsyncIterable<Uint8Array>): Promise<BackupHeader> {
  let header: BackupHeader | null = null
  for await (const item of decodeBackup(pieces)) if (!(item instanceof Uint8Array)) header = item
  if (header === null) throw new BackupDamaged('the file is empty')
  return header
}

/** Yields a backup file's header, then its chunks. The checksum is verified only after the last chunk. */
async function* decodeBackup(pieces: AsyncIterable<Uint8Array>): AsyncGenerator<BackupHeader | Uint8Array> {
  const sha = createHash('sha256')
  const source = pieces[Symbol.asyncIterator]()
  let buffered: Buffer = Buffer.alloc(0)
  const take = async (bytes: number, what: string): Promise<Buffer> => {
    while (buffered.length < bytes) {
      const next = await source.next()
      if (next.done === true) throw new BackupDamaged(`the file is truncated in ${what}`)
      buffered = buffered.length === 0 ? Buffer.from(next.value) : Buffer.concat([buffered, next.value])
    }
    const taken = buffered.subarray(0, bytes)
    buffered = buffered.subarray(bytes)
    return taken
  }
  const takeHashed = async (bytes: number, what: string): Promise<Buffer> => {
    const taken = await take(bytes, what)
    sha.update(taken)
    return taken
  }
  const head = await takeHashed(BACKUP_FILE_MAGIC.length + 8, 'its signature')
  if (!head.subarray(0, BACKUP_FILE_MAGIC.length).equals(BACKUP_FILE_MAGIC))
    throw new BackupDamaged('the file does not start with the backup signature')
  const version = head.readUInt32LE(BACKUP_FILE_MAGIC.length)
  if (version !== BACKUP_FORMAT_VERSION)
    throw new BackupDamaged(
      `the file has format version ${version}, but this release reads version ${BACKUP_FORMAT_VERSION}`,
      'restore it with a release that reads it; see docs/operations/upgrades.md',
    )
  const length = head.readUInt32LE(BACKUP_FILE_MAGIC.length + 4)
  if (length > MAX_HEADER_BYTES)
    throw new BackupDamaged(
      `the header length of ${length} bytes exceeds the maximum of ${MAX_HEADER_BYTES} bytes`,
    )
  const header = parseHeader(await takeHashed(length, 'its header'))
  yield header
  for (let chunk = 0; ; chunk++) {
    const bytes = (await takeHashed(4, `chunk ${chunk}`)).readUInt32LE()
    if (bytes === 0) break
    if (bytes > MAX_SNAPSHOT_CHUNK_BYTES)
      throw new BackupDamaged(`chunk ${chunk} has an invalid length of ${bytes} bytes`)
    yield await takeHashed(bytes, `chunk ${chunk}`)
  }
  const expected = await take(SHA256_DIGEST_BYTES, 'its checksum')
  if (!sha.digest().equals(expected)) throw new BackupDamaged('the checksum does not match')
  if (buffered.length > 0 || (await source.next()).done !== true)
    throw new BackupDamaged('the file has extra data after its checksum')
}

function parseHeader(bytes: Buffer): BackupHeader {
  let header: BackupHeader
  try {
    header = { ...JSON.parse(bytes.toString()) }
  } catch {
    throw new BackupDamaged('the header is malformed')
  }
  const { clusterId, index, term } = header
  const hasNumbers = [index, term, header.bytes].every((n) => Number.isSafeInteger(n) && n >= 0)
  if (typeof clusterId !== 'string' || !hasNumbers || index === 0)
    throw new BackupDamaged('the header is malformed')
  return header
}

export type RestoreOptions = {
  /** The target log. It must be empty or left by an interrupted restore. */
  readonly log: LogStore
  /** Opens the backup file. It is read twice: to verify it and to restore it. */
  readonly openBackupStream: () => AsyncIterable<Uint8Array>
  readonly name: string
  /** The advertised `host:port`, or '' for a standalone replica. */
  readonly address: string
  /** New random IDs of the cluster and this member. */
  readonly clusterId: string
  readonly memberId: number
  /** Derives the new cluster's bootstrap record, with new keys, from the one in the header. */
  readonly convertBootstrapRecord: (bootstrapRecord: unknown) => unknown
  /** Rewrites the state machine's chunks for the new cluster. */
  readonly convertChunks: (chunks: AsyncIterable<Uint8Array>) => AsyncIterable<Uint8Array>
  /** Initial version of the new cluster. */
  readonly clusterVersion: number
}

/**
 * Bootstraps a single-member cluster from a backup. It gets a new ID and new keys, so that it cannot be
 * confused with the source cluster. After a crash, the directory cannot start until the restore is repeated.
 * Throws BackupDamaged for a corrupt file, and Error if the directory is not empty.
 */
export async function restoreBackup(o: RestoreOptions): Promise<Identity> {
  const { log, name, address, clusterId, memberId } = o
  const interrupted = log.encodedIdentity !== null && isRestoreUnfinished(log.encodedIdentity)
  if (!interrupted && (log.encodedIdentity !== null || log.lastIndex > 0))
    throw new Error(
      'this data directory already belongs to a cluster: restore the backup into an empty directory (--data-dir), ' +
        'then let the other replicas join with empty directories',
    )
  const header = await verifyBackupFile(o.openBackupStream())
  const identity: Identity = {
    version: o.clusterVersion,
    clusterId,
    memberId,
    name,
    initialMembers: [{ name, id: memberId, ...(address === '' ? {} : { address }) }],
    bootstrapRecord: o.convertBootstrapRecord(header.bootstrapRecord),
  }
  await log.setIdentity(encodeIdentity({ ...identity, phase: 'restoring' }))
  const confState = {
    voters: [memberId],
    learners: [],
    votersOutgoing: [],
    learnersNext: [],
    autoLeave: false,
  }
  const writer = await log.createSnapshot({ index: header.index, term: 1, confState }, false)
  try {
    await writer.write(encodeDirectory(directoryOf([{ id: memberId, name, address }])))
    for await (const chunk of o.convertChunks(snapshotChunksInBackup(o.openBackupStream())))
      await writer.write(chunk)
  } catch (error) {
    await writer.abort()
    throw error
  }
  const snapshot = await writer.commit()
  await log.append({
    hardState: { term: 1, vote: 0, commit: header.index },
    entries: [],
    snapshot,
  })
  await log.setIdentity(encodeIdentity(identity))
  return identity
}

/** Yields the snapshot chunks in a backup file. The file's checksum is verified only after the last one. */
export function snapshotChunksInBackup(pieces: AsyncIterable<Uint8Array>): AsyncIterable<Uint8Array> {
  return chunksWithoutHeader(decodeBackup(pieces))
}

async function* chunksWithoutHeader(
  items: AsyncIterable<BackupHeader | Uint8Array>,
): AsyncGenerator<Uint8Array> {
  for await (const item of items) if (item instanceof Uint8Array) yield item
}

/** Reads a backup file's header. The checksum is verified only after the last of the chunks. */
export async function openBackup(pieces: AsyncIterable<Uint8Array>) {
  const items = decodeBackup(pieces)
  const first = await items.next()
  if (first.done === true || first.value instanceof Uint8Array) throw new BackupDamaged('the file is empty')
  return { header: first.value, chunks: chunksWithoutHeader(items) }
}

function isRestoreUnfinished(identity: Uint8Array): boolean {
  return (JSON.parse(Buffer.from(identity).toString()) as Identity).phase === 'restoring'
}

export function readFileAsStream(path: string): AsyncIterable<Uint8Array> {
  return createReadStream(path, { highWaterMark: 1024 * 1024 })
}
