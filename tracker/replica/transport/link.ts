// One outgoing connection to one member on one channel: dials, sends the hello, pings, and redials. Each side
// sends on the connections that it dialed and only responds on accepted ones. Simultaneous dials therefore
// never conflict, and a one-way partition is detected as such.
//
// If a member has just connected from some address, that address is tried first, because cached DNS records
// may be stale. A connection authenticated by key is replaced by one with certificates once the other side
// accepts them. Unsent frames are not kept: Raft retransmits its messages, and batches are resent.

import type { LookupFunction, Socket } from 'node:net'
import {
  CA_REMOVAL_GRACE_MS,
  type CredentialId,
  type DialFailure,
  type DialRoute,
  dialRoutesTo,
  isCredentialActive,
  moreInformativeFailure,
  nextRouteIndex,
  type TransportSecurity,
} from './auth/security.ts'
import { redialBackoffMs } from './backoff.ts'
import { FramedConnection, type TrafficCounters } from './connection.ts'
import { dial } from './dial.ts'
import type { FrameWriter } from './frame-writer.ts'
import {
  type Frame,
  HEADER_BYTES,
  HELLO_FRAME,
  MAX_FRAME_BYTES,
  PING_FRAME,
  PONG_FRAME,
  REJECTED_FRAME,
  WELCOME_FRAME,
} from './frames/frame.ts'
import { decodeRejection, encodeHello, type Rejection } from './frames/frame-body.ts'
import { type Address, BULK_CHANNEL, type Channel, type Peer } from './frames/types.ts'

/** Time limit from the DNS lookup to the WELCOME frame. */
const CONNECT_TIMEOUT_MS = 3000
/** Multiplier of the bulk channel's liveness timeout, because its responses queue behind chunks. */
const BULK_LIVENESS_TIMEOUT_FACTOR = 10
/**
 * Delay before certificate authentication is tried again after it got no response. The network key is used
 * meanwhile.
 */
const CERT_RETRY_AFTER_NO_RESPONSE_MS = 5000
const CERT_RETRY_AFTER_REJECTION_MS = 60_000

export type LinkOptions = {
  readonly peer: Peer
  readonly channel: Channel
  readonly frameWriter: FrameWriter
  readonly counters: TrafficCounters
  readonly security: TransportSecurity
  readonly lookup?: LookupFunction | undefined
  readonly now: () => number
  /** Returns a random number in [0, 1). */
  readonly random: () => number
  readonly maxQueuedBytes: number
  /** A connection that is silent for this long is closed. */
  readonly deadAfterSilenceMs: number
  readonly onUp: () => void
  readonly onDown: (reason: string) => void
  readonly onRejectedByPeer: (rejection: Rejection) => void
  /** Returns the peer's advertised certificate-only port, or 0 if there is none. */
  readonly peerCertificatePort: () => number
  /** Called if the peer has another network key or a certificate is rejected. */
  readonly onAuthenticationFailure: (failure: DialFailure, route: DialRoute) => void
  readonly onStateChanged: () => void
  /** Handles frames received on this connection after the handshake. */
  readonly onReplyFrame: (frame: Frame) => void
}

/**
 * Codes of transient rejections. 'possible duplicate' means that the other replica is checking whether another process with
 * this member ID is still running.
 */
const TRANSIENT_REJECTION_CODES: readonly string[] = [
  'injected fault',
  'no cluster yet',
  'possible duplicate',
]

export type LinkState = 'stopped' | 'dialing' | 'up' | 'refused'

export class Link {
  readonly options: LinkOptions
  state: LinkState = 'stopped'
  /** The connection once the peer has accepted it with a WELCOME frame, otherwise null. */
  connection: FramedConnection | null = null
  /** The reason for the last failure or disconnect. */
  lastError = ''
  connectCount = 0
  private socket: Socket | null = null
  private connectOrRedialTimer: ReturnType<typeof setTimeout> | undefined
  /** Number of the current dial attempt. Callbacks of older attempts are ignored. */
  private dialAttemptNumber = 0
  private consecutiveDialFailures = 0
  /** The combinations of address and authentication method to try, in order.  */
  private dialRoutes: readonly DialRoute[] = []
  private routeIndex = 0
  private mostInformativeDialFailure: DialFailure | null = null
  private credential: CredentialId = ''
  /** Certificates are not tried before this time if another route exists. */
  private certificateRetryAtMs = Number.NEGATIVE_INFINITY
  /** Time since which this connection's credentials are no longer trusted, or Infinity. */
  private untrustedSinceMs = Number.POSITIVE_INFINITY
  private currentInjectedWriteDelayMs = 0
  /** An address at which the peer was just seen, or null. It is dialed once. */
  private peerLastSeenAddress: Address | null = null
  /** An alternative address, which every second dial uses. */
  private alternativeAddress: Address | null
  /** The address of the current dial. */
  private currentAddress: Address

