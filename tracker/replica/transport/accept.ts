// The accepting side of the replica transport: admits incoming connections and dispatches their frames. Only
// direct responses are sent on an accepted connection; all other messages use the connection that this
// replica dialed. Rejects other clusters, removed members and frames with a wrong sender or recipient. A
// member's new connection closes its old one, whose frames would be stale.

import type { Server, Socket } from 'node:net'
import { type MemberName, nameMismatchMessage, namesMatchMember } from './auth/certificates.ts'
import { CA_REMOVAL_GRACE_MS, isCredentialActive, type Security } from './auth/security.ts'
import { type Counters, FramedConnection, newCounters } from './connection.ts'
import { HANDSHAKE_TIMEOUT_MS } from './dial.ts'
import type { FrameWriter } from './frame-writer.ts'
import {
  type Frame,
  HEADER_BYTES,
  HELLO,
  MAX_FRAME_BYTES,
  PING,
  PONG,
  QUERY,
  REJECTED,
  RESPONSE,
  STREAM_BEGIN,
  STREAM_CHUNK,
  STREAM_END,
  WELCOME,
} from './frames/frame.ts'
import {
  decodeHello,
  decodeRejection,
  encodeRejection,
  type Hello,
  type Rejection,
} from './frames/frame-body.ts'
import { CHANNELS, type CompetingIncarnation, type StreamBegin, type StreamSink } from './frames/types.ts'
import { KnownNetworks, networkOf } from './handshake-limits.ts'
import { type ConnectionAuth, createListener, type PortAuth } from './listener.ts'
import type { RejectionLog } from './rejections.ts'
import { IncomingStreams } from './stream.ts'

/** Maximum size of the queued responses on an accepted connection. */
const MAX_QUEUED_BYTES = 4 * 1024 * 1024
/** Idle timeout of an accepted connection. The other side pings many times within it. */
const IDLE_TIMEOUT_MS = 60_000
/** Maximum number of remembered networks in which a replica has authenticated, in either direction. */
const MAX_AUTHENTICATED_NETWORKS = 256

export type AcceptOptions = {
  readonly security: Security
  readonly rejections: RejectionLog
  readonly writer: FrameWriter
  readonly now: () => number
  /** Returns a known member's traffic counters, or null for an unknown one. */
  readonly countersOf: (member: number) => Counters | null
  readonly admit: (hello: Hello, rival: CompetingIncarnation | null) => Rejection | null
  /** Returns a known member's name and host, or null for an unknown one. */
  readonly memberNameOf: (member: number) => MemberName | null
  /**
   * A process that has been silent for longer counts as dead, so another may connect with the same member ID.
   */
  readonly deadAfterMs: number
  /**
   * Called when a member connects for the first time since it started. `from` is its IP address, or '' if the
   * socket is already closed.
   */
  readonly started: (member: number, incarnation: number, from: string) => void
  /**
   * Handles the frames that the transport does not process itself, such as RAFT, BATCH, NOTICE and KEEPALIVE.
   */
  readonly frame: (frame: Frame) => void
  readonly received: () => void
  readonly onIncomingRejected: (from: string, message: string) => void
  readonly stream: (begin: StreamBegin) => StreamSink | Rejection
  readonly onQuery: (query: Uint8Array) => Promise<Uint8Array>
}

type AcceptedConnection = {
  readonly connection: FramedConnection
  readonly auth: ConnectionAuth
  /** Time since which this connection's credentials are no longer trusted, or Infinity. */
  untrustedSinceMs: number
  hello: Hello | null
  streams: IncomingStreams | null
  /**
   * When another process connects with the same member ID, this connection is pinged and that process's nonce
   * is stored here. The pong copies it to `aliveForNonce`.
   */
  pingedForNonce: string
  aliveForNonce: string
}

