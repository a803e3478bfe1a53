// Converts the table to and from checksummed snapshot chunks. The used part of each buffer is written in
// order, 64 KiB per chunk, and all-zero chunks are omitted. Members at the same applied index produce
// identical bytes.
//
// A chunk has a five-word header: magic, buffer number (or FIRST_CHUNK_MARKER or LAST_CHUNK_MARKER), block
// number, data length in bytes, and checksum. The data follows, padded to a multiple of 4 bytes. The
// FIRST_CHUNK_MARKER chunk holds a JSON manifest with the initial limits and the used bytes per buffer. The
// LAST_CHUNK_MARKER chunk holds the number of chunks.

import { buildCredentialIndexes, clearCredentialIndexes } from '../credentials/record-writer.ts'
import { retiredIndexMemory } from '../peers/torrent-index.ts'
import { ACCESS_HIGH_WATER_OFFSET, buildAccessIndex, clearAccessIndex } from '../table/access.ts'
import { ClusterVersionUnsupported } from '../table/cluster-version.ts'
import { COW_BLOCK_BYTES } from '../table/cow.ts'
import {
  ACCESS_RECORD_WORDS,
  ACCOUNT_WORDS,
  CREDENTIAL_WORDS,
  CTRL_ACCOUNTS_OFFSET,
  CTRL_CLUSTER_VERSION_OFFSET,
  CTRL_CREDENTIALS_OFFSET,
  CTRL_DENIED_NETWORKS_OFFSET,
  CTRL_DIRECTORY_HIGH_WATER_OFFSET,
  CTRL_EXTENSION_HIGH_WATER_OFFSET,
  CTRL_GROWN_MIB_OFFSET,
  CTRL_INDEX_LOG2_SIZE_OFFSET,
  CTRL_METADATA_HIGH_WATER_OFFSET,
  CTRL_SHARD_SEQLOCK_OFFSET,
  CTRL_TORRENT_HIGH_WATER_OFFSET,
  DENIED_NETWORK_WORDS,
  firstAccountOffset,
  hybridPairTableLayout,
  maxTrafficAccounts,
  type RecordTableLayout,
  recordTableWordCount,
  sessionTableLayout,
  TORRENT_RECORD_WORDS,
} from '../table/layout.ts'
import type { TableLimits } from '../table/limits.ts'
import { BUFFER_NAMES, bufferIndexOf, type Store } from '../table/store.ts'

const MAGIC = 0x534b4350 // "SKCP"
const FIRST_CHUNK_MARKER = 0xf1
const LAST_CHUNK_MARKER = 0xf2
/**
 * Marks a snapshot chunk that holds part of a backup restore that is committed but not yet applied
 * (staging.ts). Such chunks follow LAST_CHUNK_MARKER and are not part of the table.
 */
export const PENDING_RESTORE_CHUNK_MARKER = 0xf3
const CHUNK_HEADER_BYTES = 20

class SnapshotDamaged extends Error {
  override name = 'SnapshotDamaged'
}

type Manifest = { readonly version: 1; readonly limits: TableLimits; readonly used: readonly number[] }

/** Returns a non-cryptographic checksum that detects flipped, missing or swapped words. */
export function checksum(bytes: Uint8Array): number {
  let h = 0x9e3779b1 ^ bytes.length
  const words = bytes.length >>> 2
  const aligned = (bytes.byteOffset & 3) === 0 ? bytes : Uint8Array.from(bytes)
  const w = new Int32Array(aligned.buffer, aligned.byteOffset, words)
  for (let i = 0; i < words; i++) {
    h = Math.imul(h ^ w[i]!, 0x85ebca6b)
    h = (h << 13) | (h >>> 19)
  }
  for (let i = words * 4; i < bytes.length; i++) h = Math.imul(h ^ bytes[i]!, 0xc2b2ae35)
  return (h ^ (h >>> 15)) | 0
}

/** Encodes a chunk with its header and checksum. `into` is an optional buffer to reuse. */
export function encodeChunk(
  buffer: number,
  block: number,
  data: Uint8Array,
  into = new Uint8Array(CHUNK_HEADER_BYTES + Math.ceil(data.length / 4) * 4),
): Uint8Array {
  const out = into.subarray(0, CHUNK_HEADER_BYTES + Math.ceil(data.length / 4) * 4)
  out.fill(0, CHUNK_HEADER_BYTES + data.length)
  const w = new Int32Array(into.buffer, 0, 5)
  w[0] = MAGIC
  w[1] = buffer
  w[2] = block
  w[3] = data.length
  w[4] = checksum(data) ^ Math.imul(buffer + 1, 0x27d4eb2f) ^ Math.imul(block + 1, 0x165667b1)
  out.set(data, CHUNK_HEADER_BYTES)
  return out
}

