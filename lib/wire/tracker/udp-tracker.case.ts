// A simple decoder of UDP tracker requests (BEP 15, BEP 41), for tests and simulated trackers. It never
// throws.

import {
  ANNOUNCE,
  ANNOUNCE_BYTES,
  CONNECT,
  CONNECT_BYTES,
  decodeFailure,
  MAX_SCRAPE_HASHES,
  OPTION_END,
  OPTION_URL_DATA,
  PROTOCOL_ID,
  type Request,
  SCRAPE,
  SCRAPE_HEAD_BYTES,
  type UdpDecodeFailure,
  viewOf,
} from './udp-tracker.ts'

const OPTION_NOP = 1

/** Decodes a request. Bytes after a scrape's last whole infohash are ignored. */
export function decodeRequest(bytes: Uint8Array): Request | UdpDecodeFailure {
  if (bytes.length < CONNECT_BYTES) return decodeFailure('too short')
  const view = viewOf(bytes)
  const connectionId = view.getBigUint64(0)
  const transactionId = view.getUint32(12)
  switch (view.getUint32(8)) {
    case CONNECT:
      return connectionId === PROTOCOL_ID ? { kind: 'connect', transactionId } : decodeFailure('bad magic')
    case ANNOUNCE: {
      if (bytes.length < ANNOUNCE_BYTES) return decodeFailure('too short')
      const options = decodeOptions(bytes.subarray(ANNOUNCE_BYTES))
      if (options.kind === 'refused') return options
      return {
        kind: 'announce',
        connectionId,
        transactionId,
        infoHash: bytes.slice(16, 36),
        peerId: bytes.slice(36, 56),
        downloaded: view.getBigUint64(56),
        left: view.getBigUint64(64),
        uploaded: view.getBigUint64(72),
        event: view.getUint32(80),
        ip: view.getUint32(84),
        key: view.getUint32(88),
        numWant: view.getInt32(92),
        port: view.getUint16(96),
        urlData: options.urlData,
      }
    }
    case SCRAPE: {
      const n = Math.min(MAX_SCRAPE_HASHES, Math.floor((bytes.length - SCRAPE_HEAD_BYTES) / 20))
      const infoHashes: Uint8Array[] = []
      for (let i = 0; i < n; i++) infoHashes.push(bytes.slice(16 + 20 * i, 36 + 20 * i))
      return n === 0
        ? decodeFailure('too short')
        : { kind: 'scrape', connectionId, transactionId, infoHashes }
    }
    default:
      return decodeFailure('bad action')
  }
}

/** Returns the URL data in BEP 41 options. Skips unknown options and rejects a truncated one. */
export function decodeOptions(
  bytes: Uint8Array,
): { readonly kind: 'options'; readonly urlData: Uint8Array } | UdpDecodeFailure {
  const parts: Uint8Array[] = []
  let total = 0
  let at = 0
  while (at < bytes.length) {
    const type = bytes[at++]!
    if (type === OPTION_END) break
    if (type === OPTION_NOP) continue
    const length = bytes[at++]
    if (length === undefined || at + length > bytes.length) return decodeFailure('truncated option')
    if (type === OPTION_URL_DATA) {
      parts.push(bytes.subarray(at, at + length))
      total += length
    }
    at += length
  }
  const urlData = new Uint8Array(total)
  let to = 0
  for (const part of parts) {
    urlData.set(part, to)
    to += part.length
  }
  return { kind: 'options', urlData }
}
