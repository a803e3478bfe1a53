// Multi-buffer SHA-1 and SHA-256, which hash several inputs (lanes) in parallel.
//
// Each round of a hash depends on the previous one. A CPU with SHA extensions can therefore compute two
// hashes in little more than the time of one. With AVX2, eight hashes take the time of two or three. Node's
// OpenSSL exports functions for both, but Node has no API for them, so they are called through FFI. If they
// are unavailable, inputs are hashed sequentially.

import { createHash, hash } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { LEAF_BYTES, leavesOf, NODE_BYTES } from '../../../wire/bittorrent/merkle.ts'
import { type Native, openNative } from '../fs/native.ts'

/** Maximum number of inputs that are hashed in parallel. */
const MAX_LANES = 8
/** The optimal and the smallest worthwhile number of lanes, by CPU flag. The first supported flag applies. */
const LANE_COUNTS_BY_CPU = [
  { flag: 'sha_ni', widest: 2, min: 2 },
  { flag: 'avx2', widest: 8, min: 3 },
] as const
const BLOCK_BYTES = 64
/** Space for the bytes after the last full block, plus the padding. */
const FINAL_BLOCKS_BYTES = 2 * BLOCK_BYTES
/** Initial hash values (FIPS 180-4, sections 5.3.1 and 5.3.3). */
const INITIAL_STATE = {
  sha1: [0x67452301, 0xefcdab89, 0x98badcfe, 0x10325476, 0xc3d2e1f0],
  sha256: [0x6a09e667, 0xbb67ae85, 0x3c6ef372, 0xa54ff53a, 0x510e527f, 0x9b05688c, 0x1f83d9ab, 0x5be0cd19],
} as const
type Algorithm = keyof typeof INITIAL_STATE

/** The consecutive parts of one input. Every part except the last must be a multiple of 64 bytes. */
export type Parts = readonly Uint8Array[]

/**
 * Bindings for OpenSSL's `sha1_multi_block` and `sha256_multi_block`. Their arguments are the state, the
 * input descriptors, and the number of four-lane groups (1 or 2).
 */
type NativeBindings = {
  readonly width: (typeof LANE_COUNTS_BY_CPU)[number]
  addressOf(bytes: ArrayBufferView): number
  readonly functions: Readonly<Record<Algorithm, ReturnType<Native['func']>>>
}
/** Below this size per input, hashing on another thread costs more than it saves. */
const MIN_ASYNC_BYTES = 128 * 1024
const DESCRIPTOR_WORDS = 4

/**
 * OpenSSL's multi-buffer hash functions, loaded on first use. Null if they are missing or fail the self-test.
 */
let nativeBindings: NativeBindings | null | undefined

/**
 * Returns the best number of inputs to hash in parallel, or 1 if the native functions are missing or fail a
 * self-test.
 */
export function optimalLaneCount(): number {
  if (nativeBindings === undefined) {
    nativeBindings = loadNativeBindings()
    const known = Array.from({ length: MAX_LANES }, (_, i) => [Buffer.alloc(3 * BLOCK_BYTES + 5, i)])
    const passesSelfTest = (name: Algorithm): boolean =>
      hashMultiBuffer(name, known).every(
        (digest, i) => Buffer.compare(digest, hash(name, known[i]![0]!, 'buffer')) === 0,
      )
    if (nativeBindings !== null && !(passesSelfTest('sha1') && passesSelfTest('sha256')))
      nativeBindings = null
  }
  return nativeBindings?.width.widest ?? 1
}

function loadNativeBindings(): NativeBindings | null {
  const { arch, platform, versions } = process
  if (platform !== 'linux' || arch !== 'x64' || !/^3\./.test(versions.openssl)) return null
  try {
    const processor = readFileSync('/proc/cpuinfo', 'utf8')
    const width = LANE_COUNTS_BY_CPU.find(({ flag }) => processor.includes(` ${flag}`))
    const native = openNative()
    if (width === undefined || native === null) return null
    const bind = (name: Algorithm) => native.func(`void ${name}_multi_block(uintptr_t, uintptr_t, int)`)
    return { width, addressOf: native.addressOf, functions: { sha1: bind('sha1'), sha256: bind('sha256') } }
  } catch {
    return null
  }
}

