// Parses the PROXY protocol header (HAProxy's specification, versions 1 and 2) that a TCP proxy sends before
// HTTP or TLS to report the client's address. server.ts uses this only for connections from trusted networks.
// Nothing after a malformed header is processed.

import type { Socket } from 'node:net'
import { PROXY, ProxyHeader } from '@skep/wire/net/proxy-header.ts'
import { type ClientAddress, clientAddressFromBytes, parseAddress } from './request/address.ts'

/** A version 1 PROXY header is one text line, such as `PROXY TCP4 192.0.2.1 203.0.113.5 6881 8168`. */
const V1_PREFIX = 'PROXY '
const V1_MAX_BYTES = 107
const V1_LINE = /^PROXY (?:TCP[46] (\S+) \S+ \d{1,5} \d{1,5}|UNKNOWN[^\r]*)\r\n/
/**
 * The first 12 bytes of a PROXY protocol version 2 header. Bytes 14 and 15 of the header hold the length of
 * the remainder.
 */
const V2_SIGNATURE = '\r\n\r\n\0\r\nQUIT\n'
const V2_FIXED_HEADER_BYTES = 16
const V2_MAX_BYTES = 4096

/** `client` is null if there is no header or the header names no client, as in a proxy's own health check. */
type ProxyPreamble = { readonly client: ClientAddress | null; readonly bytesAfterHeader: Buffer }
type ParseResult = ProxyPreamble | 'partial' | 'malformed'

const v2HeaderParser = new ProxyHeader('stream')

/**
 * Parses the first bytes of a connection. Returns 'partial' if more are needed and 'malformed' if the header
 * is malformed.
 */
export function parseProxyPreamble(bytes: Buffer): ParseResult {
  const text = bytes.toString('latin1', 0, V1_MAX_BYTES)
  if (text.startsWith(V1_PREFIX)) {
    const [line, address] = V1_LINE.exec(text) ?? []
    if (line === undefined)
      return text.includes('\n') || text.length === V1_MAX_BYTES ? 'malformed' : 'partial'
    const client = address === undefined ? null : parseAddress(address)
    return address !== undefined && client === null
      ? 'malformed'
      : { client, bytesAfterHeader: bytes.subarray(line.length) }
  }
  if (text.startsWith(V2_SIGNATURE)) {
    if (bytes.length < V2_FIXED_HEADER_BYTES) return 'partial'
    const length = V2_FIXED_HEADER_BYTES + bytes.readUInt16BE(14)
    if (length > V2_MAX_BYTES) return 'malformed'
    if (bytes.length < length) return 'partial'
    if (v2HeaderParser.read(bytes, 0, length) !== length) return 'malformed'
    const client =
      v2HeaderParser.kind === PROXY ? clientAddressFromBytes(v2HeaderParser.addresses.slice(0, 16)) : null
    return { client, bytesAfterHeader: bytes.subarray(length) }
  }
  if (V1_PREFIX.startsWith(text) || V2_SIGNATURE.startsWith(text)) return 'partial'
  return { client: null, bytesAfterHeader: bytes }
}

/**
 * Reads the optional PROXY header from a socket. Calls `done` with null if the header is malformed or the
 * socket closes first.
 */
export function readProxyPreamble(socket: Socket, done: (preamble: ProxyPreamble | null) => void): void {
  let bytes: Buffer = Buffer.alloc(0)
  const end = (preamble: ProxyPreamble | null): void => {
    socket.off('readable', onReadable).off('end', onClosed).off('close', onClosed)
    done(preamble)
  }
  const onClosed = (): void => end(null)
  const onReadable = (): void => {
    const more = socket.read() as Buffer | null
    if (more === null) return
    bytes = Buffer.concat([bytes, more])
    const parseAndDescribe = parseProxyPreamble(bytes)
    if (parseAndDescribe !== 'partial') end(parseAndDescribe === 'malformed' ? null : parseAndDescribe)
  }
  socket.on('readable', onReadable).once('end', onClosed).once('close', onClosed)
}
