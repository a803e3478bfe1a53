// Several sums at once: each round of SHA-1 and SHA-256 waits for the one before, so that a processor with
// instructions for them does two sums in little more than the time of one; one without does eight in its
// vector registers in the time of two or three. Node's OpenSSL can do both, and exports the functions, but no
// module of Node offers them. Refuses: to be needed; elsewhere sums are made one after the other.

import { createHash, hash } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { LEAF_BYTES, leavesOf, NODE_BYTES } from '../../../wire/merkle.ts'
import { type Native, openNative } from '../native.ts'

/** Sums that grow at once. */
const LANES_MOST = 8
/** By the first flag that the processor has: how many sums are best made at once, and how few pay. */
const WIDTHS = [
  { flag: 'sha_ni', best: 2, least: 2 },
  { flag: 'avx2', best: 8, least: 3 },
] as const
const BLOCK_BYTES = 64
/** What is behind the last whole block, and the padding. */
const END_BYTES = 2 * BLOCK_BYTES
/** FIPS 180-4, 5.3.1 and 5.3.3. */
const FIRST = {
  sha1: [0x67452301, 0xefcdab89, 0x98badcfe, 0x10325476, 0xc3d2e1f0],
  sha256: [0x6a09e667, 0xbb67ae85, 0x3c6ef372, 0xa54ff53a, 0x510e527f, 0x9b05688c, 0x1f83d9ab, 0x5be0cd19],
} as const
type Name = keyof typeof FIRST

/** What is hashed, in order; each part but the last one holds whole blocks of 64 bytes. */
export type Parts = readonly Uint8Array[]

/** `sha1_multi_block` and `sha256_multi_block` of OpenSSL: (words, lists, fours of lanes: 1 or 2). */
type Lanes = {
  readonly width: (typeof WIDTHS)[number]
  addressOf(bytes: ArrayBufferView): number
  readonly calls: Readonly<Record<Name, ReturnType<Native['func']>>>
}
/** Less is not worth the way to another thread and back. */
const ASIDE_LEAST_BYTES = 128 * 1024
const LIST_WORDS = 4

let lanes: Lanes | null | undefined

/** Sums that are best made at once; 1 where the functions are missing, or do something else by now. */
export function lanesCount(): number {
  if (lanes === undefined) {
    lanes = openLanes()
    const known = Array.from({ length: LANES_MOST }, (_, i) => [Buffer.alloc(3 * BLOCK_BYTES + 5, i)])
    const right = (name: Name): boolean =>
      sumsAtOnce(name, known).every(
        (sum, i) => Buffer.compare(sum, hash(name, known[i]![0]!, 'buffer')) === 0,
      )
    if (lanes !== null && !(right('sha1') && right('sha256'))) lanes = null
  }
  return lanes?.width.best ?? 1
}

function openLanes(): Lanes | null {
  const { arch, platform, versions } = process
  if (platform !== 'linux' || arch !== 'x64' || !/^3\./.test(versions.openssl)) return null
  try {
    const processor = readFileSync('/proc/cpuinfo', 'utf8')
    const width = WIDTHS.find(({ flag }) => processor.includes(` ${flag}`))
    const native = openNative()
    if (width === undefined || native === null) return null
    const call = (name: Name) => native.func(`void ${name}_multi_block(uintptr_t, uintptr_t, int)`)
    return { width, addressOf: native.addressOf, calls: { sha1: call('sha1'), sha256: call('sha256') } }
  } catch {
    return null
  }
}

/** Of up to eight runs of as many bytes each, in the cheapest way. */
export function sumsOf(name: Name, runs: readonly Parts[]): Uint8Array[] {
  if (lanesCount() > 1 && runs.length >= lanes!.width.least) return sumsAtOnce(name, runs)
  return runs.map((parts) => parts.reduce((sum, part) => sum.update(part), createHash(name)).digest())
}

/** The same on a thread of Node's pool, as far as that pays. `runs` stay as they are until the answer. */
export async function sumsAside(name: Name, runs: readonly Parts[]): Promise<Uint8Array[]> {
  if (lanesCount() === 1 || runs.length < lanes!.width.least) return sumsOf(name, runs)
  const summing = (idle.pop() ?? new Summing()).begin(name, runs)
  for (let bytes = summing.next(); bytes > 0; bytes = summing.next())
    if (bytes < ASIDE_LEAST_BYTES) summing.run()
    else await summing.runAside()
  return summing.end()
}

function sumsAtOnce(name: Name, runs: readonly Parts[]): Uint8Array[] {
  const summing = (idle.pop() ?? new Summing()).begin(name, runs)
  while (summing.next() > 0) summing.run()
  return summing.end()
}

const idle: Summing[] = []
/** Large enough to lie outside the heap, where nothing moves. */
const room = (): ArrayBuffer => new ArrayBuffer(4096)

/** Sums that grow. It keeps all that OpenSSL reads or writes by its address from being collected. */
class Summing {
  /** `SHA1_MB_CTX`, `SHA256_MB_CTX`: the first words of all eight sums, then the second ones. */
  private readonly words = new Uint32Array(room())
  /** `HASH_DESC` of each lane: address and number of blocks. */
  private readonly lists = new Uint32Array(room())
  /** Where the ends of all are laid out. */
  private readonly ends = new Uint8Array(room())
  private readonly wordsAt = lanes!.addressOf(this.words)
  private readonly listsAt = lanes!.addressOf(this.lists)
  private readonly endsAt = lanes!.addressOf(this.ends)
  private name: Name = 'sha1'
  private readers: Reader[] = []
  private lengthBytes = 0
  /** Of whole blocks. */
  private leftBytes = 0

