// The stored form of a .torrent file: its own bytes, or gzip (RFC 1952) if it has a long list of files. Each
// write and each copy of a row holds its value in memory about five times.

import { gunzipSync, gzipSync } from 'node:zlib'

const MAX_PLAIN_BYTES = 1024 * 1024
/** No bencoded value starts with these bytes. */
const GZIP_MAGIC = Buffer.of(0x1f, 0x8b)
const SAMPLE_BYTES = 16 * 1024

export function encodeMetainfo(bytes: Uint8Array): Uint8Array {
  if (bytes.length <= MAX_PLAIN_BYTES) return bytes
  // Most large .torrent files consist of hashes, which do not compress.
  const sample = bytes.subarray(bytes.length >> 1).subarray(0, SAMPLE_BYTES)
  return gzipSync(sample).length < SAMPLE_BYTES / 2 ? gzipSync(bytes, { level: 1 }) : bytes
}

/** Returns the .torrent file. Throws if its compressed form is invalid. */
export function decodeMetainfo(stored: Buffer): Uint8Array {
  return GZIP_MAGIC.equals(stored.subarray(0, GZIP_MAGIC.length)) ? gunzipSync(stored) : stored
}
