// The Message Stream Encryption (MSE) handshake. The peers exchange Diffie-Hellman keys followed by random
// padding, identify the torrent by an obfuscated infohash, and negotiate plaintext or RC4 for the rest of the
// stream. Rejects unknown torrents and padding longer than the protocol allows.

import { randomBytes, randomInt } from 'node:crypto'
import type { PeerTransport, TransportListener } from '../../network/transport/transport.ts'
import {
  type DhKeyExchange,
  deriveRc4Streams,
  KeyPair,
  obfuscatedInfoHash,
  PUBLIC_KEY_BYTES,
  sha1WithPrefix,
  xorWithSecretHash,
} from './keys.ts'
import type { Rc4 } from './rc4.ts'
import { EncryptedTransport } from './rc4-transport.ts'

const MAX_PADDING_BYTES = 512
const SHA1_BYTES = 20
/** Length of the verification constant (VC), which is all zeros. */
const VERIFICATION_CONSTANT_BYTES = 8
/** Bits of `crypto_provide` and `crypto_select`. */
const CRYPTO_PLAINTEXT_BIT = 1
const CRYPTO_RC4_BIT = 2

export type MseCallbacks = {
  /**
   * Called when the MSE handshake succeeds. `initialBytes` is decrypted data that has already arrived and
   * must be processed first.
   */
  onEstablished(transport: PeerTransport, initialBytes: Buffer): void
  onFailure(reason: string): void
}

function randomPadding(): Buffer {
  return randomBytes(randomInt(MAX_PADDING_BYTES + 1))
}

/** Base class of the MSE initiator and receiver. It buffers input until the next step has enough. */
abstract class MseHandshake implements TransportListener {
  protected readonly transport: PeerTransport
  protected readonly callbacks: MseCallbacks
  protected readonly keyPair: DhKeyExchange
  protected sharedSecret: Buffer = Buffer.alloc(0)
  protected bufferedInput: Buffer = Buffer.alloc(0)
  /** The next step of the handshake. It consumes buffered input and returns false if it needs more. */
  protected nextStep: (() => boolean) | null = () => this.readPeerPublicKey()

  constructor(transport: PeerTransport, callbacks: MseCallbacks, keys: DhKeyExchange) {
    this.transport = transport
    this.callbacks = callbacks
    this.keyPair = keys
    transport.listener = this
  }

  protected abstract onPeerPublicKey(): void

  onData(bytes: Buffer, from: number, to: number): void {
    this.bufferedInput = Buffer.concat([this.bufferedInput, bytes.subarray(from, to)])
    while (this.nextStep?.()) {}
  }

  onClose(reason: string): void {
    if (this.nextStep !== null) this.callbacks.onFailure(reason)
    this.nextStep = null
  }

  protected failHandshake(reason: string): false {
    this.nextStep = null
    this.transport.close()
    this.callbacks.onFailure(reason)
    return false
  }

  private readPeerPublicKey(): boolean {
    if (this.bufferedInput.length < PUBLIC_KEY_BYTES) return false
    const secret = this.keyPair.sharedSecret(this.takeBytes(PUBLIC_KEY_BYTES))
    if (secret === null) return this.failHandshake('invalid MSE public key')
    this.sharedSecret = secret
    this.onPeerPublicKey()
    return true
  }

  protected takeBytes(bytes: number): Buffer {
    const taken = this.bufferedInput.subarray(0, bytes)
    this.bufferedInput = this.bufferedInput.subarray(bytes)
    return taken
  }

  /**
   * Discards buffered bytes up to and including the byte sequence `mark`. Returns false if it is not found.
   */
  protected skipPastMarker(mark: Uint8Array): boolean {
    const at = this.bufferedInput.indexOf(mark)
    if (at > MAX_PADDING_BYTES || (at < 0 && this.bufferedInput.length > MAX_PADDING_BYTES + mark.length))
      return this.failHandshake('the peer does not support MSE')
    if (at >= 0) this.takeBytes(at + mark.length)
    return at >= 0
  }

