// The Message Stream Encryption (MSE) handshake. The peers exchange Diffie-Hellman keys followed by random
// padding, identify the torrent by an obfuscated infohash, and negotiate plaintext or RC4 for the rest of the
// stream. Rejects unknown torrents and padding longer than the protocol allows.

import { randomBytes, randomInt } from 'node:crypto'
import type { PeerTransport, TransportListener } from '../transport/transport.ts'
import {
  deriveRc4Streams,
  hashWithLabel,
  KeyPair,
  type Keys,
  maskWithSecret,
  obfuscatedInfoHash,
  PUBLIC_KEY_BYTES,
} from './keys.ts'
import type { Rc4 } from './rc4.ts'
import { EncryptedTransport } from './rc4-transport.ts'

const MAX_PADDING_BYTES = 512
const HASH_BYTES = 20
/** Length of the verification constant (VC), which is all zeros. */
const VC_BYTES = 8
/** Bits of `crypto_provide` and `crypto_select`. */
const CRYPTO_PLAINTEXT = 1
const CRYPTO_RC4 = 2

export type MseCallbacks = {
  /**
   * Called when the MSE handshake succeeds. `first` holds decrypted bytes that have already arrived and must
   * be processed first.
   */
  onEstablished(transport: PeerTransport, first: Buffer): void
  failed(reason: string): void
}

const randomPadding = (): Buffer => randomBytes(randomInt(MAX_PADDING_BYTES + 1))

/** Base class of the MSE initiator and receiver. It buffers input until the next step has enough. */
abstract class MseHandshake implements TransportListener {
  protected readonly transport: PeerTransport
  protected readonly callbacks: MseCallbacks
  protected readonly keys: Keys
  protected secret: Buffer = Buffer.alloc(0)
  protected buffered: Buffer = Buffer.alloc(0)
  /** The next step of the handshake. It consumes buffered input and returns false if it needs more. */
  protected nextStep: (() => boolean) | null = () => this.readKey()

  constructor(transport: PeerTransport, callbacks: MseCallbacks, keys: Keys) {
    this.transport = transport
    this.callbacks = callbacks
    this.keys = keys
    transport.listener = this
  }

  protected abstract onPeerKey(): void

  onData(bytes: Buffer, from: number, to: number): void {
    this.buffered = Buffer.concat([this.buffered, bytes.subarray(from, to)])
    while (this.nextStep?.()) {}
  }

  onClose(reason: string): void {
    if (this.nextStep !== null) this.callbacks.failed(reason)
    this.nextStep = null
  }

  protected fail(reason: string): false {
    this.nextStep = null
    this.transport.close()
    this.callbacks.failed(reason)
    return false
  }

  private readKey(): boolean {
    if (this.buffered.length < PUBLIC_KEY_BYTES) return false
    const secret = this.keys.sharedSecret(this.takeBytes(PUBLIC_KEY_BYTES))
    if (secret === null) return this.fail('invalid MSE public key')
    this.secret = secret
    this.onPeerKey()
    return true
  }

  protected takeBytes(bytes: number): Buffer {
    const taken = this.buffered.subarray(0, bytes)
    this.buffered = this.buffered.subarray(bytes)
    return taken
  }

  /** Skips the padding up to and including `mark`. Returns false if the mark has not been found. */
  protected skipTo(mark: Uint8Array): boolean {
    const at = this.buffered.indexOf(mark)
    if (at > MAX_PADDING_BYTES || (at < 0 && this.buffered.length > MAX_PADDING_BYTES + mark.length))
      return this.fail('the peer does not support MSE')
    if (at >= 0) this.takeBytes(at + mark.length)
    return at >= 0
  }

  protected decrypt(stream: Rc4, bytes: number): Buffer {
    const taken = this.takeBytes(bytes)
    stream.apply(taken, 0, taken.length)
    return taken
  }

  protected write(stream: Rc4, ...parts: readonly Uint8Array[]): void {
    const bytes = Buffer.concat(parts)
    stream.apply(bytes, 0, bytes.length)
    this.transport.write(bytes)
  }

  /**
   * Completes the handshake. `initialPayload` is decrypted payload that precedes the remaining buffered
   * bytes.
   */
  protected complete(method: number, decryptor: Rc4, encryptor: Rc4, initialPayload: Buffer): false {
    this.nextStep = null
    const rest = this.buffered
    if (method === CRYPTO_PLAINTEXT)
      this.callbacks.onEstablished(this.transport, Buffer.concat([initialPayload, rest]))
    else {
      decryptor.apply(rest, 0, rest.length)
      const first = Buffer.concat([initialPayload, rest])
      this.callbacks.onEstablished(new EncryptedTransport(this.transport, decryptor, encryptor), first)
    }
    return false
  }
}

const encodeUintBE = (value: number, bytes: 2 | 4): Buffer => {
  const buffer = Buffer.alloc(bytes)
  buffer.writeUIntBE(value, 0, bytes)
  return buffer
}

/** The MSE handshake of an outgoing connection. The receiver selects the crypto method. */
export class MseInitiator extends MseHandshake {
  private readonly infoHash: Uint8Array
  private readonly offeredMethods: number