  constructor(options: LinkOptions) {
    this.options = options
    this.alternativeAddress = options.peer.alternativeAddress ?? null
    this.currentAddress = options.peer.address
  }

  start(): void {
    if (this.state === 'stopped') this.dial()
  }

  /**
   * Redials at `host`, from which the peer has just connected, unless the link is up or already dialing
   * there.
   */
  redialAtHostIfDown(host: string): void {
    if (this.state === 'stopped' || this.state === 'up' || this.socket?.remoteAddress === host) return
    this.redialAt({ host, port: (this.alternativeAddress ?? this.options.peer.address).port })
  }

  /**
   * Sets the alternative address, or clears it with null. A new address is dialed immediately if the link is
   * down.
   */
  setAlternativeAddress(alternativeAddress: Address | null): void {
    const { host = '', port = 0 } = this.alternativeAddress ?? {}
    this.alternativeAddress = alternativeAddress
    if (alternativeAddress === null || (alternativeAddress.host === host && alternativeAddress.port === port))
      return
    if (this.state !== 'stopped' && this.state !== 'up') this.redialAt(alternativeAddress)
  }

  private redialAt(address: Address): void {
    this.closeDialOrConnection(this.lastError)
    this.peerLastSeenAddress = address
    this.dial()
  }

  /** The route of the current connection or of the last dial. */
  get route(): DialRoute | undefined {
    return this.dialRoutes[this.routeIndex]
  }

  /**
   * Allows certificates to be tried again, because the peer has restarted or changed its certificate port.
   */
  clearCertificateRetryDelay(): void {
    this.certificateRetryAtMs = Number.NEGATIVE_INFINITY
  }

  /** Closes the connection and stops dialing. Queued frames are lost. */
  stop(reason: string): void {
    this.closeDialOrConnection(reason)
    this.peerLastSeenAddress = null
    this.state = 'stopped'
    this.consecutiveDialFailures = 0
  }

  /** Sets the delay of all writes, for fault injection. */
  set injectedWriteDelayMs(ms: number) {
    this.currentInjectedWriteDelayMs = ms
    if (this.connection !== null) this.connection.injectedWriteDelayMs = ms
  }

  /**
   * Pings the peer, and closes the connection if it is silent or no longer trusted. Called once per keepalive
   * interval.
   */
  checkLiveness(nowMs: number): void {
    const { connection } = this
    if (connection === null) return
    const { channel, deadAfterSilenceMs, frameWriter, peer } = this.options
    const timeoutMs =
      channel === BULK_CHANNEL ? deadAfterSilenceMs * BULK_LIVENESS_TIMEOUT_FACTOR : deadAfterSilenceMs
    const lastActivityMs =
      channel === BULK_CHANNEL
        ? Math.max(connection.lastReceivedAtMs, connection.lastWriteFinishedAtMs)
        : connection.lastReceivedAtMs
    const revocationReason = this.credentialRevocationReason(nowMs)
    if (revocationReason !== '') connection.close(revocationReason)
    else if (nowMs - lastActivityMs > timeoutMs)
      connection.close(`no data received for ${Math.round(nowMs - lastActivityMs)} ms`)
    else {
      frameWriter.writeWithoutRaftState(connection, PING_FRAME, peer.id)
      this.upgradeToCertificate(connection, nowMs)
    }
  }

  /**
   * Returns the reason to close a connection whose credentials were removed, or ''. One that uses a
   * certificate gets a grace period.
   */
  private credentialRevocationReason(nowMs: number): string {
    if (isCredentialActive(this.options.security, this.credential)) {
      this.untrustedSinceMs = Number.POSITIVE_INFINITY
      return ''
    }
    if (this.route?.auth !== 'certificate') return 'the network key of the connection was removed'
    this.untrustedSinceMs = Math.min(this.untrustedSinceMs, nowMs)
    return nowMs - this.untrustedSinceMs < CA_REMOVAL_GRACE_MS
      ? ''
      : 'the CA of the peer certificate is no longer trusted'
  }