  protected takeAndDecrypt(stream: Rc4, bytes: number): Buffer {
    const taken = this.takeBytes(bytes)
    stream.xorWithKeystream(taken, 0, taken.length)
    return taken
  }

  protected encryptAndSend(stream: Rc4, ...parts: readonly Uint8Array[]): void {
    const bytes = Buffer.concat(parts)
    stream.xorWithKeystream(bytes, 0, bytes.length)
    this.transport.write(bytes)
  }

  /**
   * Completes the handshake. `initialPayload` is decrypted payload that precedes the remaining buffered
   * bytes.
   */
  protected completeHandshake(method: number, decryptor: Rc4, encryptor: Rc4, initialPayload: Buffer): false {
    this.nextStep = null
    const rest = this.bufferedInput
    if (method === CRYPTO_PLAINTEXT_BIT)
      this.callbacks.onEstablished(this.transport, Buffer.concat([initialPayload, rest]))
    else {
      decryptor.xorWithKeystream(rest, 0, rest.length)
      const initialBytes = Buffer.concat([initialPayload, rest])
      this.callbacks.onEstablished(new EncryptedTransport(this.transport, decryptor, encryptor), initialBytes)
    }
    return false
  }
}

function encodeUintBE(value: number, bytes: 2 | 4): Buffer {
  const buffer = Buffer.alloc(bytes)
  buffer.writeUIntBE(value, 0, bytes)
  return buffer
}

/** The MSE handshake of an outgoing connection. The receiver selects the crypto method. */
export class MseInitiator extends MseHandshake {
  private readonly infoHash: Uint8Array
  private readonly cryptoProvideBits: number

  /** If `requireEncryption` is true, only RC4 is offered. */
  constructor(
    transport: PeerTransport,
    infoHash: Uint8Array,
    requireEncryption: boolean,
    callbacks: MseCallbacks,
    keys: DhKeyExchange = new KeyPair(),
  ) {
    super(transport, callbacks, keys)
    this.infoHash = infoHash
    this.cryptoProvideBits = requireEncryption ? CRYPTO_RC4_BIT : CRYPTO_PLAINTEXT_BIT | CRYPTO_RC4_BIT
    transport.write(Buffer.concat([this.keyPair.publicKey, randomPadding()]))
  }

  protected onPeerPublicKey(): void {
    const { sharedSecret, infoHash } = this
    const { initiator, receiver } = deriveRc4Streams(sharedSecret, infoHash)
    this.transport.write(
      Buffer.concat([
        sha1WithPrefix('req1', sharedSecret),
        xorWithSecretHash(obfuscatedInfoHash(infoHash), sharedSecret),
      ]),
    )
    const padding = randomPadding()
    this.encryptAndSend(
      initiator,
      Buffer.alloc(VERIFICATION_CONSTANT_BYTES),
      encodeUintBE(this.cryptoProvideBits, 4),
      encodeUintBE(padding.length, 2),
      padding,
      encodeUintBE(0, 2),
    )
    const check = new Uint8Array(VERIFICATION_CONSTANT_BYTES)
    receiver.xorWithKeystream(check, 0, VERIFICATION_CONSTANT_BYTES)
    this.nextStep = () => {
      if (!this.skipPastMarker(check)) return false
      this.nextStep = () => this.readCryptoSelect(initiator, receiver)
      return true
    }
  }

  private readCryptoSelect(initiator: Rc4, receiver: Rc4): boolean {
    if (this.bufferedInput.length < 6) return false
    const header = this.takeAndDecrypt(receiver, 6)
    const [method, paddingBytes] = [header.readUInt32BE(0), header.readUInt16BE(4)]
    if (
      (method !== CRYPTO_PLAINTEXT_BIT && method !== CRYPTO_RC4_BIT) ||
      (method & this.cryptoProvideBits) === 0 ||
      paddingBytes > MAX_PADDING_BYTES
    )
      return this.failHandshake('the peer selected an MSE method that was not offered')
    this.nextStep = () => {
      if (this.bufferedInput.length < paddingBytes) return false
      this.takeAndDecrypt(receiver, paddingBytes)
      return this.completeHandshake(method, receiver, initiator, Buffer.alloc(0))
    }
    return true
  }
}

