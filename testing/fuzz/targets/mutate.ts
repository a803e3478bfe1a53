// Seeded mutators for bytes and text, and generators of valid inputs, for the fuzz targets.

import type { Random } from '@skep/testing/sim/random.ts'
import { encodeRequest, encodeUrlData } from '@skep/wire/tracker/udp-tracker.ts'

/** Boundary values that tend to break arithmetic on lengths and counts. */
const BOUNDARY_VALUES = [0, 1, 0x7f, 0x80, 0xff, 0x7fff, 0x8000, 0xffff, 0x7fffffff, 0x80000000, 0xffffffff]

/**
 * Returns a mutated copy of at most `maxLength` bytes, using bit flips, boundary values, truncation,
 * extension and duplication.
 */
export function mutateBytes(random: Random, bytes: Uint8Array, maxLength: number): Uint8Array {
  let out = Uint8Array.from(bytes)
  for (let i = random.below(4); i >= 0; i--) {
    const at = random.below(Math.max(1, out.length))
    switch (random.below(7)) {
      case 0:
        if (out.length > 0) out[at]! ^= 1 << random.below(8)
        break
      case 1:
        if (out.length > 0) out[at] = random.below(256)
        break
      case 2:
        if (at + 4 <= out.length)
          new DataView(out.buffer).setUint32(at, BOUNDARY_VALUES[random.below(BOUNDARY_VALUES.length)]!)
        break
      case 3:
        out = out.slice(0, at)
        break
      case 4:
        out = concatBytes(out, randomBytes(random, random.below(64)))
        break
      case 5:
        out = concatBytes(out.slice(0, at), out)
        break
      default:
        if (out.length > 0) out.copyWithin(at, random.below(out.length))
    }
  }
  return out.slice(0, maxLength)
}

export function randomBytes(random: Random, length: number): Uint8Array {
  const out = new Uint8Array(length)
  for (let i = 0, word = 0; i < length; i++, word >>>= 8) {
    if (i % 4 === 0) word = random.nextUint32()
    out[i] = word
  }
  return out
}

/** Size of an input pool. One entry is regenerated every `DRAWS_PER_POOL_REFRESH` draws. */
const POOL_SIZE = 64
const DRAWS_PER_POOL_REFRESH = 16

/**
 * Wraps a generator with a pool of recent results, because generating a valid input costs more than parsing
 * it.
 */
export function withResultPool<T>(make: (random: Random) => T): (random: Random) => T {
  const pool: T[] = []
  let uses = 0
  return (random) => {
    if (pool.length < POOL_SIZE) pool.push(make(random))
    else if (uses++ % DRAWS_PER_POOL_REFRESH === 0) pool[random.below(POOL_SIZE)] = make(random)
    return pool[random.below(pool.length)]!
  }
}

function concatBytes(a: Uint8Array, b: Uint8Array): Uint8Array<ArrayBuffer> {
  const out = new Uint8Array(a.length + b.length)
  out.set(a)
  out.set(b, a.length)
  return out
}

/**
 * Returns a mutated copy of at most `maxLength` characters, with characters inserted, replaced, duplicated or
 * deleted.
 */
export function mutateText(random: Random, text: string, maxLength: number): string {
  let out = text
  for (let i = random.below(5); i >= 0; i--) {
    const at = random.below(out.length + 1)
    const odd = String.fromCharCode(
      [0, 0x25, 0x26, 0x3d, 0x0a, 0xff, 0x2028, 0xd800, 0xfffd][random.below(9)]!,
    )
    switch (random.below(5)) {
      case 0:
        out = out.slice(0, at) + odd + out.slice(at)
        break
      case 1:
        out = out.slice(0, at) + out.slice(at + 1 + random.below(8))
        break
      case 2:
        out = out.slice(0, at) + out.slice(random.below(out.length + 1))
        break
      case 3:
        out = out.slice(0, at) + String.fromCharCode(random.below(0x180)) + out.slice(at + 1)
        break
      default:
        out = out.slice(0, at) + BOUNDARY_VALUES[random.below(BOUNDARY_VALUES.length)] + out.slice(at)
    }
  }
  return out.slice(0, maxLength)
}

/**
 * Like `mutateText`, for parsers whose input has one character per byte, because it was read from a socket as
 * Latin-1.
 */
export function mutateLatin1(random: Random, text: string, maxLength: number): string {
  return Buffer.from(mutateText(random, text, maxLength), 'latin1').toString('latin1')
}

/** Returns valid BEP 15 requests that use the given connection ID. */
export function validRequests(random: Random, connectionId: bigint): Uint8Array[] {
  const infoHash = randomBytes(random, 20)
  // Use few torrents, so that swarms grow.
  infoHash.fill(random.below(64), 0, 19)
  const announce = {
    kind: 'announce' as const,
    connectionId,
    transactionId: random.nextUint32(),
    infoHash,
    peerId: randomBytes(random, 20),
    downloaded: 0n,
    left: BigInt(random.below(2)),
    uploaded: 0n,
    event: random.below(5),
    ip: 0,
    key: random.nextUint32(),
    numWant: random.below(100) - 1,
    port: 1 + random.below(65535),
    urlData: new Uint8Array(0),
  }
  return [
    encodeRequest({ kind: 'connect', transactionId: random.nextUint32() }),
    encodeRequest(announce),
    concatBytes(encodeRequest(announce), encodeUrlData(randomBytes(random, random.below(300)))),
    encodeRequest({
      kind: 'scrape',
      connectionId,
      transactionId: random.nextUint32(),
      infoHashes: Array.from({ length: 1 + random.below(74) }, () => infoHash),
    }),
  ]
}