export class Acceptor {
  /** The replica port's server, and a second one for certificates if they are configured. */
  readonly servers: readonly Server[]
  private readonly options: AcceptOptions
  private readonly acceptedConnections = new Set<AcceptedConnection>()
  /** The latest admitted connection, by member and channel. */
  private readonly newestConnections = new Map<string, { hello: Hello; accepted: AcceptedConnection }>()

  private closing = false
  /**
   * Networks of the members' configured addresses. `authenticatedNetworks` holds those in which a replica has
   * authenticated.
   */
  private memberNetworks: ReadonlySet<string> = new Set()
  private readonly authenticatedNetworks = new KnownNetworks(MAX_AUTHENTICATED_NETWORKS)

  constructor(options: AcceptOptions) {
    this.options = options
    this.servers = authMethodsOf(options.security).map((authMethod) =>
      createListener({
        authMethod,
        isKnown: (network) => this.memberNetworks.has(network) || this.authenticatedNetworks.has(network),
        opened: (socket, auth) => this.open(socket, auth),
        rejected: (from, failure) => this.recordRejection({ from, ...failure }),
      }),
    )
  }

  /**
   * Sets the members' hosts. Their handshakes get a separate limit, so that a flood from elsewhere cannot
   * evict them. A host given by name benefits only after a successful connection.
   */
  setMemberHosts(hosts: readonly string[]): void {
    this.memberNetworks = new Set(hosts.map(networkOf))
  }

  /** Records an address at which a member has authenticated. */
  recordAuthenticated(address: string): void {
    if (address !== '') this.authenticatedNetworks.add(address)
  }

  /** Closes all connections accepted from `member`. */
  drop(member: number, reason: string): void {
    for (const a of [...this.acceptedConnections]) if (a.hello?.from === member) a.connection.close(reason)
  }

  isConnected(member: number, nonce: string): boolean {
    return [...this.acceptedConnections].some(
      ({ hello }) => hello?.from === member && hello.life?.nonce === nonce,
    )
  }

  sweep(nowMs: number): void {
    for (const a of [...this.acceptedConnections]) {
      a.untrustedSinceMs = isCredentialActive(this.options.security, a.auth.credential)
        ? Number.POSITIVE_INFINITY
        : Math.min(a.untrustedSinceMs, nowMs)
      const forMs = nowMs - a.untrustedSinceMs
      if (forMs >= 0 && a.auth.names === null)
        a.connection.close('the network key of the connection was removed')
      else if (forMs >= CA_REMOVAL_GRACE_MS)
        a.connection.close('the CA of the peer certificate is no longer trusted')
      else if (!a.connection.isReadPaused && nowMs - a.connection.lastContactMs > IDLE_TIMEOUT_MS)
        a.connection.close('idle timeout')
    }
  }

  async close(): Promise<void> {
    this.closing = true
    const closed = this.servers.map((s) => new Promise((resolve) => s.close(resolve)))
    for (const a of [...this.acceptedConnections]) a.connection.close('this replica is shutting down')
    await Promise.all(closed)
  }

  private open(socket: Socket, auth: ConnectionAuth): void {
    // The handshake finished after `close`, so nothing else would close this socket.
    if (this.closing) return void socket.destroy()
    const from = socket.remoteAddress ?? 'unknown client'
    this.recordAuthenticated(socket.remoteAddress ?? '')
    const connection = new FramedConnection(socket, MAX_QUEUED_BYTES, newCounters(), this.options.now, {
      frame: (frame) => this.receive(accepted, frame, from),
      read: () => {
        if (accepted.hello !== null) this.options.received()
      },
      closed: (reason) => {
        clearTimeout(timer)
        this.acceptedConnections.delete(accepted)
        accepted.streams?.onConnectionLost(reason)
      },
    })
    const accepted: AcceptedConnection = {
      connection,
      auth,
      untrustedSinceMs: Number.POSITIVE_INFINITY,
      hello: null,
      streams: null,
      pingedForNonce: '',
      aliveForNonce: '',
    }
    const timer = setTimeout(() => {
      if (accepted.hello === null) connection.close('timed out waiting for the HELLO frame')
    }, HANDSHAKE_TIMEOUT_MS)
    this.acceptedConnections.add(accepted)
  }