/**
 * The MSE handshake of an incoming connection. The lookup callback maps HASH('req2', infohash) to the
 * infohash, or to null for an unknown torrent.
 */
export class MseReceiver extends MseHandshake {
  private readonly resolveObfuscatedHash: (obfuscatedHash: Buffer) => Uint8Array | null
  private readonly requireEncryption: boolean

  constructor(
    transport: PeerTransport,
    findTorrent: (obfuscatedHash: Buffer) => Uint8Array | null,
    requireEncryption: boolean,
    callbacks: MseCallbacks,
    keys: DhKeyExchange = new KeyPair(),
  ) {
    super(transport, callbacks, keys)
    this.resolveObfuscatedHash = findTorrent
    this.requireEncryption = requireEncryption
  }

  protected onPeerPublicKey(): void {
    this.transport.write(Buffer.concat([this.keyPair.publicKey, randomPadding()]))
    const mark = sha1WithPrefix('req1', this.sharedSecret)
    this.nextStep = () => {
      if (!this.skipPastMarker(mark)) return false
      this.nextStep = () => this.readCryptoProvide()
      return true
    }
  }

  private readCryptoProvide(): boolean {
    if (this.bufferedInput.length < SHA1_BYTES + VERIFICATION_CONSTANT_BYTES + 6) return false
    const infoHash = this.resolveObfuscatedHash(
      xorWithSecretHash(this.takeBytes(SHA1_BYTES), this.sharedSecret),
    )
    if (infoHash === null) return this.failHandshake('unknown info-hash')
    const { initiator, receiver } = deriveRc4Streams(this.sharedSecret, infoHash)
    const header = this.takeAndDecrypt(initiator, VERIFICATION_CONSTANT_BYTES + 6)
    const methods = header.readUInt32BE(VERIFICATION_CONSTANT_BYTES)
    const paddingBytes = header.readUInt16BE(VERIFICATION_CONSTANT_BYTES + 4)
    const method =
      (methods & CRYPTO_PLAINTEXT_BIT) !== 0 && !this.requireEncryption
        ? CRYPTO_PLAINTEXT_BIT
        : methods & CRYPTO_RC4_BIT
    if (
      header.subarray(0, VERIFICATION_CONSTANT_BYTES).some((byte) => byte !== 0) ||
      paddingBytes > MAX_PADDING_BYTES
    )
      return this.failHandshake('invalid MSE handshake')
    if (method === 0) return this.failHandshake('the peer offers no acceptable MSE method')
    this.nextStep = () => {
      if (this.bufferedInput.length < paddingBytes + 2) return false
      const firstBytes = this.takeAndDecrypt(initiator, paddingBytes + 2).readUInt16BE(paddingBytes)
      this.nextStep = () => this.readInitialPayload(method, firstBytes, initiator, receiver)
      return true
    }
    return true
  }

  /** Reads the initial payload (IA), which is encrypted regardless of the selected method. */
  private readInitialPayload(method: number, bytes: number, initiator: Rc4, receiver: Rc4): boolean {
    if (this.bufferedInput.length < bytes) return false
    const initialBytes = this.takeAndDecrypt(initiator, bytes)
    const padding = randomPadding()
    this.encryptAndSend(
      receiver,
      Buffer.alloc(VERIFICATION_CONSTANT_BYTES),
      encodeUintBE(method, 4),
      encodeUintBE(padding.length, 2),
      padding,
    )
    return this.completeHandshake(method, initiator, receiver, initialBytes)
  }
}
