// Client addresses: conversion between text and binary form, trusted networks, and finding the client's
// address behind proxies. Only a header from a trusted network can override the socket address; query
// parameters never can. If such a header is unusable, there is no fallback to another address.

import { BlockList, isIP } from 'node:net'
import { formatIPv4, formatIPv6, parseIPv4, parseIPv6 } from '@skep/wire/net/ip.ts'

/**
 * A client's address in network byte order: IPv4 in word 0, IPv6 in words 0-3. IPv4-mapped IPv6 addresses are
 * stored as IPv4.
 */
export type ClientAddress = {
  readonly v6: boolean
  readonly words: Int32Array
  /** The address as a bencoded string (BEP 24), with one character per byte. */
  readonly bencodedExternalIp: string
}

/**
 * Parses a textual address such as Node's `remoteAddress`, ignoring any zone (`%eth0`). Returns null if the
 * text is not an IP address.
 */
export function parseAddress(text: string): ClientAddress | null {
  const zone = text.indexOf('%')
  const address = zone < 0 ? text : text.slice(0, zone)
  const bytes = address.includes(':') ? parseIPv6(address) : parseIPv4(address)
  return bytes === null ? null : clientAddressFromBytes(bytes)
}

/** Builds an address from 4 or 16 bytes in network order. An IPv4-mapped address becomes IPv4. */
export function clientAddressFromBytes(bytes: Uint8Array): ClientAddress {
  const mapped =
    bytes.length === 16 && bytes[10] === 255 && bytes[11] === 255 && bytes.every((b, i) => i > 9 || b === 0)
  const from = mapped ? 12 : 0
  const length = bytes.length - from
  // This runs for every connection. A loop is much cheaper than views, copies and spread arguments.
  const words = new Int32Array(4)
  let bencodedExternalIp = length === 16 ? '16:' : '4:'
  for (let i = 0; i < length; i++) {
    words[i >> 2]! |= bytes[from + i]! << ((i & 3) * 8)
    bencodedExternalIp += String.fromCharCode(bytes[from + i]!)
  }
  return { v6: length === 16, words, bencodedExternalIp }
}

export function addressText({ v6, words }: ClientAddress): string {
  const bytes = new Uint8Array(words.buffer)
  return v6 ? formatIPv6(bytes, 0) : formatIPv4(bytes, 0)
}

/** The networks that are trusted to report a client's address, given as addresses or CIDR blocks. */
export class TrustedNetworks {
  private readonly subnets = new BlockList()
  readonly hasEntries: boolean

  /** Throws a RangeError that names the first entry that is not a valid network. */
  constructor(entries: readonly string[]) {
    this.hasEntries = entries.length > 0
    for (const entry of entries) {
      const [address, bits] = entry.split('/') as [string, string | undefined]
      const family = isIP(address)
      const maxPrefix = family === 4 ? 32 : 128
      const prefix = bits === undefined ? maxPrefix : Number(bits)
      if (family === 0 || !Number.isInteger(prefix) || prefix < 0 || prefix > maxPrefix || bits === '')
        throw new RangeError(
          `${JSON.stringify(entry)} is not an IP address or CIDR block, such as 10.0.0.0/8 or 2001:db8::/32`,
        )
      this.subnets.addSubnet(address, prefix, family === 4 ? 'ipv4' : 'ipv6')
    }
  }

  has(text: string): boolean {
    if (!this.hasEntries) return false
    const mapped = /^::ffff:(\d+\.\d+\.\d+\.\d+)$/i.exec(text)
    const address = mapped ? mapped[1]! : text
    const family = isIP(address)
    return family !== 0 && this.subnets.check(address, family === 4 ? 'ipv4' : 'ipv6')
  }

  /**
   * Returns the client's address from an X-Forwarded-For value (multiple headers joined by commas). This is
   * the rightmost untrusted hop, or the leftmost hop if all are trusted. Returns null if the header is
   * malformed, in which case the client is unknown.
   */
  clientFromForwardedFor(forwardedFor: string): ClientAddress | null {
    const hops = forwardedFor.split(',')
    for (let i = hops.length - 1; i >= 0; i--) {
      const hop = stripPortAndBrackets(hops[i]!.trim())
      if (isIP(hop) === 0) return null
      if (i === 0 || !this.has(hop)) return parseAddress(hop)
    }
    return null
  }
}

/**
 * Strips the port that some proxies append, as in `1.2.3.4:567` or `[::1]:567`. Other text is returned
 * unchanged, except that IPv4 in brackets gives ''.
 */
function stripPortAndBrackets(hop: string): string {
  const [, v6, v4] = /^(?:\[([0-9a-f:.]+)\](?::\d+)?|([\d.]+):\d+)$/i.exec(hop) ?? []
  if (v6 !== undefined) return v6.includes(':') ? v6 : ''
  return v4 ?? hop
}