function usedAccountBufferBytes({ controlWords, limits }: Store): number {
  const top = controlWords[CTRL_ACCOUNTS_OFFSET]!
  return top === 0 ? 0 : (firstAccountOffset(maxTrafficAccounts(limits)) + top * ACCOUNT_WORDS) * 4
}

function usedRecordTableBytes({ controlWords }: Store, layout: RecordTableLayout): number {
  const top = controlWords[layout.controlOffset]!
  return top === 0 ? 0 : recordTableWordCount(layout, top) * 4
}

/** Returns the used bytes of each buffer, in the order of BUFFER_NAMES. */
export function usedBytesPerBuffer(store: Store): number[] {
  const c = store.controlWords
  const pages = (f: { pageAllocator: { pageHighWaterMark: number } }) => f.pageAllocator.pageHighWaterMark
  const details = store.limits.details
  const used: { readonly [name in (typeof BUFFER_NAMES)[number]]: number } = {
    controlWords: store.buffers.controlWords.byteLength,
    torrentIndex: 2 ** (c[CTRL_INDEX_LOG2_SIZE_OFFSET]! + 1) * 4,
    torrentRecords: c[CTRL_TORRENT_HIGH_WATER_OFFSET]! * TORRENT_RECORD_WORDS * 4,
    extensionRecords: c[CTRL_EXTENSION_HIGH_WATER_OFFSET]! * TORRENT_RECORD_WORDS * 4,
    hashDirectories: c[CTRL_DIRECTORY_HIGH_WATER_OFFSET]! * 4,
    accessRecords: c[ACCESS_HIGH_WATER_OFFSET]! * ACCESS_RECORD_WORDS * 4,
    ipv4Peers: pages(store.peers4) * 64 * 12,
    ipv4PageMetadata: pages(store.peers4) * 32,
    ipv4PeerDetails: details ? pages(store.peers4) * 64 * 48 : 0,
    ipv6Peers: pages(store.peers6) * 64 * 24,
    ipv6PageMetadata: pages(store.peers6) * 32,
    ipv6PeerDetails: details ? pages(store.peers6) * 64 * 48 : 0,
    identityTags: pages(store.identityTags) * 64 * 8,
    tagPageMetadata: pages(store.identityTags) * 32,
    publicationBlocks: c[CTRL_METADATA_HIGH_WATER_OFFSET]! * TORRENT_RECORD_WORDS * 4,
    credentialRecords: c[CTRL_CREDENTIALS_OFFSET + 1]! * CREDENTIAL_WORDS * 4,
    trafficAccounts: usedAccountBufferBytes(store),
    deniedNetworks: c[CTRL_DENIED_NETWORKS_OFFSET + 1]! * DENIED_NETWORK_WORDS * 4,
    transferSessions: usedRecordTableBytes(store, sessionTableLayout(store.limits)),
    hybridPairs: usedRecordTableBytes(store, hybridPairTableLayout(store.limits)),
    ...store.feedBytes,
  }
  return BUFFER_NAMES.map((name) => used[name])
}

/**
 * Buffers of the table in which only scattered slots are written, so that most of their pages are not
 * resident.
 */
const SPARSELY_WRITTEN_BUFFERS = new Set(['trafficAccounts', 'transferSessions', 'hybridPairs'])

/** Returns the parts of the table that are written throughout and are therefore fully resident in memory. */
export function residentMemoryRanges(store: Store): Uint8Array[] {
  const used = usedBytesPerBuffer(store)
  return BUFFER_NAMES.flatMap((name, i) => {
    // Skip the first half of the `torrentIndex` buffer's used range. It held earlier, smaller torrent
    // indexes, and its memory has been released.
    const from = name === 'torrentIndex' ? used[i]! / 2 : 0
    return SPARSELY_WRITTEN_BUFFERS.has(name)
      ? []
      : new Uint8Array(store.buffers[name]).subarray(from, used[i])
  })
}