  /** If `requireEncryption` is true, only RC4 is offered. */
  constructor(
    transport: PeerTransport,
    infoHash: Uint8Array,
    requireEncryption: boolean,
    callbacks: MseCallbacks,
    keys: Keys = new KeyPair(),
  ) {
    super(transport, callbacks, keys)
    this.infoHash = infoHash
    this.offeredMethods = requireEncryption ? CRYPTO_RC4 : CRYPTO_PLAINTEXT | CRYPTO_RC4
    transport.write(Buffer.concat([this.keys.publicKey, randomPadding()]))
  }

  protected onPeerKey(): void {
    const { secret, infoHash } = this
    const { initiator, receiver } = deriveRc4Streams(secret, infoHash)
    this.transport.write(
      Buffer.concat([hashWithLabel('req1', secret), maskWithSecret(obfuscatedInfoHash(infoHash), secret)]),
    )
    const padding = randomPadding()
    this.write(
      initiator,
      ...[Buffer.alloc(VC_BYTES), encodeUintBE(this.offeredMethods, 4)],
      ...[encodeUintBE(padding.length, 2), padding, encodeUintBE(0, 2)],
    )
    const check = new Uint8Array(VC_BYTES)
    receiver.apply(check, 0, VC_BYTES)
    this.nextStep = () => {
      if (!this.skipTo(check)) return false
      this.nextStep = () => this.readCryptoSelect(initiator, receiver)
      return true
    }
  }

  private readCryptoSelect(initiator: Rc4, receiver: Rc4): boolean {
    if (this.buffered.length < 6) return false
    const header = this.decrypt(receiver, 6)
    const [method, paddingBytes] = [header.readUInt32BE(0), header.readUInt16BE(4)]
    if (
      (method !== CRYPTO_PLAINTEXT && method !== CRYPTO_RC4) ||
      (method & this.offeredMethods) === 0 ||
      paddingBytes > MAX_PADDING_BYTES
    )
      return this.fail('the peer selected an MSE method that was not offered')
    this.nextStep = () => {
      if (this.buffered.length < paddingBytes) return false
      this.decrypt(receiver, paddingBytes)
      return this.complete(method, receiver, initiator, Buffer.alloc(0))
    }
    return true
  }
}

/**
 * The MSE handshake of an incoming connection. `findTorrent` maps HASH('req2', infohash) to the infohash, or
 * to null for an unknown torrent.
 */
export class MseReceiver extends MseHandshake {
  private readonly findTorrent: (name: Buffer) => Uint8Array | null
  private readonly requireEncryption: boolean

  constructor(
    transport: PeerTransport,
    findTorrent: (name: Buffer) => Uint8Array | null,
    requireEncryption: boolean,
    callbacks: MseCallbacks,
    keys: Keys = new KeyPair(),
  ) {
    super(transport, callbacks, keys)
    this.findTorrent = findTorrent
    this.requireEncryption = requireEncryption
  }

  protected onPeerKey(): void {
    this.transport.write(Buffer.concat([this.keys.publicKey, randomPadding()]))
    const mark = hashWithLabel('req1', this.secret)
    this.nextStep = () => {
      if (!this.skipTo(mark)) return false
      this.nextStep = () => this.readCryptoProvide()
      return true
    }
  }

  private readCryptoProvide(): boolean {
    if (this.buffered.length < HASH_BYTES + VC_BYTES + 6) return false
    const infoHash = this.findTorrent(maskWithSecret(this.takeBytes(HASH_BYTES), this.secret))
    if (infoHash === null) return this.fail('unknown info-hash')
    const { initiator, receiver } = deriveRc4Streams(this.secret, infoHash)
    const header = this.decrypt(initiator, VC_BYTES + 6)
    const methods = header.readUInt32BE(VC_BYTES)
    const paddingBytes = header.readUInt16BE(VC_BYTES + 4)
    const method =
      (methods & CRYPTO_PLAINTEXT) !== 0 && !this.requireEncryption ? CRYPTO_PLAINTEXT : methods & CRYPTO_RC4
    if (header.subarray(0, VC_BYTES).some((byte) => byte !== 0) || paddingBytes > MAX_PADDING_BYTES)
      return this.fail('invalid MSE handshake')
    if (method === 0) return this.fail('the peer offers no acceptable MSE method')
    this.nextStep = () => {
      if (this.buffered.length < paddingBytes + 2) return false
      const firstBytes = this.decrypt(initiator, paddingBytes + 2).readUInt16BE(paddingBytes)
      this.nextStep = () => this.readInitialPayload(method, firstBytes, initiator, receiver)
      return true
    }
    return true
  }

  /** Reads the initial payload (IA), which is encrypted regardless of the selected method. */
  private readInitialPayload(method: number, bytes: number, initiator: Rc4, receiver: Rc4): boolean {
    if (this.buffered.length < bytes) return false
    const first = this.decrypt(initiator, bytes)
    const padding = randomPadding()
    this.write(
      receiver,
      Buffer.alloc(VC_BYTES),
      encodeUintBE(method, 4),
      encodeUintBE(padding.length, 2),
      padding,
    )
    return this.complete(method, initiator, receiver, first)
  }
}
