// What a hashing thread is asked for and answers: a run of bytes out of open files, cut into pieces. Refuses:
// paths; who asks has opened the files, with its own care.

import { createHash, type Hash, hash as sumOf } from 'node:crypto'
import { readSync } from 'node:fs'
import { merkleRoot, NODE_BYTES, widthOf } from '../../../wire/merkle.ts'
import { lanesCount, leavesAtOnce, sumsOf } from './lanes.ts'

export type HashJob = {
  /** The parts of the run, in order. */
  readonly parts: readonly Part[]
  /** The last piece may be shorter. */
  readonly pieceLengthBytes: number
  /** What is wanted of each piece; trees need pieces that hold one file each, and zeros only behind it. */
  readonly sums: Sums
}

export type Part = {
  /** A file descriptor, bytes that were already read, or null for zeros. */
  readonly file: number | Uint8Array | null
  readonly offsetBytes: number
  readonly lengthBytes: number
}

/** By SHA-1 (BEP 3), by the root over its own blocks alone (BEP 52), or both, SHA-1 first. */
export type Sums = 'sha1' | 'tree' | 'both'

/** Of one piece. */
export const SUM_BYTES: Readonly<Record<Sums, number>> = { sha1: 20, tree: 32, both: 52 }

/** One sum after the other; 0s where a file could not be read or ended too soon. */
export type Hashes = Uint8Array

/** In one read; whole blocks. */
const READ_BYTES = 1024 * 1024
/** Of pieces that are read whole and hashed at once. */
const TOGETHER_MOST_BYTES = 8 * 1024 * 1024

const buffer = Buffer.allocUnsafeSlow(READ_BYTES)
const zeros = Buffer.alloc(READ_BYTES)
/** Its pages cost nothing until they are needed. */
const together = Buffer.allocUnsafeSlow(TOGETHER_MOST_BYTES)
/**
 * The piece of nothing but zeros that was hashed last: of a file that has holes yet, most pieces are that.
 */
let empty = { lengthBytes: -1, hash: zeros }

export function hashRun({ parts, pieceLengthBytes, sums }: HashJob): Hashes {
  const lengthBytes = parts.reduce((sum, part) => sum + part.lengthBytes, 0)
  const sumBytes = SUM_BYTES[sums]
  const hashes = new Uint8Array(Math.ceil(lengthBytes / pieceLengthBytes) * sumBytes)
  const reader = new Reader(parts)
  const most = sums === 'tree' ? 1 : Math.min(lanesCount(), TOGETHER_MOST_BYTES / pieceLengthBytes)
  const into = (piece: number): Uint8Array => hashes.subarray(piece * sumBytes, (piece + 1) * sumBytes)
  for (let piece = 0; piece * pieceLengthBytes < lengthBytes; ) {
    const leftBytes = lengthBytes - piece * pieceLengthBytes
    const count = Math.floor(Math.min(most, leftBytes / pieceLengthBytes))
    if (count > 1) {
      const places = Array.from({ length: count }, () => into(piece++))
      hashTogether(reader, pieceLengthBytes, sums, places)
    } else hashPiece(reader, Math.min(pieceLengthBytes, leftBytes), sums, into(piece++))
  }
  return hashes
}

/** The next pieces, as `hashPiece` does one. */
function hashTogether(reader: Reader, lengthBytes: number, sums: Sums, into: readonly Uint8Array[]): void {
  const found: { readonly bytes: Buffer; readonly into: Uint8Array }[] = []
  for (const i of into.keys()) {
    const bytes = together.subarray(i * lengthBytes, (i + 1) * lengthBytes)
    if (!reader.fill(bytes)) continue
    if (sums === 'both') setRoot(leavesAtOnce(bytes.subarray(0, reader.filledBytes)), into[i]!)
    if (isEmpty(bytes)) into[i]!.set(hashOfZeros(lengthBytes))
    else found.push({ bytes, into: into[i]! })
  }
  const each = sumsOf(
    'sha1',
    found.map(({ bytes }) => [bytes]),
  )
  for (const [i, sum] of each.entries()) found[i]!.into.set(sum)
}