/**
 * Starts a point-in-time snapshot. The table may change between chunks, and each chunk is valid only until
 * the next is requested. Call `release` to abandon the snapshot early.
 */
export function takeSnapshot(store: Store): {
  bytes: number
  chunks(): Generator<Uint8Array>
  release(): void
} {
  const used = usedBytesPerBuffer(store)
  // Older releases do not have the later buffers.
  if (!store.supportsSiteRules) used.length = bufferIndexOf('transferTimes')
  const control = new Uint8Array(store.buffers.controlWords).slice()
  store.cow.beginSnapshot()
  const manifest: Manifest = { version: 1, limits: store.buffers.bootstrapLimits, used }
  const chunkBuffer = new Uint8Array(CHUNK_HEADER_BYTES + COW_BLOCK_BYTES)
  return {
    bytes: used.reduce((a, b) => a + b, 0),
    release: () => store.cow.endSnapshot(),
    *chunks() {
      let count = 1
      try {
        yield encodeChunk(FIRST_CHUNK_MARKER, 0, new TextEncoder().encode(JSON.stringify(manifest)))
        for (let buffer = 0; buffer < used.length; buffer++)
          for (let block = 0; block * COW_BLOCK_BYTES < used[buffer]!; block++) {
            const whole =
              buffer === 0
                ? control.subarray(block * COW_BLOCK_BYTES, (block + 1) * COW_BLOCK_BYTES)
                : store.cow.readSnapshotBlock(buffer, block)
            const data = whole.subarray(0, Math.min(COW_BLOCK_BYTES, used[buffer]! - block * COW_BLOCK_BYTES))
            if (isAllZero(data)) continue
            count++
            yield encodeChunk(buffer, block, data, chunkBuffer)
          }
        yield encodeChunk(LAST_CHUNK_MARKER, count, new Uint8Array(0))
      } finally {
        store.cow.endSnapshot()
      }
    },
  }
}

function isAllZero(bytes: Uint8Array): boolean {
  const w = new Int32Array(bytes.buffer, bytes.byteOffset, bytes.length >>> 2)
  for (let i = 0; i < w.length; i++) if (w[i] !== 0) return false
  for (let i = w.length * 4; i < bytes.length; i++) if (bytes[i] !== 0) return false
  return true
}

/** Verifies and decodes a chunk. Throws SnapshotDamaged. */
export function verifyAndDecodeChunk(bytes: Uint8Array): { buffer: number; block: number; data: Uint8Array } {
  const aligned = (bytes.byteOffset & 3) === 0 ? bytes : Uint8Array.from(bytes)
  if (aligned.length < CHUNK_HEADER_BYTES)
    throw new SnapshotDamaged(`snapshot chunk of ${bytes.length} bytes is too short`)
  const w = new Int32Array(aligned.buffer, aligned.byteOffset, 5)
  const [magic, buffer, block, length, expectedChecksum] = w as unknown as [
    number,
    number,
    number,
    number,
    number,
  ]
  if (magic !== MAGIC) throw new SnapshotDamaged('not a snapshot chunk')
  if (length > aligned.length - CHUNK_HEADER_BYTES)
    throw new SnapshotDamaged(`snapshot chunk ${buffer}/${block} is truncated`)
  const data = aligned.subarray(CHUNK_HEADER_BYTES, CHUNK_HEADER_BYTES + length)
  if (
    (checksum(data) ^ Math.imul(buffer + 1, 0x27d4eb2f) ^ Math.imul(block + 1, 0x165667b1)) !==
    expectedChecksum
  )
    throw new SnapshotDamaged(`snapshot chunk ${buffer}/${block} has an invalid checksum`)
  return { buffer, block, data }
}

/** True if a snapshot chunk holds part of a pending backup restore (staging.ts) instead of table data. */
export function isPendingRestoreChunk(chunk: Uint8Array): boolean {
  return chunk[4] === PENDING_RESTORE_CHUNK_MARKER && chunk[5] === 0
}

/** Replaces the whole table with snapshot chunks, which must be added in order. */
export class SnapshotRestorer {
  private readonly store: Store
  private chunkCount = 0
  private manifest: Manifest | null = null
  private hasSeenLastChunk = false
  private deniedNetworksSequence = 0
  private readonly tableBufferViews: Uint8Array[]

