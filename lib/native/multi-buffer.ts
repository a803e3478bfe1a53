// Multi-buffer SHA-1 and SHA-256, which hash several inputs (lanes) in parallel.
//
// Each round of a hash depends on the previous one. A CPU with SHA extensions can therefore compute two
// hashes in little more than the time of one. With AVX2, eight hashes take the time of two or three. Node's
// OpenSSL exports functions for both, but they are private, so they are checked before use
// (docs/development/node-upgrade.md). If they are unavailable, inputs are hashed sequentially.

import { createHash } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { declareFunction, hasNativeCalls } from './koffi.ts'
import { addressOf, allocateWords } from './memory.ts'

/** Maximum number of inputs that are hashed in parallel. */
export const MAX_LANES = 8
/** The optimal and the smallest worthwhile number of lanes, by CPU flag. The first supported flag applies. */
const LANE_COUNTS_BY_CPU = [
  { flag: 'sha_ni', optimalLanes: 2, minLanes: 2 },
  { flag: 'avx2', optimalLanes: 8, minLanes: 3 },
] as const
const SHA_BLOCK_BYTES = 64
/** Buffer space per input for its bytes after the last full 64-byte block, plus the SHA padding. */
const FINAL_BLOCKS_BYTES = 2 * SHA_BLOCK_BYTES
/** Initial hash values (FIPS 180-4, sections 5.3.1 and 5.3.3). */
const INITIAL_HASH_VALUES = {
  sha1: [0x67452301, 0xefcdab89, 0x98badcfe, 0x10325476, 0xc3d2e1f0],
  sha256: [0x6a09e667, 0xbb67ae85, 0x3c6ef372, 0xa54ff53a, 0x510e527f, 0x9b05688c, 0x1f83d9ab, 0x5be0cd19],
} as const
type Algorithm = keyof typeof INITIAL_HASH_VALUES

/** The consecutive parts of one input. Every part except the last must be a multiple of 64 bytes. */
export type HashInputChunks = readonly Uint8Array[]

/** The arguments are the state, the input descriptors, and the number of four-lane groups (1 or 2). */
const MULTI_BLOCK_FUNCTIONS = {
  sha1: declareFunction('void sha1_multi_block(uintptr_t state, uintptr_t inputs, int groups)'),
  sha256: declareFunction('void sha256_multi_block(uintptr_t state, uintptr_t inputs, int groups)'),
}
/** Below this size per input, hashing on another thread costs more than it saves. */
const MIN_BYTES_FOR_THREAD_POOL = 128 * 1024
const WORDS_PER_LANE_DESCRIPTOR = 4
/** The space for each of OpenSSL's structures. It is ample, in case a later version's are larger. */
const STRUCTURE_WORDS = 1024

const SEQUENTIAL = { optimalLanes: 1, minLanes: Number.POSITIVE_INFINITY }

/** The lane counts of this CPU, which are determined at the first use. */
let laneCounts: typeof SEQUENTIAL | undefined

/**
 * Returns the best number of inputs to hash in parallel, or 1 if the native functions are missing or fail a
 * self-check.
 */
export function optimalLaneCount(): number {
  return (laneCounts ??= findLaneCounts()).optimalLanes
}

function findLaneCounts(): typeof SEQUENTIAL {
  if (process.arch !== 'x64' || !/^3\./.test(process.versions.openssl) || !hasNativeCalls()) return SEQUENTIAL
  const known = Array.from({ length: MAX_LANES }, (_, i) => [Buffer.alloc(3 * SHA_BLOCK_BYTES + 5, i)])
  const passesSelfCheck = (name: Algorithm): boolean =>
    Buffer.concat(hashMultiBuffer(name, known)).equals(Buffer.concat(hashSequentially(name, known)))
  try {
    const processor = readFileSync('/proc/cpuinfo', 'utf8')
    const counts = LANE_COUNTS_BY_CPU.find(({ flag }) => processor.includes(` ${flag}`))
    return counts && passesSelfCheck('sha1') && passesSelfCheck('sha256') ? counts : SEQUENTIAL
  } catch {
    return SEQUENTIAL
  }
}

