// The syntax of a passkey, and the hash under which an imported passkey is stored: BLAKE2s-256 (RFC 7693) of
// its characters. The hash is implemented here because the UDP announce path must not allocate, which
// node:crypto does on every call. A passkey always fits in one BLAKE2s block.
//
// The table's keyed hash is faster, but anyone with a data directory has its key and could invert it. There
// is no salt or key stretching, because passkeys are random and each announce needs the hash.

export const MIN_PASSKEY_CHARS = 8
export const MAX_PASSKEY_CHARS = 64
/** Source of a regular expression that matches the text of a passkey. */
export const PASSKEY_SYNTAX = `[\\w-]{${MIN_PASSKEY_CHARS},${MAX_PASSKEY_CHARS}}`
export const PASSKEY_HASH_WORDS = 8
export const PASSKEY_HASH_BYTES = PASSKEY_HASH_WORDS * 4

/** The initialization vector (RFC 7693, section 2.6). */
const IV = Int32Array.of(
  0x6a09e667,
  0xbb67ae85,
  0x3c6ef372,
  0xa54ff53a,
  0x510e527f,
  0x9b05688c,
  0x1f83d9ab,
  0x5be0cd19,
)
/** The first state word, combined with the parameters of an unkeyed 32-byte digest (section 2.5). */
const FIRST_STATE_WORD = IV[0]! ^ 0x01010020
/** The order in which each of the ten rounds reads the message words, in hex digits (section 2.7). */
const SIGMA = Uint8Array.from(
  '0123456789abcdefea489fd61c02b753b8c052fdae3671947931dcbe265a40f8905724afe1bc683d' +
    '2c6a0b834d75fe19c51fed4a0763928bdb7ec13950f4862a6fe9b308c2d714a5a2847615fb9e3cd0',
  (digit) => Number.parseInt(digit, 16),
)

/**
 * Hashes a passkey of `length` characters into `out` (8 words), without allocating. `m` holds the characters,
 * one per byte, padded with zeros to 16 words.
 */
