// Several sums at once: each round of SHA-1 and SHA-256 waits for the one before, so that a processor with
// instructions for them does two sums in little more than the time of one; one without does eight in its
// vector registers in the time of two or three. Node's OpenSSL can do both, and exports the functions, but no
// module of Node offers them. Refuses: to be needed; elsewhere sums are made one after the other.

import { createHash, hash } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { LEAF_BYTES, leavesOf, NODE_BYTES } from '../../../wire/merkle.ts'
import { openNative } from '../native.ts'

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

/** `sha1_multi_block` and `sha256_multi_block` of OpenSSL: lists of blocks, and the words of their sums. */
type Lanes = {
  readonly width: (typeof WIDTHS)[number]
  /** `SHA1_MB_CTX`, `SHA256_MB_CTX`: the first words of all eight sums, then the second ones. */
  readonly words: Uint32Array
  /** `HASH_DESC` of each lane: address and number of blocks. */
  readonly lists: Uint32Array
  /** Where the ends of all are laid out. */
  readonly ends: Uint8Array
  readonly endsAt: number
  addressOf(bytes: Uint8Array): number
  /** `fours`: of lanes, 1 or 2. */
  readonly run: Readonly<Record<Name, (fours: number) => void>>
}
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
    const { addressOf } = native
    // Whatever OpenSSL reads or writes by its address has a place of its own that this object keeps: what is
    // made for one call may be collected before it, since nobody but the address knows of it.
    const room = (): ArrayBuffer => new ArrayBuffer(4096)
    const [words, lists, ends] = [new Uint32Array(room()), new Uint32Array(room()), new Uint8Array(room())]
    const [wordsAt, listsAt] = [addressOf(words), addressOf(lists)]
    const run = (name: Name): ((fours: number) => void) => {
      const call = native.func(`void ${name}_multi_block(uintptr_t, uintptr_t, int)`)
      return (fours) => void call(wordsAt, listsAt, fours)
    }
    const both = { sha1: run('sha1'), sha256: run('sha256') }
    return { width, words, lists, ends, endsAt: addressOf(ends), addressOf, run: both }
  } catch {
    return null
  }
}

/** Of up to eight runs of as many bytes each, in the cheapest way. */
export function sumsOf(name: Name, runs: readonly Parts[]): Uint8Array[] {
  if (lanesCount() > 1 && runs.length >= lanes!.width.least) return sumsAtOnce(name, runs)
  return runs.map((parts) => parts.reduce((sum, part) => sum.update(part), createHash(name)).digest())
}

function sumsAtOnce(name: Name, runs: readonly Parts[]): Uint8Array[] {
  const { words, lists, ends, endsAt } = lanes!
  const run = (): void => lanes!.run[name](runs.length > LANES_MOST / 2 ? 2 : 1)
  for (const [i, word] of FIRST[name].entries()) words.fill(word, i * LANES_MOST, (i + 1) * LANES_MOST)
  lists.fill(0)
  const lengthBytes = lengthOf(runs[0]!)
  const whole = lengthBytes - (lengthBytes % BLOCK_BYTES)
  const readers = runs.map((parts) => new Reader(parts))
  for (let done = 0; done < whole; ) {
    let bytes = whole - done
    for (const reader of readers) bytes = Math.min(bytes, reader.next())
    for (let i = 0; i < readers.length; i++) setList(i, readers[i]!.take(bytes), bytes / BLOCK_BYTES)
    run()
    done += bytes
  }
  for (const [i, parts] of runs.entries()) {
    const end = ends.subarray(i * END_BYTES, (i + 1) * END_BYTES)
    setList(i, endsAt + i * END_BYTES, layEnd(end, parts, lengthBytes))
  }
  run()
  return runs.map((_, lane) => sumAt(lane, FIRST[name].length))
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
  private readonly parts: Parts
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

function setList(lane: number, address: number, blocks: number): void {
  const { lists } = lanes!
  lists[lane * LIST_WORDS] = address
  lists[lane * LIST_WORDS + 1] = address / 2 ** 32
  lists[lane * LIST_WORDS + 2] = blocks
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

function sumAt(lane: number, wordsCount: number): Uint8Array {
  const sum = Buffer.alloc(wordsCount * 4)
  for (let i = 0; i < wordsCount; i++) sum.writeUInt32BE(lanes!.words[i * LANES_MOST + lane]!, i * 4)
  return sum
}
