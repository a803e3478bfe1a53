// Client addresses: conversion between text and binary form, and the rule that finds the client's address
// behind proxies. Only a header from a trusted network can override the socket address; query parameters
// never can. If such a header is unusable, there is no fallback to another address.

import { formatIPv4, formatIPv6, parseIPv4, parseIPv6 } from './ip.ts'
import type { NetworkSet } from './network-set.ts'

/**
 * A client's address in network byte order: IPv4 in word 0, IPv6 in words 0-3. IPv4-mapped IPv6 addresses are
 * stored as IPv4.
 */
export type ClientAddress = {
  readonly v6: boolean
  readonly words: Int32Array
  /** The address as a bencoded string (BEP 24), with one character per byte. */
  readonly bencodedExternalIp: string
  /** True if a trusted proxy named this address in a PROXY header. */
  readonly isFromProxyHeader: boolean
}

/**
 * Parses a textual address such as Node's `remoteAddress`, ignoring any zone (`%eth0`). Returns null if the
 * text is not an IP address.
 */
export function parseAddress(text: string): ClientAddress | null {
  const bytes = parseIPv4(text) ?? parseIPv6(text.split('%')[0]!)
  return bytes === null ? null : clientAddressFromBytes(bytes)
}

/** Builds an address from 4 or 16 bytes in network order. An IPv4-mapped address becomes IPv4. */
export function clientAddressFromBytes(bytes: Uint8Array, isFromProxyHeader = false): ClientAddress {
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
  return { v6: length === 16, words, bencodedExternalIp, isFromProxyHeader }
}

export function addressText({ v6, words }: ClientAddress): string {
  const bytes = new Uint8Array(words.buffer)
  return v6 ? formatIPv6(bytes, 0) : formatIPv4(bytes, 0)
}

/**
 * Returns the client's address: the first untrusted one in the chain of the socket's address, the address in
 * the PROXY header, and X-Forwarded-For from right to left. If all are trusted, it is the last one. Returns
 * null if a trusted proxy reports a malformed address, or if the chain has only a trusted socket address.
 *
 * `sender` is the address of the connection, or the one in its PROXY header, which is read only from a
 * trusted socket address. `forwardedFor` has all X-Forwarded-For values joined by commas, or is ''.
 */
export function clientAddressOf(
  sender: ClientAddress,
  forwardedFor: string,
  trusted: NetworkSet,
): ClientAddress | null {
  if (!trusted.has(sender.v6, sender.words)) return sender
  if (forwardedFor === '' && sender.isFromProxyHeader) return sender
  const hops = forwardedFor.split(',')
  for (;;) {
    const hop = parseAddress(stripPortAndBrackets(hops.pop()!.trim()))
    if (hop === null || hops.length === 0 || !trusted.has(hop.v6, hop.words)) return hop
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
