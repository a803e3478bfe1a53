// Converts the table to and from checksummed snapshot chunks. The used part of each region is written in
// order, 64 KiB per chunk, and all-zero chunks are omitted. Members at the same applied index produce
// identical bytes.
//
// A chunk has a header, and then its data, padded to a multiple of 4 bytes. The first chunk holds a JSON
// manifest with the initial limits. The last one has the number of chunks in place of a block.

import { buildCredentialIndexes, clearCredentialIndexes } from '../credentials/record-writer.ts'
import { CONTROL } from '../records/control.ts'
import { int32 } from '../records/fields.ts'
import { defineRecord, toBytes, toWords } from '../records/record.ts'
import { buildAccessIndex, clearAccessIndex } from '../table/access.ts'
import { ClusterVersionUnsupported } from '../table/cluster-version.ts'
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
const CHUNK_HEADER = defineRecord({
  magic: int32,
  /** The number of the region, or one of the markers. */
  region: int32,
  block: int32,
  dataBytes: int32,
  checksum: int32,
})
const CHUNK_HEADER_BYTES = 4 * CHUNK_HEADER.wordCount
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
  region: number,
  block: number,
  data: Uint8Array,
  into = new Uint8Array(CHUNK_HEADER_BYTES + Math.ceil(data.length / 4) * 4),
): Uint8Array {
  const out = into.subarray(0, CHUNK_HEADER_BYTES + Math.ceil(data.length / 4) * 4)
  out.fill(0, CHUNK_HEADER_BYTES + data.length)
  const header = {
    magic: MAGIC,
    region,
    block,
    dataBytes: data.length,
    checksum: checksumOfChunk(region, block, data),
  }
  Object.assign(CHUNK_HEADER.over(new Int32Array(into.buffer, 0, CHUNK_HEADER.wordCount)), header)
  out.set(data, CHUNK_HEADER_BYTES)
  return out
}

function checksumOfChunk(region: number, block: number, data: Uint8Array): number {
  return checksum(data) ^ Math.imul(region + 1, 0x27d4eb2f) ^ Math.imul(block + 1, 0x165667b1)
}

/** Returns the parts of the table that are written throughout and are therefore fully resident in memory. */
export function residentMemoryRanges({ memory, torrentIndexRegion }: Store): Uint8Array[] {
  return memory.regions.flatMap((region) => {
    const used = toBytes(region.usedWords)
    // The first half of the index held earlier, smaller indexes, and its memory has been released.
    return region.size.isSparse ? [] : used.subarray(region === torrentIndexRegion ? used.length / 2 : 0)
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
            yield encodeChunk(number, block, toBytes(words), chunkBuffer)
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

/** Verifies and decodes a chunk. Throws SnapshotDamaged. */
export function verifyAndDecodeChunk(bytes: Uint8Array): { region: number; block: number; data: Uint8Array } {
  if (bytes.length < CHUNK_HEADER_BYTES)
    throw new SnapshotDamaged(`snapshot chunk of ${bytes.length} bytes is too short`)
  const { magic, region, block, dataBytes, checksum: expected } = headerOf(bytes)
  if (magic !== MAGIC) throw new SnapshotDamaged('not a snapshot chunk')
  if (dataBytes > bytes.length - CHUNK_HEADER_BYTES)
    throw new SnapshotDamaged(`snapshot chunk ${region}/${block} is truncated`)
  const data = bytes.subarray(CHUNK_HEADER_BYTES, CHUNK_HEADER_BYTES + dataBytes)
  if (checksumOfChunk(region, block, data) !== expected)
    throw new SnapshotDamaged(`snapshot chunk ${region}/${block} has an invalid checksum`)
  return { region, block, data }
}

function headerOf(chunk: Uint8Array) {
  return CHUNK_HEADER.over(toWords(chunk.subarray(0, CHUNK_HEADER_BYTES)))
}

/** True if a snapshot chunk holds part of a pending backup restore (staging.ts) instead of table data. */
export function isPendingRestoreChunk(chunk: Uint8Array): boolean {
  return headerOf(chunk).region === PENDING_RESTORE_CHUNK_MARKER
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
    this.tableBufferViews = store.memory.regions.map(({ words }) => toBytes(words))
  }

  addChunk(bytes: Uint8Array): void {
    const { region, block, data } = verifyAndDecodeChunk(bytes)
    if (this.manifest === null) {
      if (region !== FIRST_CHUNK_MARKER)
        throw new SnapshotDamaged('the first chunk of the snapshot is not its manifest')
      this.checkManifestAndClearTable(JSON.parse(new TextDecoder().decode(data)) as Manifest)
    } else if (region === LAST_CHUNK_MARKER) {
      if (block !== this.chunkCount)
        throw new SnapshotDamaged(`snapshot has ${this.chunkCount} chunks instead of ${block}`)
      this.hasSeenLastChunk = true
      return
    } else {
      const view = this.tableBufferViews[region]
      if (view === undefined || block * 4 * BLOCK_WORDS + data.length > view.length)
        throw new SnapshotDamaged(`snapshot chunk ${region}/${block} lies outside its buffer`)
      if (region === CONTROL_REGION && block === 0) this.restoreControlBlock(data)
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
    const words = toWords(data)
    const control = CONTROL.over(words)
    const { clusterVersion, shardSeqlock } = control
    capacity.assertReserved(control.grownMiB)
    control.clusterVersion = control.shardSeqlock = 0
    // Front ends load the denied networks once per sequence, so it must not appear before the networks do.
    this.deniedNetworksSequence = control.networksSeqlock
    control.networksSeqlock = -2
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
    Atomics.store(this.store.controlWords, CONTROL.offsets.networksSeqlock, this.deniedNetworksSequence)
    this.store.hashing.reloadHashKey()
    buildCredentialIndexes(this.store)
    buildAccessIndex(this.store)
  }
}