  private receive(a: AcceptedConnection, frame: Frame, from: string): Promise<void> | undefined {
    if (a.hello === null) {
      if (frame.kind === QUERY) return this.handleQuery(a, frame)
      this.handleHello(a, frame, from)
      return
    }
    const { self } = this.options.writer
    if (frame.from !== a.hello.from || frame.to !== self.id) {
      a.connection.close('received a frame with the wrong sender or recipient')
      return
    }
    switch (frame.kind) {
      case PING:
        this.options.writer.writeEcho(a.connection, PONG, a.hello.from, frame.sentUs)
        return
      case PONG:
        a.aliveForNonce = a.pingedForNonce
        return
      case STREAM_BEGIN:
      case STREAM_CHUNK:
      case STREAM_END:
        return this.handleStreamFrame(a, frame)
      default:
        this.options.frame(frame)
        return
    }
  }

  private handleStreamFrame(a: AcceptedConnection, frame: Frame): Promise<void> | undefined {
    const { writer, stream } = this.options
    a.streams ??= new IncomingStreams(writer, () => a.connection, a.hello!.from, stream)
    try {
      return a.streams.receive(frame)
    } catch (error) {
      a.connection.close((error as Error).message)
      return
    }
  }

  private async handleQuery(a: AcceptedConnection, frame: Frame): Promise<void> {
    const response = await this.options.onQuery(Uint8Array.from(frame.body))
    this.options.writer.writeUnstamped(
      a.connection,
      RESPONSE,
      frame.from,
      response.subarray(0, MAX_FRAME_BYTES - HEADER_BYTES),
    )
    a.connection.finish('answered')
  }

  private handleHello(a: AcceptedConnection, frame: Frame, from: string): void {
    if (frame.kind === REJECTED) {
      this.handleCertificateRejected(a, frame, from)
      return
    }
    const hello = frame.kind === HELLO ? decodeHello(frame.body) : null
    const rejection: Rejection | null =
      hello === null
        ? { code: 'malformed', message: 'the first frame is not a valid HELLO' }
        : this.checkHello(hello, a.auth)
    if (hello === null || rejection !== null) {
      const certificate = rejection!.code === 'certificate'
      const message = certificate ? rejection!.message : `${nameOf(hello)}: ${rejection!.message}`
      if (!TRANSIENT_CODES.includes(rejection!.code))
        this.recordRejection({ from, name: hello?.name, message, certificate })
      this.options.writer.writeUnstamped(a.connection, REJECTED, frame.from, encodeRejection(rejection!))
      a.connection.finish('refused')
      return
    }
    const key = `${hello.from} ${hello.channel}`
    const last = this.newestConnections.get(key)
    last?.accepted.connection.close('superseded by a newer connection')
    for (const rival of this.competingConnections(hello))
      rival.connection.close('superseded by another incarnation of this member')
    const isNewIncarnation = !CHANNELS.some((c) => {
      const known = this.newestConnections.get(`${hello.from} ${c}`)?.hello
      return known?.incarnation === hello.incarnation && isSameIncarnation(known, hello)
    })
    this.newestConnections.set(key, { hello, accepted: a })
    this.options.rejections.clearFor(from, hello.name, a.auth.names === null ? 'key' : 'certificate')
    a.hello = hello
    a.connection.counters = this.options.countersOf(hello.from) ?? a.connection.counters
    a.connection.setMaxBodyBytes(MAX_FRAME_BYTES - HEADER_BYTES)
    if (isNewIncarnation)
      this.options.started(hello.from, hello.incarnation, a.connection.socket.remoteAddress ?? '')
    this.options.writer.writeUnstamped(a.connection, WELCOME, hello.from)
  }

