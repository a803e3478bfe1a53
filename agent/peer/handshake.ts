// The BitTorrent handshake (BEP 3). The initiator sends first, and the receiver responds if it has the
// torrent. Rejects other protocols and unknown torrents.

import {
  decodeHandshake,
  encodeHandshake,
  HANDSHAKE_BYTES,
  type Handshake,
  isHandshakePrefix,
} from '@skep/wire/bittorrent/peer-wire.ts'
import type { PeerTransport, TransportListener } from '../network/transport/transport.ts'

export type HandshakeCallbacks<T> = {
  /** Returns the torrent and our handshake for it, or null if the infohash is unknown. */
  findTorrentByInfoHash(
    infoHash: Uint8Array,
  ): { readonly localHandshake: Handshake; readonly torrent: T } | null
  /** Called when the handshake is complete. It must set the transport's next listener before it returns. */
  onHandshake(transport: PeerTransport, remote: Handshake, torrent: T): void
  /**
   * Called if the handshake fails. `wasRefused` is true if the peer hung up without sending anything, or
   * sent something other than a handshake, as anacrolix does if it requires MSE.
   */
  onFailure(reason: string, wasRefused: boolean): void
}

/** A torrent with its infohashes. A hybrid torrent has two, with the v2 hash last. */
type HasInfoHashes = { readonly infoHashes: readonly Uint8Array[] }

export class PeerHandshake<T extends HasInfoHashes> implements TransportListener {
  private readonly transport: PeerTransport
  private readonly callbacks: HandshakeCallbacks<T>
  private readonly handshakeBuffer = Buffer.allocUnsafe(HANDSHAKE_BYTES)
  private receivedBytes = 0
  private isFinished = false
  /** The torrent of an outgoing connection, or null for an incoming one. */
  private readonly dialedTorrent: T | null

  /** `infoHash` is the torrent of an outgoing connection, or null for an incoming one. */
  constructor(transport: PeerTransport, infoHash: Uint8Array | null, callbacks: HandshakeCallbacks<T>) {
    this.transport = transport
    this.callbacks = callbacks
    transport.listener = this
    const local = infoHash === null ? null : callbacks.findTorrentByInfoHash(infoHash)
    this.dialedTorrent = local?.torrent ?? null
    if (local !== null) transport.write(encodeHandshake(local.localHandshake))
    else if (infoHash !== null) this.failHandshake('the torrent was removed')
  }

  onData(bytes: Buffer, from: number, to: number): void {
    const end = Math.min(to, from + HANDSHAKE_BYTES - this.receivedBytes)
    bytes.copy(this.handshakeBuffer, this.receivedBytes, from, end)
    this.receivedBytes += end - from
    if (this.receivedBytes < HANDSHAKE_BYTES || this.isFinished) return
    const remote = decodeHandshake(this.handshakeBuffer)
    const local = remote === null ? null : this.callbacks.findTorrentByInfoHash(remote.infoHash)
    if (remote === null) this.failHandshake('not a BitTorrent handshake', true)
    else if (local === null || (this.dialedTorrent ?? local.torrent) !== local.torrent)
      this.failHandshake('unknown info-hash')
    else {
      this.isFinished = true
      // Respond with the v2 infohash if the peer supports v2 (BEP 52). This upgrade is optional, but without
      // it libtorrent disconnects if a tracker has listed us in the v2 swarm since it connected.
      const infoHash = remote.v2 ? local.torrent.infoHashes.at(-1)! : remote.infoHash
      if (this.transport.isIncoming)
        this.transport.write(encodeHandshake({ ...local.localHandshake, infoHash }))
      this.callbacks.onHandshake(this.transport, remote, local.torrent)
      if (end < to) this.transport.listener.onData(bytes, end, to)
    }
  }

  onClose(reason: string): void {
    if (this.isFinished) return
    this.isFinished = true
    this.callbacks.onFailure(reason, this.receivedBytes === 0)
  }

  private failHandshake(reason: string, wasRefused = false): void {
    if (this.isFinished) return
    this.isFinished = true
    this.transport.close()
    this.callbacks.onFailure(reason, wasRefused)
  }
}

/**
 * Buffers the first bytes of an incoming connection to distinguish a plaintext handshake from an encrypted
 * one.
 */
export class EncryptionDetector implements TransportListener {
  private bufferedInput: Buffer = Buffer.alloc(0)
  private readonly onDetected: (isPlaintext: boolean, firstBytes: Buffer) => void
  private readonly transport: PeerTransport
  readonly onClose: (reason: string) => void

  /**
   * `onDetected` must either close the connection or set the transport's next listener, which then gets the
   * buffered bytes.
   */
  constructor(
    transport: PeerTransport,
    onDetected: (isPlaintext: boolean, firstBytes: Buffer) => void,
    closed: (reason: string) => void,
  ) {
    this.transport = transport
    this.onDetected = onDetected
    this.onClose = closed
    transport.listener = this
  }

  onData(bytes: Buffer, from: number, to: number): void {
    this.bufferedInput = Buffer.concat([this.bufferedInput, bytes.subarray(from, to)])
    const { bufferedInput: received, transport } = this
    const isPlaintext = isHandshakePrefix(received)
    if (isPlaintext && received.length < HANDSHAKE_BYTES) return
    this.onDetected(isPlaintext, received)
    if (transport.listener !== this) transport.listener.onData(received, 0, received.length)
  }
}