  begin(name: Name, runs: readonly Parts[]): this {
    for (const [i, word] of FIRST[name].entries()) this.words.fill(word, i * LANES_MOST, (i + 1) * LANES_MOST)
    this.lists.fill(0, 0, LANES_MOST * LIST_WORDS)
    this.name = name
    this.readers = runs.map((parts) => new Reader(parts))
    this.lengthBytes = lengthOf(runs[0]!)
    this.leftBytes = this.lengthBytes - (this.lengthBytes % BLOCK_BYTES)
    return this
  }

  /** Lists what lies in one place in every lane, for `run`. Returns its bytes a lane; 0: `end` is due. */
  next(): number {
    const { readers } = this
    let bytes = this.leftBytes
    if (bytes === 0) return 0
    for (const reader of readers) bytes = Math.min(bytes, reader.next())
    for (let i = 0; i < readers.length; i++) this.list(i, readers[i]!.take(bytes), bytes / BLOCK_BYTES)
    this.leftBytes -= bytes
    return bytes
  }

  run(): void {
    lanes!.calls[this.name](this.wordsAt, this.listsAt, this.fours)
  }

  runAside(): Promise<void> {
    return new Promise((done, failed) =>
      lanes!.calls[this.name].async(this.wordsAt, this.listsAt, this.fours, (error) =>
        error ? failed(error) : done(),
      ),
    )
  }

  /** The sums; it is somebody else's then. */
  end(): Uint8Array[] {
    for (const [i, { parts }] of this.readers.entries()) {
      const end = this.ends.subarray(i * END_BYTES, (i + 1) * END_BYTES)
      this.list(i, this.endsAt + i * END_BYTES, layEnd(end, parts, this.lengthBytes))
    }
    this.run()
    idle.push(this)
    return this.readers.splice(0).map((_, lane) => this.sumAt(lane))
  }

  private get fours(): number {
    return this.readers.length > LANES_MOST / 2 ? 2 : 1
  }

  private list(lane: number, address: number, blocks: number): void {
    this.lists[lane * LIST_WORDS] = address
    this.lists[lane * LIST_WORDS + 1] = address / 2 ** 32
    this.lists[lane * LIST_WORDS + 2] = blocks
  }

  private sumAt(lane: number): Uint8Array {
    const sum = Buffer.alloc(FIRST[this.name].length * 4)
    for (let i = 0; i < sum.length / 4; i++) sum.writeUInt32BE(this.words[i * LANES_MOST + lane]!, i * 4)
    return sum
  }
}

/** As `leavesOf` (BEP 52) has them. */
export function leavesAtOnce(bytes: Uint8Array): Uint8Array {
  if (lanesCount() === 1) return leavesOf(bytes, sumOf)
  const leaves = new Uint8Array(Math.ceil(bytes.length / LEAF_BYTES) * NODE_BYTES)
  const whole = Math.floor(bytes.length / LEAF_BYTES)
  for (let leaf = 0; leaf < whole; ) {
    const runs: Parts[] = []
    for (let i = leaf; i < whole && runs.length < LANES_MOST; i++)
      runs.push([bytes.subarray(i * LEAF_BYTES, (i + 1) * LEAF_BYTES)])
    for (const sum of sumsOf('sha256', runs)) leaves.set(sum, leaf++ * NODE_BYTES)
  }
  const rest = bytes.subarray(whole * LEAF_BYTES)
  if (rest.length > 0) leaves.set(sumOf('sha256', rest), whole * NODE_BYTES)
  return leaves
}

const sumOf = (name: Name, bytes: Uint8Array): Uint8Array => hash(name, bytes, 'buffer')

export const lengthOf = (parts: Parts): number => parts.reduce((sum, part) => sum + part.length, 0)

/** Where parts lie, one after the other. */
class Reader {
  readonly parts: Parts
  private part = -1
  private left = 0
  private address = 0

  constructor(parts: Parts) {
    this.parts = parts
  }

  /** Bytes in one place from here on. */
  next(): number {
    while (this.left === 0) {
      const part = this.parts[++this.part]!
      this.left = part.length
      this.address = lanes!.addressOf(part)
    }
    return this.left
  }

  take(bytes: number): number {
    const address = this.address
    this.address += bytes
    this.left -= bytes
    return address
  }
}

/**
 * What is behind the last whole block, and the padding (FIPS 180-4, 5.1.1). Returns its blocks: one or two.
 */
function layEnd(end: Uint8Array, parts: Parts, lengthBytes: number): number {
  const restBytes = lengthBytes % BLOCK_BYTES
  const last = parts.at(-1) ?? new Uint8Array(0)
  const blocks = restBytes + 9 > BLOCK_BYTES ? 2 : 1
  end.fill(0).set(last.subarray(last.length - restBytes))
  end[restBytes] = 0x80
  const sizeAt = end.byteOffset + blocks * BLOCK_BYTES - 8
  new DataView(end.buffer).setBigUint64(sizeAt, BigInt(lengthBytes) * 8n)
  return blocks
}