  /**
   * Dials a replacement with certificates if the connection uses the network key or a removed CA, and
   * switches over on success.
   */
  private upgradeToCertificate(connection: FramedConnection, nowMs: number): void {
    const { security, lookup, peer, frameWriter, peerCertificatePort } = this.options
    const usesTrustedCertificate =
      this.route?.auth === 'certificate' && this.untrustedSinceMs === Number.POSITIVE_INFINITY
    const route = dialRoutesTo(security, this.currentAddress, peerCertificatePort())[0]
    if (usesTrustedCertificate || route?.auth !== 'certificate' || nowMs < this.certificateRetryAtMs) return
    // Block further attempts to upgrade to a certificate connection until this attempt ends.
    this.certificateRetryAtMs = Number.POSITIVE_INFINITY
    const socket = dial(
      {
        route,
        security,
        lookup,
        name: frameWriter.localIdentity.name,
        expectedMember: { name: peer.name, host: this.currentAddress.host },
      },
      (opened, credential) => {
        clearTimeout(timeout)
        this.clearCertificateRetryDelay()
        if (this.connection !== connection) return void opened.destroy()
        this.closeDialOrConnection('replaced by a connection that uses certificates')
        this.state = 'dialing'
        this.dialRoutes = [route]
        this.routeIndex = 0
        this.onSocketOpened(opened, credential, this.dialAttemptNumber)
      },
      (failure) => {
        clearTimeout(timeout)
        this.certificateRetryAtMs = this.options.now() + certificateRetryDelayMs(failure)
        if (failure.certificate === true) this.options.onAuthenticationFailure(failure, route)
      },
    )
    const timeout = setTimeout(() => socket.destroy(), CONNECT_TIMEOUT_MS)
  }

  private dial(): void {
    const { peer, security, peerCertificatePort, now } = this.options
    if (this.state !== 'refused') this.state = 'dialing'
    const defaultAddress =
      this.alternativeAddress !== null && this.consecutiveDialFailures % 2 === 1
        ? this.alternativeAddress
        : peer.address
    this.currentAddress = this.peerLastSeenAddress ?? defaultAddress
    const byKey = security === 'plain' || security.certificates?.rejectsNetworkKey !== true
    this.dialRoutes = dialRoutesTo(
      security,
      this.currentAddress,
      byKey && now() < this.certificateRetryAtMs ? 0 : peerCertificatePort(),
    )
    this.mostInformativeDialFailure = null
    this.dialRouteAtIndex(0)
  }

  private dialRouteAtIndex(number: number): void {
    const { peer, security, lookup, frameWriter } = this.options
    const route = this.dialRoutes[number]
    if (route === undefined) {
      this.failAndScheduleRedial({ wrongKey: true, message: 'no network key is configured' })
      return
    }
    this.routeIndex = number
    const attempt = ++this.dialAttemptNumber
    const current = (): boolean => this.dialAttemptNumber === attempt && this.state !== 'stopped'
    this.startConnectTimeout(attempt)
    this.socket = dial(
      {
        route,
        security,
        lookup,
        name: frameWriter.localIdentity.name,
        expectedMember: { name: peer.name, host: this.currentAddress.host },
      },
      (socket, credential) => {
        if (current()) this.onSocketOpened(socket, credential, attempt)
        else socket.destroy()
      },
      (failure) => {
        if (current()) this.onRouteFailed(failure)
      },
    )
  }

  private startConnectTimeout(attempt: number): void {
    clearTimeout(this.connectOrRedialTimer)
    this.connectOrRedialTimer = setTimeout(() => {
      if (this.dialAttemptNumber === attempt && this.state !== 'stopped')
        this.onRouteFailed({
          wrongKey: false,
          message: `the handshake timed out after ${CONNECT_TIMEOUT_MS} ms`,
        })
    }, CONNECT_TIMEOUT_MS)
  }

  /**
   * Handles a failed route by trying the next one, which may work during a key rotation or certificate
   * migration.
   */
  private onRouteFailed(failure: DialFailure): void {
    const { route } = this
    const next = nextRouteIndex(this.dialRoutes, this.routeIndex, failure)
    if (route?.auth === 'certificate')
      this.certificateRetryAtMs = this.options.now() + certificateRetryDelayMs(failure)
    if (route !== undefined && failure.certificate === true)
      this.options.onAuthenticationFailure(failure, route)
    this.mostInformativeDialFailure = moreInformativeFailure(this.mostInformativeDialFailure, failure)
    if (next < 0) {
      this.failAndScheduleRedial(this.mostInformativeDialFailure)
      return
    }
    this.socket?.destroy()
    this.dialRouteAtIndex(next)
  }

  private onSocketOpened(socket: Socket, credential: CredentialId, attempt: number): void {
    this.credential = credential
    this.untrustedSinceMs = Number.POSITIVE_INFINITY
    this.socket = socket
    this.startConnectTimeout(attempt)
    this.sendHello(socket, attempt)
  }

