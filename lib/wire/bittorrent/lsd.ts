// Messages of local service discovery (BEP 14), with which a client announces its torrents by multicast. The
// sender's address is the datagram's source. Rejects messages with a missing or repeated port, a missing or
// invalid infohash, or more than an Ethernet frame's payload.
//
// The format resembles an HTTP request. Lines end with CRLF, and two empty lines end the message:
//   BT-SEARCH * HTTP/1.1
//   Host: <multicast group and port>
//   Port: <the client's listen port>
//   Infohash: <40 hex digits; the header may repeat>
//   cookie: <opaque value by which a client recognizes its own messages>

/** The multicast groups of BEP 14. Both use `LSD_PORT`. */
export const LSD_GROUP_4 = '239.192.152.143'
export const LSD_GROUP_6 = 'ff15::efc0:988f'
export const LSD_PORT = 6771

/** Maximum message size in bytes: the Ethernet MTU minus the IPv6 and UDP headers. */
export const MAX_LSD_BYTES = 1452
const REQUEST_LINE_PATTERN = /^BT-SEARCH \* HTTP\/1\.[01]$/
const HEADER_LINE_PATTERN = /^([A-Za-z][A-Za-z0-9-]*):[ \t]*(.*?)[ \t]*$/

export type LocalAnnounce = {
  /** 1 to 65535. */
  readonly port: number
  /** One or more distinct 20-byte infohashes. */
  readonly infoHashes: readonly Uint8Array[]
  /** Empty if the message has no cookie. */
  readonly cookie: string
}

/** Encodes an announce. `host` is the multicast group with its port. */
export function encodeLocalAnnounce(host: string, { port, infoHashes, cookie }: LocalAnnounce): Uint8Array {
  const lines = ['BT-SEARCH * HTTP/1.1', `Host: ${host}`, `Port: ${port}`]
  for (const hash of infoHashes)
    lines.push(`Infohash: ${Array.from(hash, (byte) => byte.toString(16).padStart(2, '0')).join('')}`)
  if (cookie !== '') lines.push(`cookie: ${cookie}`)
  return new TextEncoder().encode(`${lines.join('\r\n')}\r\n\r\n\r\n`)
}

/** Decodes an announce, ignoring unknown headers. Returns null if it is invalid. */
export function decodeLocalAnnounce(bytes: Uint8Array): LocalAnnounce | null {
  if (bytes.length > MAX_LSD_BYTES) return null
  let text = ''
  for (const byte of bytes) {
    if (byte > 0x7e || (byte < 0x20 && byte !== 0x0d && byte !== 0x0a && byte !== 0x09)) return null
    text += String.fromCharCode(byte)
  }
  const end = text.indexOf('\r\n\r\n')
  if (end < 0 || text.slice(end).trim() !== '') return null
  const [first, ...lines] = text.slice(0, end).split('\r\n')
  if (!REQUEST_LINE_PATTERN.test(first!)) return null
  let port = 0
  let cookie = ''
  const hashes = new Set<string>()
  for (const line of lines) {
    const found = HEADER_LINE_PATTERN.exec(line)
    if (found === null) return null
    const [, name, value] = found as unknown as [string, string, string]
    switch (name.toLowerCase()) {
      case 'port':
        if (port !== 0 || !/^[1-9][0-9]{0,4}$/.test(value) || Number(value) > 65535) return null
        port = Number(value)
        break
      case 'infohash':
        if (!/^[0-9a-fA-F]{40}$/.test(value)) return null
        hashes.add(value.toLowerCase())
        break
      case 'cookie':
        cookie = value
    }
  }
  if (port === 0 || hashes.size === 0) return null
  return { port, infoHashes: Array.from(hashes, infoHashFromHex), cookie }
}

function infoHashFromHex(hex: string): Uint8Array {
  return Uint8Array.from({ length: 20 }, (_, i) => Number.parseInt(hex.slice(2 * i, 2 * i + 2), 16))
}