  constructor(store: Store) {
    this.store = store
    this.tableBufferViews = BUFFER_NAMES.map((name) => new Uint8Array(store.buffers[name]))
  }

  addChunk(bytes: Uint8Array): void {
    const { buffer, block, data } = verifyAndDecodeChunk(bytes)
    if (this.manifest === null) {
      if (buffer !== FIRST_CHUNK_MARKER)
        throw new SnapshotDamaged('the first chunk of the snapshot is not its manifest')
      this.checkManifestAndClearTable(JSON.parse(new TextDecoder().decode(data)) as Manifest)
    } else if (buffer === LAST_CHUNK_MARKER) {
      if (block !== this.chunkCount)
        throw new SnapshotDamaged(`snapshot has ${this.chunkCount} chunks instead of ${block}`)
      this.hasSeenLastChunk = true
      return
    } else {
      const view = this.tableBufferViews[buffer]
      if (view === undefined || block * COW_BLOCK_BYTES + data.length > view.length)
        throw new SnapshotDamaged(`snapshot chunk ${buffer}/${block} lies outside its buffer`)
      if (buffer === 0 && block === 0) this.restoreControlBlock(data)
      else view.set(data, block * COW_BLOCK_BYTES)
    }
    this.chunkCount++
  }

  /**
   * Restores the table's control words. It writes the cluster version last, because readers load the hash key
   * as soon as they see that version (tracker/swarm/table/hashing.ts).
   */
  private restoreControlBlock(data: Uint8Array): void {
    const words = new Int32Array(Uint8Array.from(data).buffer)
    this.store.capacity.assertReserved(words[CTRL_GROWN_MIB_OFFSET]!)
    const clusterVersion = words[CTRL_CLUSTER_VERSION_OFFSET]!
    words[CTRL_CLUSTER_VERSION_OFFSET] = 0
    // Front ends load the denied networks once per sequence, so it must not appear before the networks do.
    this.deniedNetworksSequence = words[CTRL_DENIED_NETWORKS_OFFSET]!
    words[CTRL_DENIED_NETWORKS_OFFSET] = -2
    this.store.controlWords.set(words.subarray(0, CTRL_SHARD_SEQLOCK_OFFSET))
    Atomics.store(this.store.controlWords, CTRL_SHARD_SEQLOCK_OFFSET, words[CTRL_SHARD_SEQLOCK_OFFSET] ?? 0)
    Atomics.store(this.store.controlWords, CTRL_CLUSTER_VERSION_OFFSET, clusterVersion)
  }

  private checkManifestAndClearTable(manifest: Manifest): void {
    const localLimits = this.store.buffers.bootstrapLimits
    for (const [name, value] of Object.entries(manifest.limits))
      if (localLimits[name as keyof TableLimits] !== value)
        throw new SnapshotDamaged(
          `the snapshot needs the table limit ${name} = ${value}, but this replica has ${localLimits[name as keyof TableLimits]}`,
        )
    clearCredentialIndexes(this.store)
    clearAccessIndex(this.store)
    Atomics.store(this.store.controlWords, CTRL_SHARD_SEQLOCK_OFFSET, 0)
    // Do not clear the memory of earlier, smaller torrent indexes. It is already zero, and writing it would
    // make it resident again.
    const outgrown = retiredIndexMemory(this.store).byteLength
    usedBytesPerBuffer(this.store).forEach((used, i) => {
      this.tableBufferViews[i]!.fill(
        0,
        BUFFER_NAMES[i] === 'torrentIndex' ? outgrown : 0,
        Math.min(used, this.tableBufferViews[i]!.length),
      )
    })
    this.manifest = manifest
  }

  /** Completes the restore. Throws if the last chunk is missing or the cluster version is unsupported. */
  finish(): void {
    if (!this.hasSeenLastChunk)
      throw new SnapshotDamaged(`the snapshot is truncated after ${this.chunkCount} chunks`)
    // A snapshot from before the bootstrap record has no version.
    if (this.store.clusterVersion !== 0) ClusterVersionUnsupported.check(this.store.clusterVersion)
    Atomics.store(this.store.controlWords, CTRL_DENIED_NETWORKS_OFFSET, this.deniedNetworksSequence)
    this.store.hashing.reloadHashKey()
    buildCredentialIndexes(this.store)
    buildAccessIndex(this.store)
  }
}
