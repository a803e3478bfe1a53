// The connection manager. It owns the process's one peer listener and all outgoing connections, and passes a
// connection to its torrent after the handshake. At the connection limits, outgoing connections wait and
// incoming ones are closed.

import type { AddressInfo, Server } from 'node:net'
import type { Duplex } from 'node:stream'
import { ipNetworkKeyOf } from '@skep/runtime/limits/handshake-limits.ts'
import type { Settings } from '@skep/wire/agent/settings.ts'
import type { Handshake } from '@skep/wire/bittorrent/peer-wire.ts'
import { KeyedRateLimiter } from '@skep/wire/rate-limit.ts'
import { DIRECT_NETWORK, type Network } from '../network/network.ts'
import {
  DIAL_PLANS,
  type DialPlan,
  dialWithPlan,
  isLocalPeer,
  TcpPreference,
} from '../network/transport/dial.ts'
import { dialTcp, listenTcp } from '../network/transport/tcp.ts'
import type { PeerTransport } from '../network/transport/transport.ts'
import { UtpEndpoint } from '../network/transport/utp.ts'
import type { UdpPort } from '../network/udp-port.ts'
import type { Candidate } from '../torrent/state/events.ts'
import { obfuscatedInfoHash } from './encryption/keys.ts'
import { MseInitiator, MseReceiver } from './encryption/mse-handshake.ts'
import { EncryptionDetector, type HandshakeCallbacks, PeerHandshake } from './handshake.ts'
import { respondToAnnounce } from './self-tracker.ts'

/** A torrent as the connection manager sees it. */
export type ConnectableTorrent = {
  /** Called when a peer announces to the peer port that it has completed its download. */
  onPeerFinished?(address: string): void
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
  onPeerUnreachable?(candidate: Candidate): void
  /** Called after `onPeerUnreachable` if no connection could be opened, as with a peer behind a NAT. */
  requestHolePunch?(candidate: Candidate): void
}

/**
 * Policy for Message Stream Encryption.
 * - `allow`: accept it, and use it for a retry if a peer refuses a plaintext handshake.
 * - `prefer`: try it first on outgoing connections.
 * - `require`: never use plaintext.
 */
export type EncryptionPolicy = Settings['encryption']

const DEFAULT_CONNECTION_LIMITS = {
  /** Maximum number of connections across all torrents, including half-open ones. */
  maxConnections: 1000,
  /** Maximum number of outgoing connections that have not completed the handshake. */
  maxHalfOpen: 50,
  /**
   * Maximum number of incoming connections that have not completed the handshake. The oldest is closed first.
   */
  maxIncomingHandshakes: 100,
  /** Maximum number of incoming connections from one IP address that have not completed the handshake. */
  maxIncomingHandshakesPerIp: 8,
}

export type ConnectionLimits = Readonly<typeof DEFAULT_CONNECTION_LIMITS>
/**
 * Limits the accepted TCP connections per address, or per /64 for IPv6 outside the local network. A host that
 * reconnects whenever it is rejected would otherwise take memory and CPU from the transfers. uTP is exempt,
 * because a spoofed ST_SYN could use up the share of another host.
 */
const ACCEPT_LIMITS = { burst: 1000, refillMs: 10, maxDebt: 1000 }
/** A connection that its torrent rejects counts as this many further connections, if need be as debt. */
const REJECTION_WEIGHT = 9
/** Share of the connection limit that is reserved for outgoing connections. */
const RESERVED_OUTGOING_FRACTION = 0.1
const CONNECT_TIMEOUT_MS = 10_000
/** Maximum time from connecting to the end of the peer's handshake. */
const HANDSHAKE_TIMEOUT_MS = 10_000
const HTTP_REQUEST = /^(?:GET|HEAD) \/(announce\?)?/
/** Node's HTTP server keeps each further request of a connection in memory. */
export const MAX_HTTP_REQUEST_BYTES = 20_000
/** Maximum number of queued dials. Further candidates are reported as unreachable and may be retried. */
const MAX_QUEUED_DIALS = 2000
/** Maximum number of concurrent hole punches. They cannot wait in the queue, because the peer dials now. */
const MAX_HOLE_PUNCHES = 16
/** The UDP socket buffer size to request. The default of Linux holds only about 90 packets. */
const UDP_BUFFER_BYTES = 4 * 1024 * 1024

