// Converts the table to and from checksummed snapshot chunks. The used part of each buffer is written in
// order, 64 KiB per chunk, and all-zero chunks are omitted. Members at the same applied index produce
// identical bytes.
//
// A chunk has a five-word header: magic, buffer number (or FIRST_CHUNK_MARKER or LAST_CHUNK_MARKER), block
// number, data length in bytes, and checksum. The data follows, padded to a multiple of 4 bytes. The
// FIRST_CHUNK_MARKER chunk holds a JSON manifest with the limits and the used bytes per buffer. The
// LAST_CHUNK_MARKER chunk holds the number of chunks.

import { outgrownIndex } from '../peers/torrent-index.ts'
import { ClusterVersionUnsupported, MAX_CLUSTER_VERSION } from '../table/cluster-version.ts'
import { BLOCK } from '../table/cow.ts'
import {
  ACCOUNT_WORDS,
  accountChainCount,
  C_ACCOUNTS,
  C_CLUSTER_VERSION,
  C_CREDENTIALS,
  C_DIRECTORY_TOP,
  C_EXTENSION_TOP,
  C_INDEX_LEVEL,
  C_NETWORKS,
  C_PUBLICATION_TOP,
  C_TORRENT_TOP,
  CREDENTIAL_WORDS,
  firstAccountOffset,
  type Limits,
  NETWORK_WORDS,
  TORRENT_RECORD_WORDS,
} from '../table/layout.ts'
import { BUFFER_NAMES, type Store } from '../table/store.ts'

const MAGIC = 0x534b4350 // "SKCP"
const FIRST_CHUNK_MARKER = 0xf1
const LAST_CHUNK_MARKER = 0xf2
/**
 * Marks a snapshot chunk that holds part of a backup restore that is committed but not yet applied
 * (staging.ts). Such chunks follow LAST_CHUNK_MARKER and are not part of the table.
 */
export const STAGED_CHUNK_MARKER = 0xf3
const CHUNK_HEADER_BYTES = 20

export class SnapshotDamaged extends Error {
  override name = 'SnapshotDamaged'
}

type Manifest = { readonly version: 1; readonly limits: Limits; readonly used: readonly number[] }