function isWorthBatching(inputs: readonly HashInputChunks[]): boolean {
  return optimalLaneCount() > 1 && inputs.length >= laneCounts!.minLanes
}

/** Hashes up to eight inputs of equal length with the fastest available method. */
export function hashMany(name: Algorithm, inputs: readonly HashInputChunks[]): Uint8Array[] {
  return isWorthBatching(inputs) ? hashMultiBuffer(name, inputs) : hashSequentially(name, inputs)
}

function hashSequentially(name: Algorithm, inputs: readonly HashInputChunks[]): Uint8Array[] {
  return inputs.map((parts) => parts.reduce((digest, part) => digest.update(part), createHash(name)).digest())
}

/**
 * Like `hashMany`, but hashes large inputs on Node's thread pool. `inputs` must not be modified until the
 * promise resolves.
 */
export async function hashManyAsync(
  name: Algorithm,
  inputs: readonly HashInputChunks[],
): Promise<Uint8Array[]> {
  if (!isWorthBatching(inputs)) return hashSequentially(name, inputs)
  const hasher = (idleHashers.pop() ?? new MultiBufferHash()).begin(name, inputs)
  for (let bytes = hasher.prepareContiguousBytes(); bytes > 0; bytes = hasher.prepareContiguousBytes())
    if (bytes < MIN_BYTES_FOR_THREAD_POOL) hasher.hashPreparedRange()
    else await hasher.hashPreparedRange(true)
  return hasher.finishAndGetDigests()
}

function hashMultiBuffer(name: Algorithm, inputs: readonly HashInputChunks[]): Uint8Array[] {
  const hasher = (idleHashers.pop() ?? new MultiBufferHash()).begin(name, inputs)
  while (hasher.prepareContiguousBytes() > 0) hasher.hashPreparedRange()
  return hasher.finishAndGetDigests()
}

const idleHashers: MultiBufferHash[] = []

/**
 * State of one multi-buffer hash. It references all memory that OpenSSL accesses by address, which prevents
 * garbage collection.
 */
class MultiBufferHash {
  /**
   * `SHA1_MB_CTX` or `SHA256_MB_CTX`: the first state word of all eight lanes, then the second, and so on.
   */
  private readonly laneHashStates = allocateWords(STRUCTURE_WORDS)
  /** One `HASH_DESC` per lane: the input address and the number of blocks. */
  private readonly laneInputDescriptors = allocateWords(STRUCTURE_WORDS)
  /** The final, padded blocks of each lane. */
  private readonly finalBlocks = new Uint8Array(MAX_LANES * FINAL_BLOCKS_BYTES)
  private readonly stateAddress = addressOf(this.laneHashStates)
  private readonly descriptorsAddress = addressOf(this.laneInputDescriptors)
  private readonly finalBlocksAddress = addressOf(this.finalBlocks)
  private algorithm: Algorithm = 'sha1'
  private laneReaders: LaneReader[] = []
  private bytesPerInput = 0
  /** Bytes of each input that are still to be hashed, counting only full 64-byte blocks. */
  private unhashedBytesPerLane = 0

  begin(name: Algorithm, inputs: readonly HashInputChunks[]): this {
    for (const [i, word] of INITIAL_HASH_VALUES[name].entries())
      this.laneHashStates.fill(word, i * MAX_LANES, (i + 1) * MAX_LANES)
    this.laneInputDescriptors.fill(0, 0, MAX_LANES * WORDS_PER_LANE_DESCRIPTOR)
    this.algorithm = name
    this.laneReaders = inputs.map((parts) => new LaneReader(parts))
    this.bytesPerInput = totalBytesOf(inputs[0]!)
    this.unhashedBytesPerLane = this.bytesPerInput - (this.bytesPerInput % SHA_BLOCK_BYTES)
    return this
  }