/** Hashes up to eight inputs of equal length with the fastest available method. */
export function hashMany(name: Algorithm, runs: readonly Parts[]): Uint8Array[] {
  if (optimalLaneCount() > 1 && runs.length >= nativeBindings!.width.min) return hashMultiBuffer(name, runs)
  return runs.map((parts) => parts.reduce((digest, part) => digest.update(part), createHash(name)).digest())
}

/**
 * Like `hashMany`, but hashes large inputs on Node's thread pool. `runs` must not be modified until the
 * promise resolves.
 */
export async function hashManyAsync(name: Algorithm, runs: readonly Parts[]): Promise<Uint8Array[]> {
  if (optimalLaneCount() === 1 || runs.length < nativeBindings!.width.min) return hashMany(name, runs)
  const hasher = (idleHashers.pop() ?? new MultiBufferHash()).begin(name, runs)
  for (let bytes = hasher.next(); bytes > 0; bytes = hasher.next())
    if (bytes < MIN_ASYNC_BYTES) hasher.run()
    else await hasher.runAsync()
  return hasher.end()
}

function hashMultiBuffer(name: Algorithm, runs: readonly Parts[]): Uint8Array[] {
  const hasher = (idleHashers.pop() ?? new MultiBufferHash()).begin(name, runs)
  while (hasher.next() > 0) hasher.run()
  return hasher.end()
}

const idleHashers: MultiBufferHash[] = []
/** Allocates a buffer large enough to be stored outside the V8 heap, so that its address is stable. */
const allocateOffHeap = (): ArrayBuffer => new ArrayBuffer(4096)

/**
 * State of one multi-buffer hash. It references all memory that OpenSSL accesses by address, which prevents
 * garbage collection.
 */
class MultiBufferHash {
  /**
   * `SHA1_MB_CTX` or `SHA256_MB_CTX`: the first state word of all eight lanes, then the second, and so on.
   */
  private readonly state = new Uint32Array(allocateOffHeap())
  /** One `HASH_DESC` per lane: the input address and the number of blocks. */
  private readonly descriptors = new Uint32Array(allocateOffHeap())
  /** The final, padded blocks of each lane. */
  private readonly finalBlocks = new Uint8Array(allocateOffHeap())
  private readonly stateAddress = nativeBindings!.addressOf(this.state)
  private readonly descriptorsAddress = nativeBindings!.addressOf(this.descriptors)
  private readonly finalBlocksAddress = nativeBindings!.addressOf(this.finalBlocks)
  private algorithm: Algorithm = 'sha1'
  private readers: LaneReader[] = []
  private lengthBytes = 0
  /** Bytes of each input that are still to be hashed, counting only full 64-byte blocks. */
  private leftBytes = 0

  begin(name: Algorithm, runs: readonly Parts[]): this {
    for (const [i, word] of INITIAL_STATE[name].entries())
      this.state.fill(word, i * MAX_LANES, (i + 1) * MAX_LANES)
    this.descriptors.fill(0, 0, MAX_LANES * DESCRIPTOR_WORDS)
    this.algorithm = name
    this.readers = runs.map((parts) => new LaneReader(parts))
    this.lengthBytes = totalBytesOf(runs[0]!)
    this.leftBytes = this.lengthBytes - (this.lengthBytes % BLOCK_BYTES)
    return this
  }

  /**
   * Prepares the next range that is contiguous in every lane for `run`. Returns its length per lane, or 0
   * when it is time to call `end`.
   */
  next(): number {
    const { readers } = this
    let bytes = this.leftBytes
    if (bytes === 0) return 0
    for (const reader of readers) bytes = Math.min(bytes, reader.next())
    for (let i = 0; i < readers.length; i++)
      this.setDescriptor(i, readers[i]!.take(bytes), bytes / BLOCK_BYTES)
    this.leftBytes -= bytes
    return bytes
  }

  run(): void {
    nativeBindings!.functions[this.algorithm](this.stateAddress, this.descriptorsAddress, this.laneGroups)
  }

  runAsync(): Promise<void> {
    return new Promise((done, failed) =>
      nativeBindings!.functions[this.algorithm].async(
        this.stateAddress,
        this.descriptorsAddress,
        this.laneGroups,
        (error) => (error ? failed(error) : done()),
      ),
    )
  }

