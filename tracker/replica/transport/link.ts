// One outgoing connection to one member on one channel: dials, sends the hello, pings, and redials. Each side
// sends on the connections that it dialed and only responds on accepted ones. Simultaneous dials therefore
// never conflict, and a one-way partition is detected as such.
//
// If a member has just connected from some address, that address is tried first, because cached DNS records
// may be stale. A connection authenticated by key is replaced by one with certificates once the other side
// accepts them. Unsent frames are not kept: Raft retransmits its messages, and batches are resent.

import type { LookupFunction, Socket } from 'node:net'
import { backoffMs } from './backoff.ts'
import { dial } from './dial.ts'
import { type Frame, HEADER_BYTES, HELLO, MAX_FRAME_BYTES, PING, PONG, REFUSED, WELCOME } from './frames/frame.ts'
import { decodeRejection, encodeHello, type Rejection } from './frames/frame-body.ts'
import type { FrameWriter } from './frame-writer.ts'
import {
  CA_REMOVAL_GRACE_MS,
  type DialFailure,
  type DialRoute,
  isCredentialActive,
  moreInformativeFailure,
  nextRoute,
  type Proof,
  routesTo,
  type Security,
} from './auth/security.ts'
import { type Address, BULK, type Channel, type Peer } from './frames/types.ts'
import { type Counters, Wire } from './connection.ts'

/** Time limit from the DNS lookup to the WELCOME frame. */
export const CONNECT_MS = 3000
/** Multiplier of the bulk channel's liveness timeout, because its responses queue behind chunks. */
const BULK_TIMEOUT_FACTOR = 10
/**
 * Delays before trying certificates again while the key still works: after no response, and after a
 * certificate was rejected.
 */
const RETRY_AFTER_SILENCE_MS = 5000
const RETRY_AFTER_REJECTION_MS = 60_000

export type LinkOptions = {
  readonly peer: Peer
  readonly channel: Channel
  readonly pen: FrameWriter
  readonly counters: Counters
  readonly security: Security
  readonly lookup?: LookupFunction | undefined
  readonly now: () => number
  /** Returns a random number in [0, 1). */
  readonly random: () => number
  readonly queueBytes: number
  /** A connection that is silent for this long is closed. */
  readonly deadMs: number
  readonly up: () => void
  readonly down: (reason: string) => void
  readonly refused: (refusal: Rejection) => void
  /** Returns the peer's advertised certificate-only port, or 0 if there is none. */
  readonly tlsPort: () => number
  /** Called if the peer has another network key or a certificate is rejected. */
  readonly untrusted: (failure: DialFailure, way: DialRoute) => void
  readonly changed: () => void
  /** Handles frames received on this connection after the handshake. */
  readonly reply: (frame: Frame) => void
}

/** Codes of transient rejections. */
const TRANSIENT_CODES: readonly string[] = ['cut by a fault on request', 'no cluster yet', 'held']

export type LinkState = 'stopped' | 'dialing' | 'up' | 'refused'

export class Link {
  readonly o: LinkOptions
  state: LinkState = 'stopped'
  /** The connection once it has been welcomed, otherwise null. */
  wire: Wire | null = null
  /** The reason for the last failure or disconnect. */
  lastError = ''
  connects = 0
  private socket: Socket | null = null
  private timer: ReturnType<typeof setTimeout> | undefined
  /** Number of the current dial attempt. Callbacks of older attempts are ignored. */
  private attempt = 0
  private failures = 0
  /** The routes of this round of dials. `tried` is the index of the current one. */
  private routes: readonly DialRoute[] = []
  private tried = 0
  private failed: DialFailure | null = null
  private proof: Proof = ''
  /** Certificates are not tried before this time if another route exists. */
  private certificatesFromMs = Number.NEGATIVE_INFINITY
  /** Time since which this connection's credentials are no longer trusted, or Infinity. */
  private untrustedSinceMs = Number.POSITIVE_INFINITY
  private delay = 0
  /** An address at which the peer was just seen, or null. It is dialed once. */
  private seenAt: Address | null = null
  /** An alternative address, which every second dial uses. */
  private elsewhere: Address | null
  /** The address of the current dial. */
  private at: Address

  constructor(options: LinkOptions) {
    this.o = options
    this.elsewhere = options.peer.elsewhere ?? null
    this.at = options.peer.address
  }

  start(): void {
    if (this.state === 'stopped') this.dial()
  }

  /**
   * Redials at `host`, from which the peer has just connected, unless the link is up or already dialing
   * there.
   */
  meet(host: string): void {
    if (this.state === 'stopped' || this.state === 'up' || this.socket?.remoteAddress === host) return
    this.redialAt({ host, port: (this.elsewhere ?? this.o.peer.address).port })
  }

  /**
   * Sets the alternative address, or clears it with null. A new address is dialed immediately if the link is
   * down.
   */
  moved(elsewhere: Address | null): void {
    const { host = '', port = 0 } = this.elsewhere ?? {}
    this.elsewhere = elsewhere
    if (elsewhere === null || (elsewhere.host === host && elsewhere.port === port)) return
    if (this.state !== 'stopped' && this.state !== 'up') this.redialAt(elsewhere)
  }

