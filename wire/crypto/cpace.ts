// CPace (draft-irtf-cfrg-cpace, suite CPACE-RISTR255-SHA512), a password-authenticated key exchange. Two
// parties that share a short password derive a strong key. An eavesdropper learns nothing, and an active
// attacker gets one guess per run. There is no key confirmation: a wrong password shows when the first
// encrypted message fails to decrypt.

import { ristretto255, ristretto255_hasher } from '@noble/curves/ed25519.js'
import { sha512 } from '@noble/hashes/sha2.js'
import { concatBytes, randomBytes } from '@noble/hashes/utils.js'

const DOMAIN_SEPARATOR = 'CPaceRistretto255'
/** SHA-512 block size in bytes. The password is padded to fill the first block. */
const SHA512_BLOCK_BYTES = 128
/** Size of each side's public share. */
export const PUBLIC_SHARE_BYTES = 32
export const SESSION_ID_BYTES = 16

const { Point } = ristretto255
const encodeUtf8 = (text: string): Uint8Array => new TextEncoder().encode(text)

/**
 * Concatenates the parts, each with a length prefix (`lv_cat` in the draft). No part may exceed 127 bytes.
 */
const lengthPrefixed = (...parts: readonly Uint8Array[]): Uint8Array =>
  concatBytes(...parts.flatMap((part) => [Uint8Array.of(part.length), part]))

export type CpaceExchange = {
  /** The public share to send to the other side. */
  readonly share: Uint8Array
  /** Returns the 64-byte session key, given the other side's share. Returns null if that share is invalid. */
  finish(peerShare: Uint8Array): Uint8Array | null
}

export type Session = {
  readonly password: string
  /** The channel identifier (CI), which both sides know. */
  readonly channel: Uint8Array
  /** The session ID: `SESSION_ID_BYTES` random bytes, chosen by the initiator for each run. */
  readonly session: Uint8Array
  /** True for the initiator. */
  readonly isInitiator: boolean
  /** Associated data of each side. Only the draft's test vectors use it. */
  readonly associatedData?: { readonly initiator: string; readonly responder: string }
}

/** Starts an exchange. `random` is 64 bytes and is passed only by tests. */
export function startExchange(
  { password, channel, session, isInitiator, associatedData }: Session,
  random: Uint8Array = randomBytes(64),
): CpaceExchange {
  const known = lengthPrefixed(encodeUtf8(DOMAIN_SEPARATOR), encodeUtf8(password))
  const padding = new Uint8Array(Math.max(0, SHA512_BLOCK_BYTES - 1 - known.length))
  const start = sha512(concatBytes(known, lengthPrefixed(padding, channel, session)))
  const secret = reduceToScalar(random)
  const ownShare = ristretto255_hasher.deriveToCurve!(start).multiply(secret).toBytes()
  return {
    share: ownShare,
    finish(peerShare) {
      const point = decodePoint(peerShare)
      if (point === null) return null
      const common = point.multiply(secret).toBytes()
      const [first, second] = isInitiator ? [ownShare, peerShare] : [peerShare, ownShare]
      const transcript = [
        first,
        encodeUtf8(associatedData?.initiator ?? ''),
        second,
        encodeUtf8(associatedData?.responder ?? ''),
      ]
      return sha512(lengthPrefixed(encodeUtf8(`${DOMAIN_SEPARATOR}_ISK`), session, common, ...transcript))
    },
  }
}

/** Reduces 512 bits to a scalar, so that the bias and the probability of zero are negligible. */
const reduceToScalar = (bytes: Uint8Array): bigint =>
  Point.Fn.create(bytes.reduceRight((sum, byte) => (sum << 8n) | BigInt(byte), 0n))

/** Decodes a group element. Returns null if it is invalid or the identity. */
function decodePoint(bytes: Uint8Array): InstanceType<typeof Point> | null {
  try {
    const point = Point.fromBytes(bytes)
    return point.is0() ? null : point
  } catch {
    return null
  }
}