  /** Returns the hashes and puts this object back in the pool. The caller must not use it afterwards. */
  end(): Uint8Array[] {
    for (const [i, { parts }] of this.readers.entries()) {
      const end = this.finalBlocks.subarray(i * FINAL_BLOCKS_BYTES, (i + 1) * FINAL_BLOCKS_BYTES)
      this.setDescriptor(
        i,
        this.finalBlocksAddress + i * FINAL_BLOCKS_BYTES,
        writeFinalBlocks(end, parts, this.lengthBytes),
      )
    }
    this.run()
    idleHashers.push(this)
    return this.readers.splice(0).map((_, lane) => this.digestAt(lane))
  }

  private get laneGroups(): number {
    return this.readers.length > MAX_LANES / 2 ? 2 : 1
  }

  private setDescriptor(lane: number, address: number, blocks: number): void {
    this.descriptors[lane * DESCRIPTOR_WORDS] = address
    this.descriptors[lane * DESCRIPTOR_WORDS + 1] = address / 2 ** 32
    this.descriptors[lane * DESCRIPTOR_WORDS + 2] = blocks
  }

  private digestAt(lane: number): Uint8Array {
    const digest = Buffer.alloc(INITIAL_STATE[this.algorithm].length * 4)
    for (let i = 0; i < digest.length / 4; i++) digest.writeUInt32BE(this.state[i * MAX_LANES + lane]!, i * 4)
    return digest
  }
}

/** Returns the same leaf hashes as `leavesOf` (BEP 52), using multi-buffer hashing. */
export function hashLeaves(bytes: Uint8Array): Uint8Array {
  if (optimalLaneCount() === 1) return leavesOf(bytes, hashOne)
  const leaves = new Uint8Array(Math.ceil(bytes.length / LEAF_BYTES) * NODE_BYTES)
  const fullLeaves = Math.floor(bytes.length / LEAF_BYTES)
  for (let leaf = 0; leaf < fullLeaves; ) {
    const runs: Parts[] = []
    for (let i = leaf; i < fullLeaves && runs.length < MAX_LANES; i++)
      runs.push([bytes.subarray(i * LEAF_BYTES, (i + 1) * LEAF_BYTES)])
    for (const digest of hashMany('sha256', runs)) leaves.set(digest, leaf++ * NODE_BYTES)
  }
  const rest = bytes.subarray(fullLeaves * LEAF_BYTES)
  if (rest.length > 0) leaves.set(hashOne('sha256', rest), fullLeaves * NODE_BYTES)
  return leaves
}

const hashOne = (name: Algorithm, bytes: Uint8Array): Uint8Array => hash(name, bytes, 'buffer')

export const totalBytesOf = (parts: Parts): number => parts.reduce((digest, part) => digest + part.length, 0)

/** Iterates over the memory addresses of an input's parts. */
class LaneReader {
  readonly parts: Parts
  private partIndex = -1
  private bytesLeftInPart = 0
  private address = 0

  constructor(parts: Parts) {
    this.parts = parts
  }

  /** Returns the number of contiguous bytes at the current position. */
  next(): number {
    while (this.bytesLeftInPart === 0) {
      const part = this.parts[++this.partIndex]!
      this.bytesLeftInPart = part.length
      this.address = nativeBindings!.addressOf(part)
    }
    return this.bytesLeftInPart
  }

  take(bytes: number): number {
    const address = this.address
    this.address += bytes
    this.bytesLeftInPart -= bytes
    return address
  }
}

/**
 * Writes the bytes after the last full block and the padding (FIPS 180-4, section 5.1.1) to `end`. Returns
 * the number of blocks written, one or two.
 */
function writeFinalBlocks(end: Uint8Array, parts: Parts, lengthBytes: number): number {
  const restBytes = lengthBytes % BLOCK_BYTES
  const last = parts.at(-1) ?? new Uint8Array(0)
  const blocks = restBytes + 9 > BLOCK_BYTES ? 2 : 1
  end.fill(0).set(last.subarray(last.length - restBytes))
  end[restBytes] = 0x80
  const sizeAt = end.byteOffset + blocks * BLOCK_BYTES - 8
  new DataView(end.buffer).setBigUint64(sizeAt, BigInt(lengthBytes) * 8n)
  return blocks
}