  private redialAt(address: Address): void {
    this.end(this.lastError)
    this.seenAt = address
    this.dial()
  }

  /** The route of the current connection or of the last dial. */
  get way(): DialRoute | undefined {
    return this.routes[this.tried]
  }

  /**
   * Allows certificates to be tried again, because the peer has restarted or changed its certificate port.
   */
  renewed(): void {
    this.certificatesFromMs = Number.NEGATIVE_INFINITY
  }

  /** Closes the connection and stops dialing. Queued frames are lost. */
  stop(reason: string): void {
    this.end(reason)
    this.seenAt = null
    this.state = 'stopped'
    this.failures = 0
  }

  /** Sets the injected delay. */
  set delayMs(ms: number) {
    this.delay = ms
    if (this.wire !== null) this.wire.delayMs = ms
  }

  /**
   * Pings the peer, and closes the connection if it is silent or no longer trusted. Called once per keepalive
   * interval.
   */
  beat(nowMs: number): void {
    const { wire } = this
    if (wire === null) return
    const { channel, deadMs, pen, peer } = this.o
    const timeoutMs = channel === BULK ? deadMs * BULK_TIMEOUT_FACTOR : deadMs
    const lastActivityMs = channel === BULK ? Math.max(wire.heardMs, wire.passedMs) : wire.heardMs
    const revocationReason = this.revocationReason(nowMs)
    if (revocationReason !== '') wire.close(revocationReason)
    else if (nowMs - lastActivityMs > timeoutMs)
      wire.close(`no data received for ${Math.round(nowMs - lastActivityMs)} ms`)
    else {
      pen.plain(wire, PING, peer.id)
      this.upgradeToCertificate(wire, nowMs)
    }
  }

  /**
   * Returns the reason to close a connection whose credentials were removed, or ''. One that uses a
   * certificate gets a grace period.
   */
  private revocationReason(nowMs: number): string {
    if (isCredentialActive(this.o.security, this.proof)) {
      this.untrustedSinceMs = Number.POSITIVE_INFINITY
      return ''
    }
    if (this.way?.by !== 'certificate') return 'the network key of the connection was removed'
    this.untrustedSinceMs = Math.min(this.untrustedSinceMs, nowMs)
    return nowMs - this.untrustedSinceMs < CA_REMOVAL_GRACE_MS
      ? ''
      : 'the CA of the peer certificate is no longer trusted'
  }

  /**
   * Dials a replacement with certificates if the connection uses the key or a removed CA, and switches over
   * on success.
   */
  private upgradeToCertificate(wire: Wire, nowMs: number): void {
    const { security, lookup, peer, pen, tlsPort } = this.o
    const good = this.way?.by === 'certificate' && this.untrustedSinceMs === Number.POSITIVE_INFINITY
    const way = routesTo(security, this.at, tlsPort())[0]
    if (good || way?.by !== 'certificate' || nowMs < this.certificatesFromMs) return
    // Allow only one such dial at a time.
    this.certificatesFromMs = Number.POSITIVE_INFINITY
    const socket = dial(
      { way, security, lookup, name: pen.self.name, who: { name: peer.name, host: this.at.host } },
      (opened, proof) => {
        clearTimeout(timeout)
        this.renewed()
        if (this.wire !== wire) return void opened.destroy()
        this.end('replaced by a connection that uses certificates')
        this.state = 'dialing'
        this.routes = [way]
        this.tried = 0
        this.opened(opened, proof, this.attempt)
      },
      (failure) => {
        clearTimeout(timeout)
        this.certificatesFromMs = this.o.now() + certificateRetryMs(failure)
        if (failure.certificate === true) this.o.untrusted(failure, way)
      },
    )
    const timeout = setTimeout(() => socket.destroy(), CONNECT_MS)
  }

  private dial(): void {
    const { peer, security, tlsPort, now } = this.o
    if (this.state !== 'refused') this.state = 'dialing'
    const usual = this.elsewhere !== null && this.failures % 2 === 1 ? this.elsewhere : peer.address
    this.at = this.seenAt ?? usual
    const byKey = security === 'plain' || security.certificates?.required !== true
    this.routes = routesTo(security, this.at, byKey && now() < this.certificatesFromMs ? 0 : tlsPort())
    this.failed = null
    this.try(0)
  }

  private try(number: number): void {
    const { peer, security, lookup, pen } = this.o
    const way = this.routes[number]
    if (way === undefined) {
      this.fail({ wrongKey: true, sentence: 'no network key is configured' })
      return
    }
    this.tried = number
    const attempt = ++this.attempt
    const current = (): boolean => this.attempt === attempt && this.state !== 'stopped'
    this.limit(attempt)
    this.socket = dial(
      { way, security, lookup, name: pen.self.name, who: { name: peer.name, host: this.at.host } },
      (socket, proof) => {
        if (current()) this.opened(socket, proof, attempt)
        else socket.destroy()
      },
      (failure) => {
        if (current()) this.onRouteFailed(failure)
      },
    )
  }