  /**
   * Points each lane at the next contiguous range of its input. Returns the bytes per lane, or 0 once all
   * full blocks are hashed.
   */
  prepareContiguousBytes(): number {
    const { laneReaders } = this
    let bytes = this.unhashedBytesPerLane
    if (bytes === 0) return 0
    for (const reader of laneReaders) bytes = Math.min(bytes, reader.prepareContiguousBytes())
    for (const [i, reader] of laneReaders.entries())
      this.setDescriptor(i, reader.advanceAndGetStartAddress(bytes), bytes / SHA_BLOCK_BYTES)
    this.unhashedBytesPerLane -= bytes
    return bytes
  }

  hashPreparedRange(inThreadPool = false): unknown {
    const native = MULTI_BLOCK_FUNCTIONS[this.algorithm]
    const fourLaneGroupCount = this.laneReaders.length > MAX_LANES / 2 ? 2 : 1
    return (inThreadPool ? native.inThreadPool : native)(
      this.stateAddress,
      this.descriptorsAddress,
      fourLaneGroupCount,
    )
  }

  /** Returns the hashes and puts this object back in the pool. The caller must not use it afterwards. */
  finishAndGetDigests(): Uint8Array[] {
    for (const [i, { parts }] of this.laneReaders.entries()) {
      const end = this.finalBlocks.subarray(i * FINAL_BLOCKS_BYTES, (i + 1) * FINAL_BLOCKS_BYTES)
      this.setDescriptor(
        i,
        this.finalBlocksAddress + i * FINAL_BLOCKS_BYTES,
        writeFinalBlocks(end, parts, this.bytesPerInput),
      )
    }
    this.hashPreparedRange()
    idleHashers.push(this)
    return this.laneReaders.splice(0).map((_, lane) => this.digestOfLane(lane))
  }

  private setDescriptor(lane: number, address: number, blocks: number): void {
    this.laneInputDescriptors.set([address, address / 2 ** 32, blocks], lane * WORDS_PER_LANE_DESCRIPTOR)
  }

  private digestOfLane(lane: number): Uint8Array {
    const digest = Buffer.alloc(INITIAL_HASH_VALUES[this.algorithm].length * 4)
    for (let i = 0; i < digest.length / 4; i++)
      digest.writeInt32BE(this.laneHashStates[i * MAX_LANES + lane]!, i * 4)
    return digest
  }
}

export function totalBytesOf(parts: HashInputChunks): number {
  return parts.reduce((sum, part) => sum + part.length, 0)
}

/** Iterates over the memory addresses of an input's parts. */
class LaneReader {
  readonly parts: HashInputChunks
  private partIndex = -1
  private bytesLeftInPart = 0
  private currentMemoryAddress = 0

  constructor(parts: HashInputChunks) {
    this.parts = parts
  }

  /** Returns the number of contiguous bytes at the current position. */
  prepareContiguousBytes(): number {
    while (this.bytesLeftInPart === 0) {
      const part = this.parts[++this.partIndex]!
      this.bytesLeftInPart = part.length
      this.currentMemoryAddress = addressOf(part)
    }
    return this.bytesLeftInPart
  }

  advanceAndGetStartAddress(bytes: number): number {
    const address = this.currentMemoryAddress
    this.currentMemoryAddress += bytes
    this.bytesLeftInPart -= bytes
    return address
  }
}

/**
 * Writes the bytes after the last full block and the padding (FIPS 180-4, section 5.1.1) to `end`. Returns
 * the number of blocks written, one or two.
 */
function writeFinalBlocks(end: Uint8Array, parts: HashInputChunks, lengthBytes: number): number {
  const restBytes = lengthBytes % SHA_BLOCK_BYTES
  const last = parts.at(-1) ?? new Uint8Array(0)
  const blocks = restBytes + 9 > SHA_BLOCK_BYTES ? 2 : 1
  end.fill(0).set(last.subarray(last.length - restBytes))
  end[restBytes] = 0x80
  const sizeAt = end.byteOffset + blocks * SHA_BLOCK_BYTES - 8
  new DataView(end.buffer).setBigUint64(sizeAt, BigInt(lengthBytes) * 8n)
  return blocks
}