  private sendHello(socket: Socket, number: number): void {
    const { peer, channel, frameWriter, maxQueuedBytes, counters, now } = this.options
    const connection: FramedConnection = new FramedConnection(socket, maxQueuedBytes, counters, now, {
      onFrame: (frame) => {
        if (this.dialAttemptNumber === number) this.receive(connection, frame)
        return undefined
      },
      onClosed: (reason) => {
        if (this.dialAttemptNumber === number && this.state !== 'stopped')
          this.failAndScheduleRedial({ wrongKey: false, message: reason })
      },
    })
    connection.injectedWriteDelayMs = this.currentInjectedWriteDelayMs
    const {
      clusterId,
      id,
      name,
      address = '',
      maxClusterVersion,
      incarnation,
      incarnationInfo,
    } = frameWriter.localIdentity
    const hello = encodeHello({
      clusterId,
      from: id,
      to: peer.id,
      name,
      address,
      channel,
      maxClusterVersion,
      incarnation,
      dial: ++frameWriter.dialCount,
      ...(incarnationInfo === undefined ? {} : { incarnationInfo }),
      ...(frameWriter.certificatePort === 0 ? {} : { tlsPort: frameWriter.certificatePort }),
    })
    frameWriter.writeWithoutRaftState(connection, HELLO_FRAME, peer.id, hello)
  }

  private receive(connection: FramedConnection, frame: Frame): void {
    const { frameWriter, peer } = this.options
    // Answer pings. The peer sends one when another process connects with this member ID, to check whether
    // this process is alive.
    if (this.connection !== null && frame.kind === PING_FRAME)
      frameWriter.writeWithEchoedTimestamp(connection, PONG_FRAME, peer.id, frame.senderTimestampUs)
    else if (this.connection !== null) this.options.onReplyFrame(frame)
    else if (frame.kind === WELCOME_FRAME) {
      clearTimeout(this.connectOrRedialTimer)
      connection.setMaxBodyBytes(MAX_FRAME_BYTES - HEADER_BYTES)
      this.connection = connection
      this.state = 'up'
      this.consecutiveDialFailures = 0
      this.peerLastSeenAddress = null
      this.connectCount++
      this.options.onStateChanged()
      this.options.onUp()
    } else if (frame.kind === REJECTED_FRAME) {
      const rejection = decodeRejection(frame.body)
      if (rejection === null) connection.close('the peer rejected the connection without a reason')
      else if (rejection.code === 'certificate')
        this.onRouteFailed({ wrongKey: false, certificate: true, message: rejection.message })
      else this.onRejected(rejection)
    } else connection.close('the peer sent an unexpected frame during the handshake')
  }

  private onRejected(rejection: Rejection): void {
    // Report a rejection only if it came from the member's registered address. An unrelated replica may be
    // listening at an alternative address.
    if (this.currentAddress === this.options.peer.address) this.options.onRejectedByPeer(rejection)
    // The rejection callback may have stopped this link, in which case it must not redial.
    if (this.state !== 'stopped')
      this.failAndScheduleRedial({ wrongKey: false, message: rejection.message }, rejection)
  }

  /** Ends the current dial or connection and schedules the next dial. */
  private failAndScheduleRedial(failure: DialFailure, refusal: Rejection | null = null): void {
    if (failure.wrongKey && this.route !== undefined)
      this.options.onAuthenticationFailure(failure, this.route)
    this.closeDialOrConnection(failure.message)
    if (this.peerLastSeenAddress !== null) {
      this.peerLastSeenAddress = null
      this.dial()
      return
    }
    const rejection = this.currentAddress === this.options.peer.address ? refusal : null
    const persistent =
      failure.wrongKey ||
      failure.certificate === true ||
      (rejection !== null && rejection.code !== 'superseded')
    const transient = refusal !== null && TRANSIENT_REJECTION_CODES.includes(refusal.code)
    this.consecutiveDialFailures++
    this.state = persistent && !transient ? 'refused' : 'dialing'
    this.connectOrRedialTimer = setTimeout(
      () => {
        if (this.state !== 'stopped') this.dial()
      },
      redialBackoffMs(this.consecutiveDialFailures, this.state === 'refused', this.options.random()),
    )
    this.options.onStateChanged()
  }

  private closeDialOrConnection(reason: string): void {
    const { connection, socket } = this
    clearTimeout(this.connectOrRedialTimer)
    this.dialAttemptNumber++
    this.lastError = reason
    this.connection = null
    this.socket = null
    socket?.destroy()
    if (connection === null) return
    connection.close(reason)
    this.options.onDown(reason)
  }
}

const certificateRetryDelayMs = ({ certificate }: DialFailure): number =>
  certificate === true ? CERT_RETRY_AFTER_REJECTION_MS : CERT_RETRY_AFTER_NO_RESPONSE_MS
