// The connection manager. It owns the process's one peer listener and all outgoing connections, and passes a
// connection to its torrent after the handshake. At the connection limits, outgoing connections wait and
// incoming ones are closed.

import type { AddressInfo, Server } from 'node:net'
import type { Handshake } from '@skep/wire/bittorrent/peer-wire.ts'
import { DIRECT_NETWORK, type Network } from '../network/network.ts'
import type { Candidate } from '../torrent/state/events.ts'
import { obfuscatedInfoHash } from './encryption/keys.ts'
import { MseInitiator, MseReceiver } from './encryption/mse-handshake.ts'
import { EncryptionDetector, type HandshakeCallbacks, PeerHandshake } from './handshake.ts'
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
  readonly localHandshake: Handshake
  /** True if the torrent accepts a connection with this address. */
  admitsAddress(address: string): boolean
  onHandshakeComplete(transport: PeerTransport, remoteHandshake: Handshake): void
  onPeerUnreachable(candidate: Candidate): void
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
  readonly maxIncomingHandshakes: number
  /** Maximum number of incoming connections from one IP address that have not completed the handshake. */
  readonly maxIncomingHandshakesPerIp: number
}

const DEFAULT_CONNECTION_LIMITS: ConnectionLimits = {
  maxConnections: 1000,
  maxHalfOpen: 50,
  maxIncomingHandshakes: 100,
  maxIncomingHandshakesPerIp: 8,
}
/** Share of the connection limit that is reserved for outgoing connections. */
const RESERVED_OUTGOING_FRACTION = 0.1
const CONNECT_TIMEOUT_MS = 10_000
/** Maximum time from connecting to the end of the peer's handshake. */
const HANDSHAKE_TIMEOUT_MS = 10_000
/** Maximum number of queued dials. Further candidates are reported as unreachable and may be retried. */
const MAX_QUEUED_DIALS = 2000

/** The port to announce through a proxy if none is configured. Trackers do not list a peer with port 0. */
const PROXIED_ANNOUNCE_PORT = 6881

const infoHashKey = (infoHash: Uint8Array): string => Buffer.from(infoHash).toString('latin1')

type PendingIncomingHandshake = { readonly transport: PeerTransport; readonly handshakeTimer: NodeJS.Timeout }

export class ConnectionManager {
  private readonly limits: ConnectionLimits
  private readonly encryption: EncryptionPolicy
  private readonly network: Network
  private readonly stopWatchingNetwork: () => void
  private readonly torrentsByInfoHash = new Map<string, ConnectableTorrent>()
  /** Maps the obfuscated hashes used in MSE handshakes to infohashes. */
  private readonly infoHashByObfuscatedHash = new Map<string, Uint8Array>()
  private readonly queuedDials: { torrent: ConnectableTorrent; candidate: Candidate }[] = []
  private readonly openTransports = new Set<PeerTransport>()
  private readonly pendingIncomingHandshakes = new Set<PendingIncomingHandshake>()
  private halfOpenCount = 0
  private server: Server | null = null
  /** Number of incoming connections rejected by a limit or the blocklist, for metrics. */
  rejectedIncomingCount = 0

  constructor(
    limits: Partial<ConnectionLimits> = {},
    encryption: EncryptionPolicy = 'allow',
    network = DIRECT_NETWORK,
  ) {
    this.limits = { ...DEFAULT_CONNECTION_LIMITS, ...limits }
    this.encryption = encryption
    this.network = network
    this.stopWatchingNetwork = network.onChange((change) => {
      if (change !== 'interface') return
      for (const transport of [...this.openTransports]) transport.close()
      this.startQueuedDials()
    })
  }

  /**
   * Opens the listener, replacing any earlier one. Resolves to the bound port. Rejects if binding fails, and
   * an earlier listener on another port then stays open. With a proxy, nothing listens.
   */
  async listen(host: string, port: number): Promise<number> {
    if (this.network.isProxied) return port || PROXIED_ANNOUNCE_PORT
    const previous = this.server
    if ((previous?.address() as AddressInfo | null)?.port === port) previous?.close()
    this.server = await listenTcp(this.network, host, port, (transport) =>
      this.onIncomingConnection(transport),
    )
    previous?.close()
    return (this.server.address() as AddressInfo).port
  }

  get connectionCount(): number {
    return this.openTransports.size
  }

  register(torrent: ConnectableTorrent): void {
    for (const infoHash of torrent.infoHashes) {
      this.torrentsByInfoHash.set(infoHashKey(infoHash), torrent)
      this.infoHashByObfuscatedHash.set(infoHashKey(obfuscatedInfoHash(infoHash)), infoHash)
    }
  }

  /** Stops new connections for a torrent. The torrent must close its existing ones. */
  unregister(torrent: ConnectableTorrent): void {
    for (const infoHash of torrent.infoHashes) {
      if (this.torrentsByInfoHash.get(infoHashKey(infoHash)) !== torrent) continue
      this.torrentsByInfoHash.delete(infoHashKey(infoHash))
      this.infoHashByObfuscatedHash.delete(infoHashKey(obfuscatedInfoHash(infoHash)))
    }
  }

  dial(torrent: ConnectableTorrent, candidate: Candidate): void {
    if (this.queuedDials.length >= MAX_QUEUED_DIALS) torrent.onPeerUnreachable(candidate)
    else {
      this.queuedDials.push({ torrent, candidate })
      this.startQueuedDials()
    }
  }

  /** Frees the slot of a closed connection. */
  releaseConnectionSlot(transport: PeerTransport): void {
    if (this.openTransports.delete(transport)) this.startQueuedDials()
  }

