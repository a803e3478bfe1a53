// The smallest possible HTTP tracker (BEP 3), on the peer port: it returns the agent as the only peer.
// Transmission 3 and aria2 ignore the peers in a magnet link (`x.pe`), and their local discovery is off by
// default, so only a tracker leads them to a share on a network without the Internet.
//
// It uses HTTP, because aria2 uses UDP trackers only while its DHT is on.

import { parseIPv4 } from '@skep/wire/net/ip.ts'
import { encodeAnnounceReply } from '@skep/wire/tracker/http-tracker.ts'
import type { PeerTransport } from '../network/transport/transport.ts'

const MAX_REQUEST_BYTES = 4096
const INTERVAL_SECONDS = 60

/** `isCompleted` is true if the announce has the event `completed`. */
type HasTorrent = (infoHash: Uint8Array, isCompleted: boolean) => boolean

/** Reads one request from a new connection, responds and closes. The handshake timeout limits the wait. */
export function respondToAnnounce(transport: PeerTransport, hasTorrent: HasTorrent): void {
  let request = ''
  transport.listener = {
    onClose: transport.listener.onClose,
    onData(bytes, from, to) {
      request += bytes.toString('latin1', from, to)
      if (request.length > MAX_REQUEST_BYTES) transport.close()
      else if (request.includes('\r\n\r\n')) {
        transport.pause()
        transport.write(announceResponse(request, hasTorrent), () => transport.close())
      }
    },
  }
}

/**
 * Returns the HTTP response to a request head. The peer's address comes from the `Host` header, so it is
 * right on each side of a NAT. Any other request, and an unknown torrent, gets the status 404.
 */
export function announceResponse(request: string, hasTorrent: HasTorrent): Buffer {
  const [, escaped = ''] = /^GET \/announce\?(?:\S*&)?info_hash=([^&\s]+)/.exec(request) ?? []
  const infoHash = escaped.replace(/%([\da-f]{2})/gi, (_, hex) => String.fromCharCode(Number(`0x${hex}`)))
  const [, address = '', digits] = /^host: *([\d.]+):(\d+)\r$/im.exec(request) ?? []
  const port = Number(digits)
  if (
    parseIPv4(address) === null ||
    !(port > 0 && port <= 0xffff) ||
    !hasTorrent(Buffer.from(infoHash, 'latin1'), request.includes('&event=completed'))
  )
    return httpResponse('404 Not Found')
  const reply = {
    kind: 'announce',
    intervalSeconds: INTERVAL_SECONDS,
    complete: 1,
    peers: [{ address, port }],
  } as const
  return httpResponse('200 OK', encodeAnnounceReply(reply))
}

function httpResponse(status: string, body: Uint8Array = new Uint8Array()): Buffer {
  return Buffer.concat([
    Buffer.from(`HTTP/1.1 ${status}\r\nContent-Length: ${body.length}\r\nConnection: close\r\n\r\n`),
    body,
  ])
}
