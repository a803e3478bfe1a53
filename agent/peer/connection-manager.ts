// The connection manager. It owns the process's one peer listener and all outgoing connections, and passes a
// connection to its torrent after the handshake. At the connection limits, outgoing connections wait and
// incoming ones are closed.

import type { Server } from 'node:net'
import type { Handshake } from '@skep/wire/bittorrent/peer-wire.ts'
import type { Candidate } from '../torrent/state/events.ts'
import { MseInitiator, MseReceiver } from './encryption/mse-handshake.ts'
import { obfuscatedInfoHash } from './encryption/keys.ts'
import { type HandshakeCallbacks, PeerHandshake, ProtocolDetector } from './handshake.ts'
import type { PeerTransport } from './transport/transport.ts'
import { dialTcp, listenTcp } from './transport/tcp.ts'

/** A torrent as the connection manager sees it. */
export type ConnectableTorrent = {
  /**
   * 20 bytes each: the v1 infohash and the truncated v2 infohash (BEP 52). Outgoing connections use the
   * first.
   */
  readonly infoHashes: readonly Uint8Array[]
  /** Our handshake for this torrent. */
  readonly handshake: Handshake
  /** True if the torrent accepts a connection with this address. */
  admits(address: string): boolean
  met(messenger: PeerTransport, remoteHandshake: Handshake): void
  unreachable(candidate: Candidate): void
}

/**
 * Policy for Message Stream Encryption.
 * - `allow`: accept it, and use it for a retry if a peer closes a plaintext handshake.
 * - `prefer`: try it first on outgoing connections.
 * - `require`: never use plaintext.
 */
export type Encryption = 'allow' | 'prefer' | 'require'

export type ConnectionLimits = {
  /** Maximum number of connections across all torrents, including half-open ones. */
  readonly connectionsMost: number
  /** Maximum number of outgoing connections that have not completed the handshake. */
  readonly halfOpenMost: number
  /**
   * Maximum number of incoming connections that have not completed the handshake. The oldest is closed first.
   */
  readonly callersMost: number
  /** The same limit per IP address. */
  readonly callersMostOfAddress: number
}

const LIMITS: ConnectionLimits = {
  connectionsMost: 1000,
  halfOpenMost: 50,
  callersMost: 100,
  callersMostOfAddress: 8,
}
/** Share of the connection limit that is reserved for outgoing connections. */
const OUTGOING_SHARE = 0.1
const CONNECT_TIMEOUT_MS = 10_000
/** Time from connecting to the end of the peer's handshake. */
const HANDSHAKE_TIMEOUT_MS = 10_000
/** Maximum number of queued dials. Further candidates are reported as unreachable and may be retried. */
const MAX_QUEUED_DIALS = 2000

const keyOf = (infoHash: Uint8Array): string => Buffer.from(infoHash).toString('latin1')

type PendingIncoming = { readonly messenger: PeerTransport; readonly late: NodeJS.Timeout }

export class ConnectionManager {
  private readonly limits: ConnectionLimits
  private readonly encryption: Encryption
  private readonly torrents = new Map<string, ConnectableTorrent>()
  /** Maps the obfuscated hashes used in MSE handshakes to infohashes. */
  private readonly byObfuscatedHash = new Map<string, Uint8Array>()
  private readonly waiting: { party: ConnectableTorrent; candidate: Candidate }[] = []
  private readonly transports = new Set<PeerTransport>()
  private readonly pendingIncoming = new Set<PendingIncoming>()
  private halfOpen = 0
  private server: Server | null = null
  /** Number of incoming connections rejected by a limit, for metrics. */
  refused = 0

  constructor(limits: Partial<ConnectionLimits> = {}, encryption: Encryption = 'allow') {
    this.limits = { ...LIMITS, ...limits }
    this.encryption = encryption
  }

  /** Resolves to the bound port, or rejects if binding fails. */
  async listen(host: string, port: number): Promise<number> {
    this.server = await listenTcp(host, port, (messenger) => this.onIncoming(messenger))
    return (this.server.address() as { port: number }).port
  }

  get connections(): number {
    return this.transports.size
  }

  join(party: ConnectableTorrent): void {
    for (const infoHash of party.infoHashes) {
      this.torrents.set(keyOf(infoHash), party)
      this.byObfuscatedHash.set(keyOf(obfuscatedInfoHash(infoHash)), infoHash)
    }
  }

  /** Stops new connections for a torrent. The torrent must close its existing ones. */
  leave(party: ConnectableTorrent): void {
    for (const infoHash of party.infoHashes) {
      if (this.torrents.get(keyOf(infoHash)) !== party) continue
      this.torrents.delete(keyOf(infoHash))
      this.byObfuscatedHash.delete(keyOf(obfuscatedInfoHash(infoHash)))
    }
  }

  dial(party: ConnectableTorrent, candidate: Candidate): void {
    if (this.waiting.length >= MAX_QUEUED_DIALS) party.unreachable(candidate)
    else {
      this.waiting.push({ party, candidate })
      this.dialNext()
    }
  }

  /** Frees the slot of a closed connection. */
  release(messenger: PeerTransport): void {
    if (this.transports.delete(messenger)) this.dialNext()
  }