  private limit(attempt: number): void {
    clearTimeout(this.timer)
    this.timer = setTimeout(() => {
      if (this.attempt === attempt && this.state !== 'stopped')
        this.onRouteFailed({ wrongKey: false, sentence: `the handshake timed out after ${CONNECT_MS} ms` })
    }, CONNECT_MS)
  }

  /**
   * Handles a failed route by trying the next one, which may work during a key rotation or certificate
   * migration.
   */
  private onRouteFailed(failure: DialFailure): void {
    const { way } = this
    const next = nextRoute(this.routes, this.tried, failure)
    if (way?.by === 'certificate') this.certificatesFromMs = this.o.now() + certificateRetryMs(failure)
    if (way !== undefined && failure.certificate === true) this.o.untrusted(failure, way)
    this.failed = moreInformativeFailure(this.failed, failure)
    if (next < 0) {
      this.fail(this.failed)
      return
    }
    this.socket?.destroy()
    this.try(next)
  }

  private opened(socket: Socket, proof: Proof, attempt: number): void {
    this.proof = proof
    this.untrustedSinceMs = Number.POSITIVE_INFINITY
    this.socket = socket
    this.limit(attempt)
    this.sendHello(socket, attempt)
  }

  private sendHello(socket: Socket, number: number): void {
    const { peer, channel, pen, queueBytes, counters, now } = this.o
    const wire: Wire = new Wire(socket, queueBytes, counters, now, {
      frame: (frame) => {
        if (this.attempt === number) this.take(wire, frame)
        return undefined
      },
      closed: (reason) => {
        if (this.attempt === number && this.state !== 'stopped')
          this.fail({ wrongKey: false, sentence: reason })
      },
    })
    wire.delayMs = this.delay
    const { clusterId, id, name, address = '', level, incarnation, life } = pen.self
    const hello = encodeHello({
      clusterId,
      from: id,
      to: peer.id,
      name,
      address,
      channel,
      level,
      incarnation,
      dial: ++pen.dials,
      ...(life === undefined ? {} : { life }),
      ...(pen.tlsPort === 0 ? {} : { tlsPort: pen.tlsPort }),
    })
    pen.plain(wire, HELLO, peer.id, hello)
  }

  private take(wire: Wire, frame: Frame): void {
    const { pen, peer } = this.o
    // The peer pings to check whether this incarnation is alive when another one connects with the same ID.
    if (this.wire !== null && frame.kind === PING) pen.echo(wire, PONG, peer.id, frame.sentUs)
    else if (this.wire !== null) this.o.reply(frame)
    else if (frame.kind === WELCOME) {
      clearTimeout(this.timer)
      wire.allow(MAX_FRAME_BYTES - HEADER_BYTES)
      this.wire = wire
      this.state = 'up'
      this.failures = 0
      this.seenAt = null
      this.connects++
      this.o.changed()
      this.o.up()
    } else if (frame.kind === REFUSED) {
      const refusal = decodeRejection(frame.body)
      if (refusal === null) wire.close('the peer rejected the connection without a reason')
      else if (refusal.code === 'certificate')
        this.onRouteFailed({ wrongKey: false, certificate: true, sentence: refusal.sentence })
      else this.onRejected(refusal)
    } else wire.close('the peer sent an unexpected frame during the handshake')
  }

  private onRejected(refusal: Rejection): void {
    // Report only rejections from the directory's address. Another replica may be listening at an alternative
    // one.
    if (this.at === this.o.peer.address) this.o.refused(refusal)
    // The callback may have stopped this link.
    if (this.state !== 'stopped') this.fail({ wrongKey: false, sentence: refusal.sentence }, refusal)
  }

  /** Ends the current dial or connection and schedules the next dial. */
  private fail(failure: DialFailure, refusal: Rejection | null = null): void {
    if (failure.wrongKey && this.way !== undefined) this.o.untrusted(failure, this.way)
    this.end(failure.sentence)
    if (this.seenAt !== null) {
      this.seenAt = null
      this.dial()
      return
    }
    const rejection = this.at === this.o.peer.address ? refusal : null
    const persistent =
      failure.wrongKey ||
      failure.certificate === true ||
      (rejection !== null && rejection.code !== 'superseded')
    const transient = refusal !== null && TRANSIENT_CODES.includes(refusal.code)
    this.failures++
    this.state = persistent && !transient ? 'refused' : 'dialing'
    this.timer = setTimeout(
      () => {
        if (this.state !== 'stopped') this.dial()
      },
      backoffMs(this.failures, this.state === 'refused', this.o.random()),
    )
    this.o.changed()
  }

  private end(reason: string): void {
    const { wire, socket } = this
    clearTimeout(this.timer)
    this.attempt++
    this.lastError = reason
    this.wire = null
    this.socket = null
    socket?.destroy()
    if (wire === null) return
    wire.close(reason)
    this.o.down(reason)
  }
}

const certificateRetryMs = ({ certificate }: DialFailure): number =>
  certificate === true ? RETRY_AFTER_REJECTION_MS : RETRY_AFTER_SILENCE_MS