  stop(): void {
    this.stopWatchingNetwork()
    this.queuedDials.length = 0
    this.server?.close()
    for (const transport of [...this.openTransports]) transport.close()
  }

  private startQueuedDials(): void {
    // While the bound interface is down, dials wait here, so that the outage does not count against the
    // peers.
    while (
      this.queuedDials.length > 0 &&
      this.network.isUp &&
      this.halfOpenCount < this.limits.maxHalfOpen &&
      this.openTransports.size < this.limits.maxConnections
    ) {
      const { torrent, candidate } = this.queuedDials.shift()!
      if (this.torrentsByInfoHash.get(infoHashKey(torrent.infoHashes[0]!)) !== torrent) continue
      if (torrent.admitsAddress(candidate.address) && !this.network.isBlocked(candidate.address))
        this.connect(torrent, candidate, this.encryption !== 'allow')
      else torrent.onPeerUnreachable(candidate)
    }
  }

  private connect(target: ConnectableTorrent, candidate: Candidate, encrypted: boolean): void {
    this.halfOpenCount++
    let timeout: NodeJS.Timeout | undefined
    let timedOut = false
    const failed = (closedEarly: boolean): void => {
      clearTimeout(timeout)
      this.halfOpenCount--
      // If the peer closed the connection, retry once with the other encryption mode.
      const first = encrypted === (this.encryption === 'prefer')
      const retry = closedEarly && !timedOut && first && this.encryption !== 'require'
      if (retry) this.connect(target, candidate, !encrypted)
      this.releaseConnectionSlot(tcp)
      if (!retry) target.onPeerUnreachable(candidate)
    }
    const callbacks: HandshakeCallbacks<ConnectableTorrent> = {
      findTorrentByInfoHash: (infoHash) => this.findTorrent(infoHash),
      onHandshake: (transport, remoteHandshake, torrent) => {
        clearTimeout(timeout)
        this.halfOpenCount--
        this.replaceTransport(tcp, transport)
        torrent.onHandshakeComplete(transport, remoteHandshake)
        this.startQueuedDials()
      },
      onFailure: (_, closedEarly) => failed(closedEarly),
    }
    const gotNoResponse = { onData: () => {}, onClose: () => failed(false) }
    const tcp = dialTcp(
      this.network,
      candidate.address,
      candidate.port,
      CONNECT_TIMEOUT_MS,
      gotNoResponse,
      () => {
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
            onFailure: () => failed(true),
          })
      },
    )
    this.openTransports.add(tcp)
  }

  private onIncomingConnection(transport: PeerTransport): void {
    const { maxConnections } = this.limits
    if (
      this.network.isBlocked(transport.address) ||
      this.openTransports.size >= maxConnections * (1 - RESERVED_OUTGOING_FRACTION) ||
      !this.admitIncomingHandshake(transport.address)
    ) {
      this.rejectedIncomingCount++
      transport.close()
      return
    }
    this.openTransports.add(transport)
    const caller = { transport, handshakeTimer: setTimeout(() => transport.close(), HANDSHAKE_TIMEOUT_MS) }
    this.pendingIncomingHandshakes.add(caller)
    const cleanUp = (): void => {
      clearTimeout(caller.handshakeTimer)
      this.pendingIncomingHandshakes.delete(caller)
    }
    const onFailure = (): void => {
      cleanUp()
      this.releaseConnectionSlot(transport)
    }
    const callbacks: HandshakeCallbacks<ConnectableTorrent> = {
      findTorrentByInfoHash: (infoHash) => this.findTorrent(infoHash),
      onHandshake: (established, remoteHandshake, torrent) => {
        cleanUp()
        this.replaceTransport(transport, established)
        torrent.onHandshakeComplete(established, remoteHandshake)
      },
      onFailure,
    }
    const onDetected = (isPlaintext: boolean): void => {
      if (!isPlaintext)
        new MseReceiver(
          transport,
          (name) => this.infoHashByObfuscatedHash.get(infoHashKey(name)) ?? null,
          this.encryption === 'require',
          {
            onEstablished: (established, first) =>
              feedInitialBytes(new PeerHandshake(established, null, callbacks), first),
            onFailure,
          },
        )
      else if (this.encryption !== 'require') new PeerHandshake(transport, null, callbacks)
      else transport.close()
    }
    new EncryptionDetector(transport, onDetected, onFailure)
  }

  /**
   * True if another incoming handshake from this address is allowed. Closes the oldest pending one at the
   * total limit.
   */
  private admitIncomingHandshake(address: string): boolean {
    let same = 0
    for (const { transport } of this.pendingIncomingHandshakes) same += Number(transport.address === address)
    if (same >= this.limits.maxIncomingHandshakesPerIp) return false
    const [oldest] = this.pendingIncomingHandshakes
    if (this.pendingIncomingHandshakes.size >= this.limits.maxIncomingHandshakes) oldest!.transport.close()
    return true
  }

  /** Replaces a transport in the set of open connections, such as a TCP transport by its RC4 wrapper. */
  private replaceTransport(before: PeerTransport, after: PeerTransport): void {
    this.openTransports.delete(before)
    this.openTransports.add(after)
  }

  private findTorrent(
    infoHash: Uint8Array,
  ): { localHandshake: Handshake; torrent: ConnectableTorrent } | null {
    const torrent = this.torrentsByInfoHash.get(infoHashKey(infoHash))
    return torrent === undefined ? null : { localHandshake: torrent.localHandshake, torrent }
  }
}

function feedInitialBytes(peerHandshake: PeerHandshake<ConnectableTorrent>, first: Buffer): void {
  if (first.length > 0) peerHandshake.onData(first, 0, first.length)
}