  stop(): void {
    this.waiting.length = 0
    this.server?.close()
    for (const messenger of [...this.transports]) messenger.close()
  }

  private dialNext(): void {
    while (
      this.waiting.length > 0 &&
      this.halfOpen < this.limits.halfOpenMost &&
      this.transports.size < this.limits.connectionsMost
    ) {
      const { party, candidate } = this.waiting.shift()!
      if (this.torrents.get(keyOf(party.infoHashes[0]!)) !== party) continue
      if (party.admits(candidate.address)) this.connect(party, candidate, this.encryption !== 'allow')
      else party.unreachable(candidate)
    }
  }

  private connect(party: ConnectableTorrent, candidate: Candidate, encrypted: boolean): void {
    this.halfOpen++
    let late: NodeJS.Timeout | undefined
    let timedOut = false
    const failed = (hungUp: boolean): void => {
      clearTimeout(late)
      this.halfOpen--
      // If the peer closed the connection, retry once with the other encryption mode.
      const first = encrypted === (this.encryption === 'prefer')
      const retry = hungUp && !timedOut && first && this.encryption !== 'require'
      if (retry) this.connect(party, candidate, !encrypted)
      this.release(tcp)
      if (!retry) party.unreachable(candidate)
    }
    const met: HandshakeCallbacks<ConnectableTorrent> = {
      answer: (infoHash) => this.lookup(infoHash),
      met: (messenger, remoteHandshake, torrent) => {
        clearTimeout(late)
        this.halfOpen--
        this.replace(tcp, messenger)
        torrent.met(messenger, remoteHandshake)
        this.dialNext()
      },
      failed: (_, hungUp) => failed(hungUp),
    }
    const unanswered = { bytes: () => {}, closed: () => failed(false) }
    const tcp = dialTcp(candidate.address, candidate.port, CONNECT_TIMEOUT_MS, unanswered, () => {
      late = setTimeout(() => {
        timedOut = true
        tcp.close()
      }, HANDSHAKE_TIMEOUT_MS)
      const infoHash = party.infoHashes[0]!
      if (!encrypted) new PeerHandshake(tcp, infoHash, met)
      else
        new MseInitiator(tcp, infoHash, this.encryption === 'require', {
          agreed: (messenger, first) => feedInitialBytes(new PeerHandshake(messenger, infoHash, met), first),
          failed: () => failed(true),
        })
    })
    this.transports.add(tcp)
  }

  private onIncoming(messenger: PeerTransport): void {
    const { connectionsMost } = this.limits
    if (
      this.transports.size >= connectionsMost * (1 - OUTGOING_SHARE) ||
      !this.admitIncoming(messenger.address)
    ) {
      this.refused++
      messenger.close()
      return
    }
    this.transports.add(messenger)
    const caller = { messenger, late: setTimeout(() => messenger.close(), HANDSHAKE_TIMEOUT_MS) }
    this.pendingIncoming.add(caller)
    const over = (): void => {
      clearTimeout(caller.late)
      this.pendingIncoming.delete(caller)
    }
    const failed = (): void => {
      over()
      this.release(messenger)
    }
    const met: HandshakeCallbacks<ConnectableTorrent> = {
      answer: (infoHash) => this.lookup(infoHash),
      met: (through, remoteHandshake, torrent) => {
        over()
        this.replace(messenger, through)
        torrent.met(through, remoteHandshake)
      },
      failed,
    }
    const onDetected = (plain: boolean): void => {
      if (!plain)
        new MseReceiver(
          messenger,
          (name) => this.byObfuscatedHash.get(keyOf(name)) ?? null,
          this.encryption === 'require',
          {
            agreed: (through, first) => feedInitialBytes(new PeerHandshake(through, null, met), first),
            failed,
          },
        )
      else if (this.encryption !== 'require') new PeerHandshake(messenger, null, met)
      else messenger.close()
    }
    new ProtocolDetector(messenger, onDetected, failed)
  }

  /**
   * True if another incoming handshake from this address is allowed. Closes the oldest pending one at the
   * total limit.
   */
  private admitIncoming(address: string): boolean {
    let same = 0
    for (const { messenger } of this.pendingIncoming) same += Number(messenger.address === address)
    if (same >= this.limits.callersMostOfAddress) return false
    const [oldest] = this.pendingIncoming
    if (this.pendingIncoming.size >= this.limits.callersMost) oldest!.messenger.close()
    return true
  }

  /** Tracks the encrypted wrapper in place of its underlying transport. */
  private replace(before: PeerTransport, after: PeerTransport): void {
    this.transports.delete(before)
    this.transports.add(after)
  }

  private lookup(infoHash: Uint8Array): { handshake: Handshake; torrent: ConnectableTorrent } | null {
    const torrent = this.torrents.get(keyOf(infoHash))
    return torrent === undefined ? null : { handshake: torrent.handshake, torrent }
  }
}

function feedInitialBytes(peerHandshake: PeerHandshake<ConnectableTorrent>, first: Buffer): void {
  if (first.length > 0) peerHandshake.bytes(first, 0, first.length)
}