// biome-ignore format: four lines per mixing step are easier to compare with section 3.1 of the RFC
export function hashPasskeyWords(m: Int32Array, length: number, out: Int32Array): void {
  let a0 = FIRST_STATE_WORD, a1 = IV[1]!, a2 = IV[2]!, a3 = IV[3]!, b0 = IV[4]!, b1 = IV[5]!, b2 = IV[6]!, b3 = IV[7]!
  let c0 = IV[0]!, c1 = a1, c2 = a2, c3 = a3, d0 = b0 ^ length, d1 = b1, d2 = ~b2, d3 = b3
  for (let s = 0; s < 160; s += 16) {
    a0 = (a0 + b0 + m[SIGMA[s]!]!) | 0; d0 ^= a0; d0 = (d0 >>> 16) | (d0 << 16)
    c0 = (c0 + d0) | 0; b0 ^= c0; b0 = (b0 >>> 12) | (b0 << 20)
    a0 = (a0 + b0 + m[SIGMA[s + 1]!]!) | 0; d0 ^= a0; d0 = (d0 >>> 8) | (d0 << 24)
    c0 = (c0 + d0) | 0; b0 ^= c0; b0 = (b0 >>> 7) | (b0 << 25)
    a1 = (a1 + b1 + m[SIGMA[s + 2]!]!) | 0; d1 ^= a1; d1 = (d1 >>> 16) | (d1 << 16)
    c1 = (c1 + d1) | 0; b1 ^= c1; b1 = (b1 >>> 12) | (b1 << 20)
    a1 = (a1 + b1 + m[SIGMA[s + 3]!]!) | 0; d1 ^= a1; d1 = (d1 >>> 8) | (d1 << 24)
    c1 = (c1 + d1) | 0; b1 ^= c1; b1 = (b1 >>> 7) | (b1 << 25)
    a2 = (a2 + b2 + m[SIGMA[s + 4]!]!) | 0; d2 ^= a2; d2 = (d2 >>> 16) | (d2 << 16)
    c2 = (c2 + d2) | 0; b2 ^= c2; b2 = (b2 >>> 12) | (b2 << 20)
    a2 = (a2 + b2 + m[SIGMA[s + 5]!]!) | 0; d2 ^= a2; d2 = (d2 >>> 8) | (d2 << 24)
    c2 = (c2 + d2) | 0; b2 ^= c2; b2 = (b2 >>> 7) | (b2 << 25)
    a3 = (a3 + b3 + m[SIGMA[s + 6]!]!) | 0; d3 ^= a3; d3 = (d3 >>> 16) | (d3 << 16)
    c3 = (c3 + d3) | 0; b3 ^= c3; b3 = (b3 >>> 12) | (b3 << 20)
    a3 = (a3 + b3 + m[SIGMA[s + 7]!]!) | 0; d3 ^= a3; d3 = (d3 >>> 8) | (d3 << 24)
    c3 = (c3 + d3) | 0; b3 ^= c3; b3 = (b3 >>> 7) | (b3 << 25)
    a0 = (a0 + b1 + m[SIGMA[s + 8]!]!) | 0; d3 ^= a0; d3 = (d3 >>> 16) | (d3 << 16)
    c2 = (c2 + d3) | 0; b1 ^= c2; b1 = (b1 >>> 12) | (b1 << 20)
    a0 = (a0 + b1 + m[SIGMA[s + 9]!]!) | 0; d3 ^= a0; d3 = (d3 >>> 8) | (d3 << 24)
    c2 = (c2 + d3) | 0; b1 ^= c2; b1 = (b1 >>> 7) | (b1 << 25)
    a1 = (a1 + b2 + m[SIGMA[s + 10]!]!) | 0; d0 ^= a1; d0 = (d0 >>> 16) | (d0 << 16)
    c3 = (c3 + d0) | 0; b2 ^= c3; b2 = (b2 >>> 12) | (b2 << 20)
    a1 = (a1 + b2 + m[SIGMA[s + 11]!]!) | 0; d0 ^= a1; d0 = (d0 >>> 8) | (d0 << 24)
    c3 = (c3 + d0) | 0; b2 ^= c3; b2 = (b2 >>> 7) | (b2 << 25)
    a2 = (a2 + b3 + m[SIGMA[s + 12]!]!) | 0; d1 ^= a2; d1 = (d1 >>> 16) | (d1 << 16)
    c0 = (c0 + d1) | 0; b3 ^= c0; b3 = (b3 >>> 12) | (b3 << 20)
    a2 = (a2 + b3 + m[SIGMA[s + 13]!]!) | 0; d1 ^= a2; d1 = (d1 >>> 8) | (d1 << 24)
    c0 = (c0 + d1) | 0; b3 ^= c0; b3 = (b3 >>> 7) | (b3 << 25)
    a3 = (a3 + b0 + m[SIGMA[s + 14]!]!) | 0; d2 ^= a3; d2 = (d2 >>> 16) | (d2 << 16)
    c1 = (c1 + d2) | 0; b0 ^= c1; b0 = (b0 >>> 12) | (b0 << 20)
    a3 = (a3 + b0 + m[SIGMA[s + 15]!]!) | 0; d2 ^= a3; d2 = (d2 >>> 8) | (d2 << 24)
    c1 = (c1 + d2) | 0; b0 ^= c1; b0 = (b0 >>> 7) | (b0 << 25)
  }
  out[0] = FIRST_STATE_WORD ^ a0 ^ c0; out[1] = IV[1]! ^ a1 ^ c1; out[2] = IV[2]! ^ a2 ^ c2; out[3] = IV[3]! ^ a3 ^ c3
  out[4] = IV[4]! ^ b0 ^ d0; out[5] = IV[5]! ^ b1 ^ d1; out[6] = IV[6]! ^ b2 ^ d2; out[7] = IV[7]! ^ b3 ^ d3
}

const paddedWords = new Int32Array(MAX_PASSKEY_CHARS / 4)

/** Hashes a passkey that matches PASSKEY_SYNTAX into `out` (8 words). */
export function hashPasskeyText(passkey: string, out: Int32Array): void {
  packAscii(passkey, paddedWords)
  hashPasskeyWords(paddedWords, passkey.length, out)
}

/**
 * Fills `words` with the characters that fit, one per byte, and then with zeros. Returns false unless they
 * are ASCII. For a short text, this is faster than `Buffer.write`.
 */
export function packAscii(text: string, words: Int32Array): boolean {
  let allBits = 0
  for (let at = 0; at < words.length; at++) {
    let word = 0
    for (let i = Math.min(4 * at + 4, text.length) - 1; i >= 4 * at; i--) {
      const code = text.charCodeAt(i)
      word = (word << 8) | code
      allBits |= code
    }
    words[at] = word
  }
  return allBits < 0x80
}
