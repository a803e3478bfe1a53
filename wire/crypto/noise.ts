// Noise_NK_25519_ChaChaPoly_SHA256 (The Noise Protocol Framework, revision 34). The initiator knows the
// responder's static key and has none of its own. It uses the noble libraries because WebCrypto is available
// only in secure contexts. A modified, dropped or replayed transport message fails to decrypt.

import { chacha20poly1305 } from '@noble/ciphers/chacha.js'
import { x25519 } from '@noble/curves/ed25519.js'
import { hkdf } from '@noble/hashes/hkdf.js'
import { sha256 } from '@noble/hashes/sha2.js'
import { concatBytes } from '@noble/hashes/utils.js'

/** The name has exactly 32 bytes, so it is the initial hash value itself (section 5.2). */
const PROTOCOL_NAME = 'Noise_NK_25519_ChaChaPoly_SHA256'
/** Size of public and private keys in bytes. */
export const KEY_BYTES = 32
const TAG_BYTES = 16
/** Size of a handshake message without a payload. */
const HANDSHAKE_BYTES = KEY_BYTES + TAG_BYTES
const EMPTY_BYTES = new Uint8Array(0)

/** CipherState for one direction: a key and a nonce counter. */
class Cipher {
  private readonly key: Uint8Array
  private nonceCounter = 0n

  constructor(key: Uint8Array) {
    this.key = key
  }

  private nextNonce(): Uint8Array {
    const nonce = new Uint8Array(12)
    new DataView(nonce.buffer).setBigUint64(4, this.nonceCounter++, true)
    return nonce
  }

  seal(plaintext: Uint8Array, data: Uint8Array = EMPTY_BYTES): Uint8Array {
    return chacha20poly1305(this.key, this.nextNonce(), data).encrypt(plaintext)
  }

  /** Decrypts the next message. Returns null if authentication fails. */
  open(sealed: Uint8Array, data: Uint8Array = EMPTY_BYTES): Uint8Array | null {
    if (sealed.length < TAG_BYTES) return null
    try {
      return chacha20poly1305(this.key, this.nextNonce(), data).decrypt(sealed)
    } catch {
      return null
    }
  }
}

export type Ciphers = { readonly out: Cipher; readonly in: Cipher }

/** Derives both directions' ciphers from a shared secret. `first` is true for the initiator. */
export function deriveCiphers(secret: Uint8Array, salt: Uint8Array, first: boolean): Ciphers {
  const keys = hkdf(sha256, secret, salt, undefined, 2 * KEY_BYTES)
  const [initiatorCipher, responderCipher] = [
    new Cipher(keys.slice(0, KEY_BYTES)),
    new Cipher(keys.slice(KEY_BYTES)),
  ]
  return first ? { out: initiatorCipher, in: responderCipher } : { out: responderCipher, in: initiatorCipher }
}

export const newSecret = (): Uint8Array => x25519.utils.randomSecretKey()
export const publicKeyOf = (secret: Uint8Array): Uint8Array => x25519.getPublicKey(secret)

/** SymmetricState (section 5.2). */
class SymmetricState {
  handshakeHash: Uint8Array = new TextEncoder().encode(PROTOCOL_NAME)
  private chainingKey = this.handshakeHash
  private cipher = new Cipher(EMPTY_BYTES)

  constructor(prologue: string, responder: Uint8Array) {
    this.mixHash(new TextEncoder().encode(prologue))
    this.mixHash(responder)
  }

  mixHash(data: Uint8Array): void {
    this.handshakeHash = sha256(concatBytes(this.handshakeHash, data))
  }

  /** Mixes in a Diffie-Hellman result. Throws if the public key is invalid. */
  mixKey(secret: Uint8Array, publicKey: Uint8Array): void {
    const keys = hkdf(
      sha256,
      x25519.getSharedSecret(secret, publicKey),
      this.chainingKey,
      undefined,
      2 * KEY_BYTES,
    )
    this.chainingKey = keys.slice(0, KEY_BYTES)
    this.cipher = new Cipher(keys.slice(KEY_BYTES))
  }

  seal(plaintext: Uint8Array): Uint8Array {
    const sealed = this.cipher.seal(plaintext, this.handshakeHash)
    this.mixHash(sealed)
    return sealed
  }

  open(sealed: Uint8Array): Uint8Array | null {
    const plaintext = this.cipher.open(sealed, this.handshakeHash)
    this.mixHash(sealed)
    return plaintext
  }

  split(first: boolean): Ciphers {
    return deriveCiphers(EMPTY_BYTES, this.chainingKey, first)
  }
}

export type InitiatorHandshake = {
  readonly message: Uint8Array
  /** Completes the handshake with the responder's message. Returns null if authentication fails. */
  finish(noiseRespond: Uint8Array): { readonly ciphers: Ciphers; readonly payload: Uint8Array } | null
}

/** Starts a handshake with the responder's public key. Both sides must use the same `prologue`. */
export function noiseInitiate(
  responder: Uint8Array,
  prologue: string,
  payload: Uint8Array = EMPTY_BYTES,
  ephemeral: Uint8Array = newSecret(),
): InitiatorHandshake {
  const state = new SymmetricState(prologue, responder)
  const ephemeralPublic = publicKeyOf(ephemeral)
  state.mixHash(ephemeralPublic)
  state.mixKey(ephemeral, responder)
  const message = concatBytes(ephemeralPublic, state.seal(payload))
  return {
    message,
    finish(response) {
      if (response.length < HANDSHAKE_BYTES) return null
      const peerEphemeral = response.slice(0, KEY_BYTES)
      state.mixHash(peerEphemeral)
      try {
        state.mixKey(ephemeral, peerEphemeral)
      } catch {
        return null
      }
      const plaintext = state.open(response.slice(KEY_BYTES))
      return plaintext === null ? null : { ciphers: state.split(true), payload: plaintext }
    },
  }
}

/** The result of a completed handshake on the responder's side. */
export type ResponderHandshakeResult = {
  /** The second handshake message, to be sent to the initiator. */
  readonly message: Uint8Array
  readonly ciphers: Ciphers
  /**
   * The first message's payload. It can be replayed, so do not trust it before a transport message arrives.
   */
  readonly payload: Uint8Array
}

/** Responds to a handshake. Returns null if the message was made for another key or prologue. */
export function noiseRespond(
  secret: Uint8Array,
  prologue: string,
  initiatorMessage: Uint8Array,
  payload: Uint8Array = EMPTY_BYTES,
  ephemeral: Uint8Array = newSecret(),
): ResponderHandshakeResult | null {
  if (initiatorMessage.length < HANDSHAKE_BYTES) return null
  const state = new SymmetricState(prologue, publicKeyOf(secret))
  const peerEphemeral = initiatorMessage.slice(0, KEY_BYTES)
  state.mixHash(peerEphemeral)
  try {
    state.mixKey(secret, peerEphemeral)
  } catch {
    return null
  }
  const plaintext = state.open(initiatorMessage.slice(KEY_BYTES))
  if (plaintext === null) return null
  const ephemeralPublic = publicKeyOf(ephemeral)
  state.mixHash(ephemeralPublic)
  state.mixKey(ephemeral, peerEphemeral)
  const message = concatBytes(ephemeralPublic, state.seal(payload))
  return { message, ciphers: state.split(false), payload: plaintext }
}
