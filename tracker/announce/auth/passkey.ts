// The passkey format. A passkey is 27 characters in the announce URL that identify a user to a private
// tracker. It contains only a record number and a MAC that proves that the cluster issued it. The owner's
// name, the expiry and the torrent are stored in the replicated table. This module also derives the secrets
// of client keys.
//
//   bytes 0-3   record number, big-endian (never 0)
//   bytes 4-19  first 16 bytes of HMAC-SHA-256 under the cluster's passkey signing key, over
//               "skep ticket", the key generation, the record number and the expiry (4 bytes each,
//               big-endian), the info_hash or 20 zero bytes, and the salt (4 bytes, big-endian) if not 0
//
// The encoding is unpadded base64url (RFC 4648, section 5), with the last two bits zero.

import { createHmac } from 'node:crypto'

export const PASSKEY_CHARS = 27
export const MAC_LENGTH_BYTES = 16

export type PasskeyFields = {
  /** The cluster's passkey signing key. */
  readonly signingKey: Uint8Array
  /** Generation of the passkey signing key. It increases when the key is rotated. */
  readonly keyGeneration: number
  /** Number that identifies the passkey's record in the replicated table. */
  readonly number: number
  /** The record's random word (credentials.ts). */
  readonly salt: number
  /** Unix time of expiry, or 0 if the passkey never expires. */
  readonly expirySeconds: number
  /** The torrent that the passkey is limited to. Null if it is valid for all torrents. */
  readonly infoHash: Uint8Array | null
}

export function passkeyMac({
  signingKey,
  keyGeneration,
  number,
  salt,
  expirySeconds,
  infoHash,
}: PasskeyFields): Buffer {
  const fields = Buffer.alloc(32)
  fields.writeUInt32BE(keyGeneration >>> 0, 0)
  fields.writeUInt32BE(number >>> 0, 4)
  fields.writeUInt32BE(expirySeconds >>> 0, 8)
  if (infoHash !== null) fields.set(infoHash, 12)
  return (
    createHmac('sha256', signingKey)
      // Issued passkeys depend on this label, so it cannot change.
      .update('skep ticket')
      .update(fields)
      .update(saltBytes(salt))
      .digest()
      .subarray(0, MAC_LENGTH_BYTES)
  )
}

/** Returns the passkey as it appears in an announce URL. */
export function encodePasskey(fields: PasskeyFields): string {
  const bytes = Buffer.alloc(4 + MAC_LENGTH_BYTES)
  bytes.writeUInt32BE(fields.number >>> 0, 0)
  bytes.set(passkeyMac(fields), 4)
  return bytes.toString('base64url')
}

/** Derives the 32-byte signing secret of a client key from the cluster's secret. */
export function deriveClientKeySecret(
  secret: Uint8Array,
  { number, salt }: Pick<PasskeyFields, 'number' | 'salt'>,
): Buffer {
  return createHmac('sha256', secret)
    .update('skep key')
    .update(uint32(number))
    .update(saltBytes(salt))
    .digest()
}

/** A salt of 0 marks an unsalted secret, whose input has no salt bytes. */
function saltBytes(salt: number): Uint8Array {
  return salt === 0 ? new Uint8Array() : uint32(salt)
}

function uint32(n: number): Uint8Array {
  return Uint8Array.of(n >>> 24, n >>> 16, n >>> 8, n)
}