/** The port to announce through a proxy if none is configured. Trackers do not list a peer with port 0. */
const PROXIED_ANNOUNCE_PORT = 6881

function infoHashKey(infoHash: Uint8Array): string {
  return infoHash.toBase64()
}

/** An open connection, or a dial that has not yet opened one. */
type ConnectionSlot = Pick<PeerTransport, 'close'>

type ConnectAttempt = {
  readonly plan: DialPlan
  readonly encrypted: boolean
  readonly onSuccess?: () => void
  /** `wasOpened` is true if a connection was opened and its handshake failed. */
  readonly onFailure: (wasOpened: boolean) => void
}

type PendingIncomingHandshake = { readonly transport: PeerTransport; readonly handshakeTimer: NodeJS.Timeout }

export class ConnectionManager {
  readonly limits: ConnectionLimits
  /** The policy for new connections. */
  encryption: EncryptionPolicy
  private readonly network: Network
  private readonly stopWatchingNetwork: () => void
  private readonly torrents = new Map<string, ConnectableTorrent>()
  /** Maps the obfuscated hashes used in MSE handshakes to infohashes. */
  private readonly keysByObfuscatedKey = new Map<string, string>()
  private readonly queuedDials: { torrent: ConnectableTorrent; candidate: Candidate }[] = []
  private readonly openTransports = new Set<ConnectionSlot>()
  private readonly pendingIncomingHandshakes = new Set<PendingIncomingHandshake>()
  private readonly acceptLimiter = new KeyedRateLimiter<string>(ACCEPT_LIMITS)
  private readonly tcpPreference = new TcpPreference()
  /** The running hole punches, each as infohash, address and port. */
  private readonly holePunchKeys = new Set<string>()
  private isStopped = false
  private halfOpenCount = 0
  private server: Server | null = null
  /** The uTP connections, or null if uTP is off. */
  utp: UtpEndpoint | null = null
  /** True once a torrent has a short link. The port then serves HTTP announces and `onHttpConnection`. */
  respondsToHttp = false
  /** The connection has the limits of an unfinished handshake until the callback calls `admit`. */
  onHttpConnection?: (stream: Duplex, address: string, admit: () => void) => void
  /** Called with the remote address of each accepted TCP connection, before its handshake. */
  onTcpAccepted: (address: string) => void = () => {}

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
    this.server = await listenTcp(this.network, host, port, this.tryAccept, (transport) => {
      this.onTcpAccepted(transport.address)
      this.onIncomingConnection(transport)
    })
    previous?.close()
    // The UDP port moves too, which ends uTP connections. Close them now instead of at their timeout.
    for (const slot of [...this.openTransports]) if ('isUtp' in slot && slot.isUtp) slot.close()
    return (this.server.address() as AddressInfo).port
  }

  /** Starts accepting and dialing uTP connections (BEP 29) on this port. */
  enableUtp(udpPort: UdpPort): void {
    const utp = new UtpEndpoint({
      send: (bytes, port, address) => udpPort.send(bytes, port, address),
      shouldRefuse: (address, syn) => this.isStopped || this.tcpPreference.shouldRefuse(address, syn),
      accept: (transport) => this.onIncomingConnection(transport),
    })
    udpPort.prepareForBulkTraffic(UDP_BUFFER_BYTES)
    udpPort.onMessage((bytes, address, port) => utp.receiveDatagram(bytes, address, port))
    this.utp = utp
  }

  register(torrent: ConnectableTorrent): void {
    for (const infoHash of torrent.infoHashes) {
      const key = infoHashKey(infoHash)
      this.torrents.set(key, torrent)
      this.keysByObfuscatedKey.set(infoHashKey(obfuscatedInfoHash(infoHash)), key)
    }
  }

  /** Stops new connections for a torrent. The torrent must close its existing ones. */
  unregister(torrent: ConnectableTorrent): void {
    for (const infoHash of torrent.infoHashes) {
      if (this.torrents.get(infoHashKey(infoHash)) !== torrent) continue
      this.torrents.delete(infoHashKey(infoHash))
      this.keysByObfuscatedKey.delete(infoHashKey(obfuscatedInfoHash(infoHash)))
    }
  }

  dial(torrent: ConnectableTorrent, candidate: Candidate): void {
    if (this.queuedDials.length >= MAX_QUEUED_DIALS) torrent.onPeerUnreachable?.(candidate)
    else {
      this.queuedDials.push({ torrent, candidate })
      this.startQueuedDials()
    }
  }

  /** Dials by uTP at once, because a relay has told the peer to do the same (BEP 55). Failures are silent. */
  punchHole(torrent: ConnectableTorrent, endpoint: Candidate): void {
    const { holePunchKeys } = this
    const key = `${infoHashKey(torrent.infoHashes[0]!)} ${endpoint.address} ${endpoint.port}`
    if (holePunchKeys.has(key) || holePunchKeys.size >= MAX_HOLE_PUNCHES) return
    if (this.openTransports.size >= this.limits.maxConnections || !this.mayDial(torrent, endpoint)) return
    holePunchKeys.add(key)
    const onEnd = (): void => void holePunchKeys.delete(key)
    const encrypted = this.encryption !== 'allow'
    this.connect(torrent, endpoint, {
      plan: DIAL_PLANS.holePunch,
      encrypted,
      onSuccess: onEnd,
      onFailure: onEnd,
    })
  }

  /** Frees the slot of a closed connection. */
  releaseConnectionSlot(transport: ConnectionSlot): void {
    if (this.openTransports.delete(transport)) this.startQueuedDials()
  }

  stop(): void {
    this.isStopped = true
    this.stopWatchingNetwork()
    this.queuedDials.length = 0
    this.server?.close()
    for (const transport of [...this.openTransports]) transport.close()
    this.utp?.stop()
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
      if (this.torrents.get(infoHashKey(torrent.infoHashes[0]!)) !== torrent) continue
      const onFailure = (wasOpened: boolean): void => {
        torrent.onPeerUnreachable?.(candidate)
        if (!wasOpened) torrent.requestHolePunch?.(candidate)
      }
      if (!this.mayDial(torrent, candidate)) torrent.onPeerUnreachable?.(candidate)
      else
        this.connect(torrent, candidate, {
          plan: this.planFor(candidate),
          encrypted: this.encryption !== 'allow',
          onFailure,
        })
    }
  }

  private mayDial(torrent: ConnectableTorrent, { address }: Candidate): boolean {
    return torrent.admitsAddress(address) && !this.network.isBlocked(address)
  }

  private planFor({ address }: Candidate): DialPlan {
    // The UDP port drops datagrams from addresses with a zone ID.
    if (this.utp === null || address.includes('%')) return DIAL_PLANS.tcpOnly
    return isLocalPeer(address) ? DIAL_PLANS.preferTcp : DIAL_PLANS.preferUtp
  }

  /** Opens a connection and runs the handshake. */
  private connect(target: ConnectableTorrent, candidate: Candidate, attempt: ConnectAttempt): void {
    this.halfOpenCount++
    const { address, port } = candidate
    const { network, utp } = this
    const dial = dialWithPlan(
      attempt.plan,
      {
        tcp: (...callbacks) => dialTcp(network, address, port, CONNECT_TIMEOUT_MS, ...callbacks),
        utp: (...callbacks) => utp!.dial(address, port, attempt.plan.utpTimeoutMs, ...callbacks),
      },
      (transport) => {
        if (transport === null) {
          this.halfOpenCount--
          this.releaseConnectionSlot(dial)
          attempt.onFailure(false)
        } else {
          this.replaceTransport(dial, transport)
          this.startOutgoingHandshake(target, transport, attempt)
        }
      },
    )
    this.openTransports.add(dial)
  }

  private startOutgoingHandshake(
    target: ConnectableTorrent,
    opened: PeerTransport,
    attempt: ConnectAttempt,
  ): void {
    let timedOut = false
    const timeout = setTimeout(() => {
      timedOut = true
      opened.close()
    }, HANDSHAKE_TIMEOUT_MS)
    const failed = (wasRefused: boolean): void => {
      clearTimeout(timeout)
      this.halfOpenCount--
      const retry = timedOut || wasRefused ? this.retryOf(attempt, opened, timedOut) : null
      if (retry !== null && !this.isStopped) this.connect(target, opened, retry)
      this.releaseConnectionSlot(opened)
      if (retry === null) attempt.onFailure(true)
    }
    const callbacks: HandshakeCallbacks<ConnectableTorrent> = {
      findTorrentByInfoHash: (infoHash) => this.findTorrent(infoHash, opened.address),
      onHandshake: (transport, remoteHandshake, torrent) => {
        clearTimeout(timeout)
        this.halfOpenCount--
        this.replaceTransport(opened, transport)
        attempt.onSuccess?.()
        torrent.onHandshakeComplete(transport, remoteHandshake)
        this.startQueuedDials()
      },
      onFailure: (_, wasRefused) => failed(wasRefused),
    }
    const infoHash = target.infoHashes[0]!
    if (!attempt.encrypted) new PeerHandshake(opened, infoHash, callbacks)
    else
      new MseInitiator(opened, infoHash, this.encryption === 'require', {
        onEstablished: (transport, first) =>
          feedInitialBytes(new PeerHandshake(transport, infoHash, callbacks), first),
        onFailure: () => failed(true),
      })
  }

  /** Returns the attempt to make after a handshake timed out or the peer refused it, or null to give up. */
  private retryOf(
    attempt: ConnectAttempt,
    { isUtp }: PeerTransport,
    timedOut: boolean,
  ): ConnectAttempt | null {
    const { plan, encrypted } = attempt
    // Some firewalls let the start of a uTP connection pass and block the rest.
    if (timedOut)
      return isUtp && plan === DIAL_PLANS.preferUtp ? { ...attempt, plan: DIAL_PLANS.tcpOnly } : null
    if (encrypted === (this.encryption === 'prefer') && this.encryption !== 'require')
      return { ...attempt, encrypted: !encrypted }
    // With TCP turned off, libtorrent still accepts TCP connections and then closes them.
    if (isUtp || plan !== DIAL_PLANS.preferTcp) return null
    return { ...attempt, plan: DIAL_PLANS.localUtpOnly, encrypted: this.encryption !== 'allow' }
  }

  private readonly tryAccept = (address: string): boolean =>
    this.acceptLimiter.tryTake(acceptKeyOf(address), performance.now())

  private onIncomingConnection(transport: PeerTransport): void {
    const { maxConnections } = this.limits
    if (!transport.isUtp) this.tcpPreference.onTcpConnection(transport.address)
    if (
      this.network.isBlocked(transport.address) ||
      this.openTransports.size >= maxConnections * (1 - RESERVED_OUTGOING_FRACTION) ||
      !this.admitIncomingHandshake(transport.address)
    ) {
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
      findTorrentByInfoHash: (infoHash) => this.findTorrent(infoHash, transport.address),
      onHandshake: (established, remoteHandshake, torrent) => {
        cleanUp()
        this.replaceTransport(transport, established)
        torrent.onHandshakeComplete(established, remoteHandshake)
        if (!transport.isUtp && !this.openTransports.has(established))
          this.acceptLimiter.take(acceptKeyOf(transport.address), performance.now(), REJECTION_WEIGHT)
      },
      onFailure,
    }
    const onDetected = (isPlaintext: boolean, first: Buffer): void => {
      const [http, announce] = (this.respondsToHttp && HTTP_REQUEST.exec(first.toString('latin1'))) || []
      if (announce)
        respondToAnnounce(transport, (infoHash, isCompleted) => {
          const found = this.findTorrent(infoHash, transport.address)
          // Transmission disconnects from seeders before it has sent its last `have`.
          if (isCompleted) found?.torrent.onPeerFinished?.(transport.address)
          return found !== null
        })
      else if (http && transport.toStream)
        this.onHttpConnection!(transport.toStream(MAX_HTTP_REQUEST_BYTES), transport.address, cleanUp)
      else if (!isPlaintext)
        new MseReceiver(
          transport,
          (name) => {
            const key = this.keysByObfuscatedKey.get(infoHashKey(name))
            return key === undefined ? null : Uint8Array.fromBase64(key)
          },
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
  private replaceTransport(before: ConnectionSlot, after: PeerTransport): void {
    this.openTransports.delete(before)
    this.openTransports.add(after)
  }

  /** A torrent does not respond to the handshake of an address that it does not admit. */
  private findTorrent(
    infoHash: Uint8Array,
    address: string,
  ): { localHandshake: Handshake; torrent: ConnectableTorrent } | null {
    const torrent = this.torrents.get(infoHashKey(infoHash))
    return torrent?.admitsAddress(address) ? { localHandshake: torrent.localHandshake, torrent } : null
  }
}

function feedInitialBytes(peerHandshake: PeerHandshake<ConnectableTorrent>, first: Buffer): void {
  if (first.length > 0) peerHandshake.onData(first, 0, first.length)
}

function acceptKeyOf(address: string): string {
  return isLocalPeer(address) ? address : ipNetworkKeyOf(address)
}
