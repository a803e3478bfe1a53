// The connection manager. It owns the process's one peer listener and all outgoing connections, and passes a
// connection to its torrent after the handshake. At the connection limits, outgoing connections wait and
// incoming ones are closed.

import type { Server } from 'node:net'
import type { Handshake } from '@skep/wire/bittorrent/peer-wire.ts'
import type { Candidate } from '../torrent/state/events.ts'
import { obfuscatedInfoHash } from './encryption/keys.ts'
import { MseInitiator, MseReceiver } from './encryption/mse-handshake.ts'
import { type HandshakeCallbacks, PeerHandshake, ProtocolDetector } from './handshake.ts'
import { dialTcp, listenTcp } from './transport/tcp.ts'
import type { PeerTransport } from './transport/transport.ts'

/** A torrent as the connection manager sees it. */
export type ConnectableTorrent = {
  /**
   * The torrent's 20-byte infohashes: v1, truncated v2 (BEP 52), or both. Outgoing connections use the
   * first.
   */
  readonly infoHashes: readonly Uint8Array[]
  /** Our handshake for this torrent. */
  readonly handshake: Handshake
  /** True if the torrent accepts a connection with this address. */
  admitsAddress(address: string): boolean
  onHandshake(transport: PeerTransport, remoteHandshake: Handshake): void
  onUnreachable(candidate: Candidate): void
}

/**
 * Policy for Message Stream Encryption.
 * - `allow`: accept it, and use it for a retry if a peer closes a plaintext handshake.
 * - `prefer`: try it first on outgoing connections.
 * - `require`: never use plaintext.
 */
export type EncryptionPolicy = 'allow' | 'prefer' | 'require'

export type ConnectionLimits = {
  /** Maximum number of connections across all torrents, including half-open ones. */
  readonly maxConnections: number
  /** Maximum number of outgoing connections that have not completed the handshake. */
  readonly maxHalfOpen: number
  /**
   * Maximum number of incoming connections that have not completed the handshake. The oldest is closed first.
   */
  readonly maxPendingIncoming: number
  /** Maximum number of incoming connections from one IP address that have not completed the handshake. */
  readonly maxPendingIncomingPerAddress: number
}

const DEFAULT_CONNECTION_LIMITS: ConnectionLimits = {
  maxConnections: 1000,
  maxHalfOpen: 50,
  maxPendingIncoming: 100,
  maxPendingIncomingPerAddress: 8,
}
/** Share of the connection limit that is reserved for outgoing connections. */
const RESERVED_OUTGOING_FRACTION = 0.1
const CONNECT_TIMEOUT_MS = 10_000
/** Maximum time from connecting to the end of the peer's handshake. */
const HANDSHAKE_TIMEOUT_MS = 10_000
/** Maximum number of queued dials. Further candidates are reported as unreachable and may be retried. */
const MAX_QUEUED_DIALS = 2000

const infoHashKey = (infoHash: Uint8Array): string => Buffer.from(infoHash).toString('latin1')

type PendingIncoming = { readonly transport: PeerTransport; readonly timeout: NodeJS.Timeout }

export class ConnectionManager {
  private readonly limits: ConnectionLimits
  private readonly encryption: EncryptionPolicy
  private readonly torrents = new Map<string, ConnectableTorrent>()
  /** Maps the obfuscated hashes used in MSE handshakes to infohashes. */
  private readonly byObfuscatedHash = new Map<string, Uint8Array>()
  private readonly queuedDials: { torrent: ConnectableTorrent; candidate: Candidate }[] = []
  private readonly transports = new Set<PeerTransport>()
  private readonly pendingIncoming = new Set<PendingIncoming>()
  private halfOpen = 0
  private server: Server | null = null
  /** Number of incoming connections rejected by a limit, for metrics. */
  rejectedCount = 0

  constructor(limits: Partial<ConnectionLimits> = {}, encryption: EncryptionPolicy = 'allow') {
    this.limits = { ...DEFAULT_CONNECTION_LIMITS, ...limits }
    this.encryption = encryption
  }

  /** Resolves to the bound port, or rejects if binding fails. */
  async listen(host: string, port: number): Promise<number> {
    this.server = await listenTcp(host, port, (transport) => this.onIncoming(transport))
    return (this.server.address() as { port: number }).port
  }

  get connectionCount(): number {
    return this.transports.size
  }

  register(torrent: ConnectableTorrent): void {
    for (const infoHash of torrent.infoHashes) {
      this.torrents.set(infoHashKey(infoHash), torrent)
      this.byObfuscatedHash.set(infoHashKey(obfuscatedInfoHash(infoHash)), infoHash)
    }
  }

  /** Stops new connections for a torrent. The torrent must close its existing ones. */
  unregister(torrent: ConnectableTorrent): void {
    for (const infoHash of torrent.infoHashes) {
      if (this.torrents.get(infoHashKey(infoHash)) !== torrent) continue
      this.torrents.delete(infoHashKey(infoHash))
      this.byObfuscatedHash.delete(infoHashKey(obfuscatedInfoHash(infoHash)))
    }
  }

  dial(torrent: ConnectableTorrent, candidate: Candidate): void {
    if (this.queuedDials.length >= MAX_QUEUED_DIALS) torrent.onUnreachable(candidate)
    else {
      this.queuedDials.push({ torrent, candidate })
      this.dialNext()
    }
  }

  /** Frees the slot of a closed connection. */
  release(transport: PeerTransport): void {
    if (this.transports.delete(transport)) this.dialNext()
  }