/** Nothing but zeros; most bytes that are something say so at once. */
function isEmpty(bytes: Buffer): boolean {
  for (let at = 0; at < bytes.length; at += READ_BYTES) {
    const part = bytes.subarray(at, at + READ_BYTES)
    if (!part.equals(zeros.subarray(0, part.length))) return false
  }
  return true
}

function setRoot(leaves: Uint8Array, into: Uint8Array): void {
  into.set(merkleRoot(leaves, widthOf(leaves.length / NODE_BYTES), sha), into.length - NODE_BYTES)
}

/**
 * Where not all of it can be read, `into` stays as it is; the reader stands behind the piece all the same.
 */
function hashPiece(reader: Reader, lengthBytes: number, sums: Sums, into: Uint8Array): void {
  let hash: Hash | null = null
  let whole = true
  const leaves: Uint8Array[] = []
  for (let done = 0; done < lengthBytes; done += READ_BYTES) {
    const bytes = buffer.subarray(0, Math.min(READ_BYTES, lengthBytes - done))
    whole = reader.fill(bytes) && whole
    if (sums !== 'sha1') leaves.push(leavesAtOnce(bytes.subarray(0, reader.filledBytes)))
    if (sums === 'tree' || (hash === null && isEmpty(bytes))) continue
    hash ??= zerosHashed(done)
    hash.update(bytes)
  }
  if (!whole) return
  if (sums !== 'tree') into.set(hash?.digest() ?? hashOfZeros(lengthBytes))
  if (sums === 'sha1') return
  setRoot(Buffer.concat(leaves), into)
}

const sha = (name: 'sha1' | 'sha256', bytes: Uint8Array): Uint8Array => sumOf(name, bytes, 'buffer')

function hashOfZeros(lengthBytes: number): Buffer {
  if (empty.lengthBytes !== lengthBytes) empty = { lengthBytes, hash: zerosHashed(lengthBytes).digest() }
  return empty.hash
}

function zerosHashed(lengthBytes: number): Hash {
  const hash = createHash('sha1')
  for (let done = 0; done < lengthBytes; done += READ_BYTES)
    hash.update(zeros.subarray(0, lengthBytes - done))
  return hash
}

/** The parts of a run one after the other. */
class Reader {
  private readonly parts: readonly Part[]
  private part = 0
  /** Of that part. */
  private read = 0
  /** Of what `fill` filled last: up to the end of the last file in it. */
  filledBytes = 0

  constructor(parts: readonly Part[]) {
    this.parts = parts
  }

  /** False: a file could not be read, or ended too soon. */
  fill(into: Buffer): boolean {
    let whole = true
    this.filledBytes = 0
    for (let done = 0; done < into.length; ) {
      const { file, offsetBytes, lengthBytes } = this.parts[this.part]!
      const length = Math.min(into.length - done, lengthBytes - this.read)
      const view = into.subarray(done, done + length)
      if (file === null) view.fill(0)
      else if (typeof file !== 'number') view.set(file.subarray(this.read, this.read + length))
      else whole = readWhole(file, view, offsetBytes + this.read) && whole
      done += length
      if (file !== null) this.filledBytes = done
      this.read += length
      if (this.read === lengthBytes) {
        this.part++
        this.read = 0
      }
    }
    return whole
  }
}

function readWhole(file: number, into: Buffer, offsetBytes: number): boolean {
  for (let done = 0; done < into.length; ) {
    let count = 0
    try {
      count = readSync(file, into, done, into.length - done, offsetBytes + done)
    } catch {
      // As good as too short: the piece is not there.
    }
    if (count === 0) return false
    done += count
  }
  return true
}