  /**
   * Handles a client that rejects this replica's certificate: records its reason and closes the connection.
   */
  private handleCertificateRejected(a: AcceptedConnection, frame: Frame, from: string): void {
    const { message = 'no reason given' } = decodeRejection(frame.body) ?? {}
    this.recordRejection({ from, name: a.auth.names?.[0]?.split('.')[0], message, certificate: true })
    a.connection.close('the peer rejected the certificate of this replica')
  }

  private checkHello(hello: Hello, { names }: ConnectionAuth): Rejection | null {
    const { self } = this.options.writer
    const who = this.options.memberNameOf(hello.from) ?? { name: hello.name, host: hostOf(hello.address) }
    if (names !== null && !namesMatchMember(names, who))
      return { code: 'certificate', message: nameMismatchMessage(names, who) }
    if (self.clusterId === '')
      return { code: 'no cluster yet', message: `"${self.name}" does not belong to a cluster yet` }
    if (hello.clusterId !== self.clusterId)
      return {
        code: 'wrong cluster',
        message: `"${self.name}" belongs to cluster ${self.clusterId}, not to ${hello.clusterId || 'none'}`,
      }
    if (hello.to !== self.id)
      return {
        code: 'wrong member',
        message: `expected member ${hello.to} at this address, but found "${self.name}" (member ${self.id})`,
      }
    const last = this.newestConnections.get(`${hello.from} ${hello.channel}`)?.hello
    const older =
      last !== undefined &&
      isSameIncarnation(last, hello) &&
      (hello.incarnation < last.incarnation ||
        (hello.incarnation === last.incarnation && hello.dial <= last.dial))
    if (older) return { code: 'superseded', message: 'a newer connection already exists' }
    const nowMs = this.options.now()
    const rivals = this.competingConnections(hello).filter(
      (r) => nowMs - r.connection.lastContactMs <= this.options.deadAfterMs,
    )
    const nonce = hello.life?.nonce ?? ''
    const alive = rivals.some((r) => r.aliveForNonce === nonce)
    const rejection = this.options.admit(hello, rivals.length === 0 ? null : { alive })
    if (rejection?.code === 'held')
      for (const rival of rivals) {
        rival.pingedForNonce = nonce
        this.options.writer.writeUnstamped(rival.connection, PING, hello.from)
      }
    return rejection
  }

  /** Returns the connections of other processes that use the same member ID as `hello`. */
  private competingConnections(hello: Hello): AcceptedConnection[] {
    if (hello.life === undefined) return []
    return [...this.acceptedConnections].filter(
      (a) => a.hello?.from === hello.from && !isSameIncarnation(a.hello, hello),
    )
  }

  private recordRejection(dial: Parameters<RejectionLog['add']>[0]): void {
    this.options.rejections.add(dial, this.options.now())
    this.options.onIncomingRejected(dial.from, dial.message)
  }
}

/**
 * Returns true if two HELLO frames may come from the same process. One without a nonce (version 0.1.0)
 * matches any.
 */
const isSameIncarnation = (a: Hello, b: Hello): boolean =>
  a.life === undefined || b.life === undefined || a.life.nonce === b.life.nonce

/**
 * Codes of transient rejections, which are not recorded. 'held' means that the dialer must wait while this
 * replica checks whether another process with the same member ID is still running.
 */
const TRANSIENT_CODES: readonly string[] = ['superseded', 'held', 'no cluster yet']

const nameOf = (hello: Hello | null): string =>
  hello === null ? 'unknown client' : `"${hello.name}" (member ${hello.from})`

/** Strips the port from `host:port`. */
const hostOf = (address = ''): string => address.replace(/:\d+$/, '')

/** Returns the authentication method of each port. The second port is for certificates. */
const authMethodsOf = (security: Security): readonly PortAuth[] => {
  if (security === 'plain') return [{ kind: 'plain' }]
  const { keys, certificates } = security
  if (certificates === undefined || certificates === null) return [{ kind: 'keys', keys }]
  const certificateAuth: PortAuth = { kind: 'certificates', pem: certificates.pem }
  return [certificates.required ? certificateAuth : { kind: 'keys', keys }, certificateAuth]
}