/** Returns a non-cryptographic checksum that detects flipped, missing or swapped words. */
function checksum(bytes: Uint8Array): number {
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
export function sealChunk(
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

function accountBytes({ control, buffers }: Store): number {
  const top = control[C_ACCOUNTS]!
  return top === 0 ? 0 : (firstAccountOffset(accountChainCount(buffers.limits)) + top * ACCOUNT_WORDS) * 4
}

/** Returns the used bytes of each buffer, in the order of BUFFER_NAMES. */
export function usedBytes(store: Store): number[] {
  const c = store.control
  const pages = (f: { pages: { highWaterMark: number } }) => f.pages.highWaterMark
  const details = store.buffers.limits.details
  const used: { readonly [name in (typeof BUFFER_NAMES)[number]]: number } = {
    control: store.buffers.control.byteLength,
    index: 2 ** (c[C_INDEX_LEVEL]! + 1) * 4,
    torrents: c[C_TORRENT_TOP]! * TORRENT_RECORD_WORDS * 4,
    extensions: c[C_EXTENSION_TOP]! * TORRENT_RECORD_WORDS * 4,
    directory: c[C_DIRECTORY_TOP]! * 4,
    access: store.buffers.access.byteLength,
    peers4: pages(store.peers4) * 64 * 12,
    pages4: pages(store.peers4) * 32,
    details4: details ? pages(store.peers4) * 64 * 48 : 0,
    peers6: pages(store.peers6) * 64 * 24,
    pages6: pages(store.peers6) * 32,
    details6: details ? pages(store.peers6) * 64 * 48 : 0,
    tags: pages(store.tags) * 64 * 8,
    pagesTags: pages(store.tags) * 32,
    publications: c[C_PUBLICATION_TOP]! * TORRENT_RECORD_WORDS * 4,
    credentials: c[C_CREDENTIALS + 1]! * CREDENTIAL_WORDS * 4,
    accounts: accountBytes(store),
    networks: c[C_NETWORKS + 1]! * NETWORK_WORDS * 4,
  }
  return BUFFER_NAMES.map((name) => used[name])
}

/**
 * Buffers of the table in which only scattered slots are written, so that most of their pages are not
 * resident.
 */
const SPARSE_BUFFERS = new Set(['access', 'accounts'])

/** Returns the parts of the table that are written throughout and are therefore fully resident in memory. */
export function filledParts(store: Store): Uint8Array[] {
  const used = usedBytes(store)
  return BUFFER_NAMES.flatMap((name, i) => {
    // The current torrent index takes the second half of the used range. The memory of the smaller, earlier
    // indexes before it has been released.
    const from = name === 'index' ? used[i]! / 2 : 0
    return SPARSE_BUFFERS.has(name) ? [] : new Uint8Array(store.buffers[name]).subarray(from, used[i])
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
  const used = usedBytes(store)
  const control = new Uint8Array(store.buffers.control).slice()
  store.cow.begin()
  const manifest: Manifest = { version: 1, limits: store.buffers.limits, used }
  const chunkBuffer = new Uint8Array(CHUNK_HEADER_BYTES + BLOCK)
  return {
    bytes: used.reduce((a, b) => a + b, 0),
    release: () => store.cow.end(),
    *chunks() {
      let count = 1
      try {
        yield sealChunk(FIRST_CHUNK_MARKER, 0, new TextEncoder().encode(JSON.stringify(manifest)))
        for (let buffer = 0; buffer < used.length; buffer++)
          for (let block = 0; block * BLOCK < used[buffer]!; block++) {
            const whole =
              buffer === 0
                ? control.subarray(block * BLOCK, (block + 1) * BLOCK)
                : store.cow.read(buffer, block)
            const data = whole.subarray(0, Math.min(BLOCK, used[buffer]! - block * BLOCK))
            if (isAllZero(data)) continue
            count++
            yield sealChunk(buffer, block, data, chunkBuffer)
          }
        yield sealChunk(LAST_CHUNK_MARKER, count, new Uint8Array(0))
      } finally {
        store.cow.end()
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
export function openChunk(bytes: Uint8Array): { buffer: number; block: number; data: Uint8Array } {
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
export const isStaged = (chunk: Uint8Array): boolean => chunk[4] === STAGED_CHUNK_MARKER && chunk[5] === 0

/** Returns the table limits from a snapshot's first chunk. */
export function snapshotLimits(first: Uint8Array): Limits {
  const { buffer, data } = openChunk(first)
  if (buffer !== FIRST_CHUNK_MARKER)
    throw new SnapshotDamaged('the first chunk of the snapshot is not its manifest')
  return (JSON.parse(new TextDecoder().decode(data)) as Manifest).limits
}

/** Replaces the whole table with snapshot chunks, which must be added in order. */
export class Restorer {
  private readonly store: Store
  private chunkCount = 0
  private manifest: Manifest | null = null
  private done = false
  private readonly views: Uint8Array[]

  constructor(store: Store) {
    this.store = store
    this.views = BUFFER_NAMES.map((name) => new Uint8Array(store.buffers[name]))
  }

  add(bytes: Uint8Array): void {
    if (isStaged(bytes)) return
    const { buffer, block, data } = openChunk(bytes)
    if (this.manifest === null) {
      if (buffer !== FIRST_CHUNK_MARKER)
        throw new SnapshotDamaged('the first chunk of the snapshot is not its manifest')
      this.begin(JSON.parse(new TextDecoder().decode(data)) as Manifest)
    } else if (buffer === LAST_CHUNK_MARKER) {
      if (block !== this.chunkCount)
        throw new SnapshotDamaged(`snapshot has ${this.chunkCount} chunks instead of ${block}`)
      this.done = true
      return
    } else {
      const view = this.views[buffer]
      if (view === undefined || block * BLOCK + data.length > view.length)
        throw new SnapshotDamaged(`snapshot chunk ${buffer}/${block} lies outside its buffer`)
      if (buffer === 0 && block === 0) this.restoreControl(data)
      else view.set(data, block * BLOCK)
    }
    this.chunkCount++
  }

  /**
   * Restores the table's control words. It writes the cluster version last, because readers load the hash key
   * as soon as they see that version (tracker/swarm/table/hashing.ts).
   */
  private restoreControl(data: Uint8Array): void {
    const words = new Int32Array(Uint8Array.from(data).buffer)
    const level = words[C_CLUSTER_VERSION]!
    words[C_CLUSTER_VERSION] = 0
    this.store.control.set(words)
    Atomics.store(this.store.control, C_CLUSTER_VERSION, level)
  }

  private begin(manifest: Manifest): void {
    const localLimits = this.store.buffers.limits
    for (const [name, value] of Object.entries(manifest.limits))
      if (localLimits[name as keyof Limits] !== value)
        throw new SnapshotDamaged(
          `the snapshot needs the table limit ${name} = ${value}, but this replica has ${localLimits[name as keyof Limits]}`,
        )
    // The space of the smaller, earlier torrent indexes is already zero. Writing it would make it resident
    // again.
    const outgrown = outgrownIndex(this.store).byteLength
    usedBytes(this.store).forEach((used, i) => {
      this.views[i]!.fill(
        0,
        BUFFER_NAMES[i] === 'index' ? outgrown : 0,
        Math.min(used, this.views[i]!.length),
      )
    })
    this.manifest = manifest
  }

  /** Completes the restore. Throws if the last chunk is missing or the cluster version is unsupported. */
  finish(): void {
    if (!this.done) throw new SnapshotDamaged(`the snapshot is truncated after ${this.chunkCount} chunks`)
    if (this.store.clusterVersion > MAX_CLUSTER_VERSION)
      throw new ClusterVersionUnsupported(this.store.clusterVersion)
    this.store.hashing.refresh()
  }
}

/** Returns a hash of the whole table. It is equal on members that have applied the same entries. */
export function digest(store: Store): number {
  let h = 0
  usedBytes(store).forEach((used, i) => {
    h = Math.imul(h ^ checksum(new Uint8Array(store.buffers[BUFFER_NAMES[i]!]).subarray(0, used)), 0x85ebca6b)
    h ^= h >>> 15
  })
  return h | 0
}
