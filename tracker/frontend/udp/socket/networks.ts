// A set of networks as masks over binary addresses, fast enough for a check per datagram.

import { parseIPv4, parseIPv6 } from '@skep/wire/net/ip.ts'

const LOOPBACK = ['127.0.0.0/8', '::1/128']
/** Words per network: four for the address and four for the mask. */
const WORDS_PER_NETWORK = 8

export class CidrSet {
  private readonly addressAndMaskWords: Int32Array

  /** Takes addresses or CIDR blocks. Throws a RangeError that names the first invalid entry. */
  constructor(entries: readonly string[]) {
    const bytes = new Uint8Array(entries.length * WORDS_PER_NETWORK * 4)
    entries.forEach((entry, i) => {
      const [text, bits] = entry.split('/') as [string, string | undefined]
      const v4 = parseIPv4(text)
      const raw = v4 ?? parseIPv6(text)
      const prefix = bits === undefined ? (v4 === null ? 128 : 32) : Number(bits)
      const fits = Number.isInteger(prefix) && prefix >= 0 && prefix <= (v4 === null ? 128 : 32)
      if (raw === null || !fits || bits === '')
        throw new RangeError(
          `${JSON.stringify(entry)} is not a valid network: expected a form such as 10.0.0.0/8 or 2001:db8::/32`,
        )
      const at = i * WORDS_PER_NETWORK * 4
      if (v4 !== null) bytes.fill(0xff, at + 10, at + 12)
      bytes.set(raw, at + 16 - raw.length)
      const all = prefix + (v4 === null ? 0 : 96)
      for (let b = 0; b < 128; b++) if (b < all) bytes[at + 16 + (b >> 3)]! |= 0x80 >> (b & 7)
      for (let b = 0; b < 16; b++) bytes[at + b]! &= bytes[at + 16 + b]!
    })
    this.addressAndMaskWords = new Int32Array(bytes.buffer)
  }

  /** True if the set contains the address, given as the four words of an IPv6 or IPv4-mapped address. */
  has(a0: number, a1: number, a2: number, a3: number): boolean {
    const { addressAndMaskWords } = this
    for (let n = 0; n < addressAndMaskWords.length; n += WORDS_PER_NETWORK)
      if (
        (a0 & addressAndMaskWords[n + 4]!) === addressAndMaskWords[n] &&
        (a1 & addressAndMaskWords[n + 5]!) === addressAndMaskWords[n + 1] &&
        (a2 & addressAndMaskWords[n + 6]!) === addressAndMaskWords[n + 2] &&
        (a3 & addressAndMaskWords[n + 7]!) === addressAndMaskWords[n + 3]
      )
        return true
    return false
  }
}

/**
 * Returns the networks whose proxy headers are trusted on a port bound to `host`. These are the configured
 * ones, plus loopback if `host` is a loopback address, which only local processes can reach.
 */
export function trustedProxiesFor(host: string, trusted: readonly string[]): CidrSet {
  const loopback = host === '::1' || host.startsWith('127.')
  return new CidrSet(loopback ? [...LOOPBACK, ...trusted] : trusted)
}