  stop(): void {
    this.queuedDials.length = 0
    this.server?.close()
    for (const transport of [...this.transports]) transport.close()
  }

  private dialNext(): void {
    while (
      this.queuedDials.length > 0 &&
      this.halfOpen < this.limits.maxHalfOpen &&
      this.transports.size < this.limits.maxConnections
    ) {
      const { torrent, candidate } = this.queuedDials.shift()!
      if (this.torrents.get(infoHashKey(torrent.infoHashes[0]!)) !== torrent) continue
      if (torrent.admitsAddress(candidate.address))
        this.connect(torrent, candidate, this.encryption !== 'allow')
      else torrent.onUnreachable(candidate)
    }
  }

  private connect(target: ConnectableTorrent, candidate: Candidate, encrypted: boolean): void {
    this.halfOpen++
    let timeout: NodeJS.Timeout | undefined
    let timedOut = false
    const failed = (closedEarly: boolean): void => {
      clearTimeout(timeout)
      this.halfOpen--
      // If the peer closed the connection, retry once with the other encryption mode.
      const first = encrypted === (this.encryption === 'prefer')
      const retry = closedEarly && !timedOut && first && this.encryption !== 'require'
      if (retry) this.connect(target, candidate, !encrypted)
      this.release(tcp)
      if (!retry) target.onUnreachable(candidate)
    }
    const callbacks: HandshakeCallbacks<ConnectableTorrent> = {
      lookup: (infoHash) => this.findTorrent(infoHash),
      onHandshake: (transport, remoteHandshake, torrent) => {
        clearTimeout(timeout)
        this.halfOpen--
        this.replaceTransport(tcp, transport)
        torrent.onHandshake(transport, remoteHandshake)
        this.dialNext()
      },
      failed: (_, closedEarly) => failed(closedEarly),
    }
    const gotNoResponse = { onData: () => {}, onClose: () => failed(false) }
    const tcp = dialTcp(candidate.address, candidate.port, CONNECT_TIMEOUT_MS, gotNoResponse, () => {
      timeout = setTimeout(() => {
        timedOut = true
        tcp.close()
      }, HANDSHAKE_TIMEOUT_MS)
      const infoHash = target.infoHashes[0]!
      if (!encrypted) new PeerHandshake(tcp, infoHash, callbacks)
      else
        new MseInitiator(tcp, infoHash, this.encryption === 'require', {
          onEstablished: (transport, first) =>
            feedInitialBytes(new PeerHandshake(transport, infoHash, callbacks), first),
          failed: () => failed(true),
        })
    })
    this.transports.add(tcp)
  }

  private onIncoming(transport: PeerTransport): void {
    const { maxConnections } = this.limits
    if (
      this.transports.size >= maxConnections * (1 - RESERVED_OUTGOING_FRACTION) ||
      !this.admitIncoming(transport.address)
    ) {
      this.rejectedCount++
      transport.close()
      return
    }
    this.transports.add(transport)
    const caller = { transport, timeout: setTimeout(() => transport.close(), HANDSHAKE_TIMEOUT_MS) }
    this.pendingIncoming.add(caller)
    const cleanUp = (): void => {
      clearTimeout(caller.timeout)
      this.pendingIncoming.delete(caller)
    }
    const failed = (): void => {
      cleanUp()
      this.release(transport)
    }
    const callbacks: HandshakeCallbacks<ConnectableTorrent> = {
      lookup: (infoHash) => this.findTorrent(infoHash),
      onHandshake: (established, remoteHandshake, torrent) => {
        cleanUp()
        this.replaceTransport(transport, established)
        torrent.onHandshake(established, remoteHandshake)
      },
      failed,
    }
    const onDetected = (isPlaintext: boolean): void => {
      if (!isPlaintext)
        new MseReceiver(
          transport,
          (name) => this.byObfuscatedHash.get(infoHashKey(name)) ?? null,
          this.encryption === 'require',
          {
            onEstablished: (established, first) =>
              feedInitialBytes(new PeerHandshake(established, null, callbacks), first),
            failed,
          },
        )
      else if (this.encryption !== 'require') new PeerHandshake(transport, null, callbacks)
      else transport.close()
    }
    new ProtocolDetector(transport, onDetected, failed)
  }

  /**
   * True if another incoming handshake from this address is allowed. Closes the oldest pending one at the
   * total limit.
   */
  private admitIncoming(address: string): boolean {
    let same = 0
    for (const { transport } of this.pendingIncoming) same += Number(transport.address === address)
    if (same >= this.limits.maxPendingIncomingPerAddress) return false
    const [oldest] = this.pendingIncoming
    if (this.pendingIncoming.size >= this.limits.maxPendingIncoming) oldest!.transport.close()
    return true
  }

  /** Tracks the encrypted wrapper in place of its underlying transport. */
  private replaceTransport(before: PeerTransport, after: PeerTransport): void {
    this.transports.delete(before)
    this.transports.add(after)
  }

  private findTorrent(infoHash: Uint8Array): { handshake: Handshake; torrent: ConnectableTorrent } | null {
    const torrent = this.torrents.get(infoHashKey(infoHash))
    return torrent === undefined ? null : { handshake: torrent.handshake, torrent }
  }
}

function feedInitialBytes(peerHandshake: PeerHandshake<ConnectableTorrent>, first: Buffer): void {
  if (first.length > 0) peerHandshake.onData(first, 0, first.length)
}
