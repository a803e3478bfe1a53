// Converts the table to and from checksummed snapshot chunks. The used part of each region is written in
// order, 64 KiB per chunk, and all-zero chunks are omitted. Members at the same applied index produce
// identical bytes.
//
// A chunk has a five-word header: magic, region number (or FIRST_CHUNK_MARKER or LAST_CHUNK_MARKER), block
// number, data length in bytes, and checksum. The data follows, padded to a multiple of 4 bytes. The
// FIRST_CHUNK_MARKER chunk holds a JSON manifest with the initial limits. The
// LAST_CHUNK_MARKER chunk holds the number of chunks.

import { buildCredentialIndexes, clearCredentialIndexes } from '../credentials/record-writer.ts'
import { CONTROL } from '../records/control.ts'
import { memoryOf } from '../records/record.ts'
import { buildAccessIndex, clearAccessIndex } from '../table/access.ts'
import { ClusterVersionUnsupported } from '../table/cluster-version.ts'
import { CTRL_DENIED_NETWORKS_OFFSET } from '../table/layout.ts'
import type { TableLimits } from '../table/limits.ts'
import { BLOCK_WORDS } from '../table/memory.ts'
import type { Store } from '../table/store.ts'

const MAGIC = 0x534b4350 // "SKCP"
const FIRST_CHUNK_MARKER = 0xf1
const LAST_CHUNK_MARKER = 0xf2
/**
 * Marks a snapshot chunk that holds part of a backup restore that is committed but not yet applied
 * (staging.ts). Such chunks follow LAST_CHUNK_MARKER and are not part of the table.
 */
export const PENDING_RESTORE_CHUNK_MARKER = 0xf3
const CHUNK_HEADER_BYTES = 20
const CONTROL_REGION = 0

class SnapshotDamaged extends Error {
  override name = 'SnapshotDamaged'
}

type Manifest = { readonly limits: TableLimits }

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

/** Returns the parts of the table that are written throughout and are therefore fully resident in memory. */
export function residentMemoryRanges({ memory, regions }: Store): Uint8Array[] {
  return memory.regions.flatMap((region) => {
    const used = bytesOf(region.usedWords)
    // The first half of the index held earlier, smaller indexes, and its memory has been released.
    return region.size.isSparse ? [] : used.subarray(region === regions.torrentIndex ? used.length / 2 : 0)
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
  const { regions } = store.memory
  const usedWordCounts = regions.map((region) => region.size.usedWords())
  for (const region of regions) region.beginSnapshot()
  regions[CONTROL_REGION]!.copyBeforeWrite(0, CONTROL.wordCount)
  const release = (): void => {
    for (const region of regions) region.endSnapshot()
  }
  const manifest: Manifest = { limits: store.buffers.bootstrapLimits }
  const chunkBuffer = new Uint8Array(CHUNK_HEADER_BYTES + 4 * BLOCK_WORDS)
  return {
    bytes: 4 * usedWordCounts.reduce((a, b) => a + b, 0),
    release,
    *chunks() {
      let count = 1
      try {
        yield encodeChunk(FIRST_CHUNK_MARKER, 0, new TextEncoder().encode(JSON.stringify(manifest)))
        for (const [number, usedWords] of usedWordCounts.entries())
          for (let block = 0; block * BLOCK_WORDS < usedWords; block++) {
            const words = regions[number]!.readSnapshotBlock(block).subarray(
              0,
              usedWords - block * BLOCK_WORDS,
            )
            if (isAllZero(words)) continue
            count++
            yield encodeChunk(number, block, bytesOf(words), chunkBuffer)
          }
        yield encodeChunk(LAST_CHUNK_MARKER, count, new Uint8Array(0))
      } finally {
        release()
      }
    },
  }
}

/** Makes a table empty. It writes only the blocks that are not zero, so that no other becomes resident. */
export function clearTable(store: Store): void {
  clearCredentialIndexes(store)
  clearAccessIndex(store)
  Atomics.store(store.controlWords, CONTROL.offsets.shardSeqlock, 0)
  for (const words of store.memory.regions.map((region) => region.usedWords))
    for (let at = 0; at < words.length; at += BLOCK_WORDS) {
      const block = words.subarray(at, at + BLOCK_WORDS)
      if (!isAllZero(block)) block.fill(0)
    }
}

function isAllZero(words: Int32Array): boolean {
  for (let i = 0; i < words.length; i++) if (words[i] !== 0) return false
  return true
}

function bytesOf({ buffer, byteOffset, byteLength }: Int32Array): Uint8Array {
  return new Uint8Array(buffer, byteOffset, byteLength)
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
    this.tableBufferViews = store.memory.regions.map(({ words }) => bytesOf(words))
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
      if (view === undefined || block * 4 * BLOCK_WORDS + data.length > view.length)
        throw new SnapshotDamaged(`snapshot chunk ${buffer}/${block} lies outside its buffer`)
      if (buffer === CONTROL_REGION && block === 0) this.restoreControlBlock(data)
      else view.set(data, block * 4 * BLOCK_WORDS)
    }
    this.chunkCount++
  }

  /**
   * Restores the table's control words. It writes the cluster version last, because readers load the hash key
   * as soon as they see that version (tracker/swarm/table/hashing.ts).
   */
  private restoreControlBlock(data: Uint8Array): void {
    const { controlWords, capacity } = this.store
    const words = new Int32Array(Uint8Array.from(data).buffer)
    const control = CONTROL.at(memoryOf(words), 0)
    const { clusterVersion, shardSeqlock } = control
    capacity.assertReserved(control.grownMiB)
    control.clusterVersion = control.shardSeqlock = 0
    // Front ends load the denied networks once per sequence, so it must not appear before the networks do.
    this.deniedNetworksSequence = words[CTRL_DENIED_NETWORKS_OFFSET]!
    words[CTRL_DENIED_NETWORKS_OFFSET] = -2
    controlWords.set(words)
    Atomics.store(controlWords, CONTROL.offsets.shardSeqlock, shardSeqlock)
    Atomics.store(controlWords, CONTROL.offsets.clusterVersion, clusterVersion)
  }

  private checkManifestAndClearTable(manifest: Manifest): void {
    const localLimits = this.store.buffers.bootstrapLimits
    for (const [name, value] of Object.entries(manifest.limits))
      if (localLimits[name as keyof TableLimits] !== value)
        throw new SnapshotDamaged(
          `the snapshot needs the table limit ${name} = ${value}, but this replica has ${localLimits[name as keyof TableLimits]}`,
        )
    clearTable(this.store)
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
