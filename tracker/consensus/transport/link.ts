// One outgoing connection to a replica of this or another shard: dials, sends the hello, pings, and redials.
// Each side sends on the connections that it dialed and only responds on accepted ones. Simultaneous dials
// therefore never conflict, and a one-way partition is detected as such.
//
// If a member has just connected from some address, that address is tried first, because cached DNS records
// may be stale. Unsent frames are not kept: Raft retransmits its messages, and batches are resent.

import { redialBackoffMs } from './backoff.ts'
import type { FramedConnection } from './connection.ts'
import { Dial, type DialFailure, type DialOptions } from './dial.ts'
import { type Frame, REJECTED_FRAME, WELCOME_FRAME } from './frames/frame.ts'
import { decodeRejection, isTransientRejection, type Rejection } from './frames/frame-body.ts'
import type { Address } from './frames/types.ts'

/** Multiplier of the liveness timeout during a stream. */
const STREAMING_TIMEOUT_FACTOR = 10

export type LinkOptions = DialOptions & {
  readonly address: Address
  /** An alternative address, which every second dial uses. */
  readonly alternativeAddress?: Address | undefined
  /** Returns a random number in [0, 1). */
  readonly random: () => number
  readonly maxQueuedBytes: number
  readonly maxBackoffMs?: number
  /** A connection that is silent for this long is closed. */
  readonly deadAfterSilenceMs: number
  /**
   * Returns true while pings queue behind much data. A finished write then also ends the silence, and the
   * silence may last longer.
   */
  readonly isStreaming?: () => boolean
  /** Sends the first frame. The peer responds with WELCOME or REJECTED. */
  readonly sendHello: (connection: FramedConnection) => void
  readonly sendPing: (connection: FramedConnection) => void
  readonly onUp: (connection: FramedConnection) => void
  readonly onDown?: (reason: string) => void
  readonly onRejectedByPeer?: (rejection: Rejection) => void
  /** Called when the link has come up, and after each failure. */
  readonly onStateChanged: () => void
  /** Handles frames received on this connection after the handshake. */
  readonly onReplyFrame: (frame: Frame, connection: FramedConnection) => void
}

/**
 * Calls `check` every `intervalMs` and returns the timer. `wasPaused` is true after a pause of this process,
 * which has then not yet read the frames that would keep its connections alive.
 */
export function startLivenessChecks(
  intervalMs: number,
  now: () => number,
  check: (nowMs: number, wasPaused: boolean) => void,
): NodeJS.Timeout {
  let lastCheckMs = now()
  return setInterval(() => {
    const previousMs = lastCheckMs
    lastCheckMs = now()
    check(lastCheckMs, lastCheckMs - previousMs > 2 * intervalMs)
  }, intervalMs)
}

export type LinkState = 'stopped' | 'dialing' | 'up' | 'refused'

export class Link {
  private readonly options: LinkOptions
  state: LinkState = 'stopped'
  /** The connection once the peer has accepted it with a WELCOME frame, otherwise null. */
  connection: FramedConnection | null = null
  /** The reason for the last failure or disconnect. */
  lastError = ''
  connectCount = 0
  private currentDial: Dial | null = null
  private redialTimer: ReturnType<typeof setTimeout> | undefined
  private consecutiveDialFailures = 0
  private writeDelayMs = 0
  /** An address at which the peer was just seen, or null. It is dialed once. */
  private peerLastSeenAddress: Address | null = null
  private alternativeAddress: Address | null
  /** The address of the current dial. */
  currentAddress: Address

  constructor(options: LinkOptions) {
    this.options = options
    this.alternativeAddress = options.alternativeAddress ?? null
    this.currentAddress = options.address
  }

  /** True between a failure and the next dial. */
  get isWaitingToRedial(): boolean {
    return this.currentDial === null
  }

  start(): void {
    if (this.state === 'stopped') this.dial()
  }

  /**
   * Redials at `host`, from which the peer has just connected, unless the link is up or already dialing
   * there.
   */
  redialAtHostIfDown(host: string): void {
    if (this.state === 'stopped' || this.state === 'up' || this.currentDial?.socket.remoteAddress === host)
      return
    this.redialAt({ host, port: (this.alternativeAddress ?? this.options.address).port })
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

  /** Closes the connection and stops dialing. Queued frames are lost. */
  stop(reason: string): void {
    this.closeDialOrConnection(reason)
    this.peerLastSeenAddress = null
    this.state = 'stopped'
    this.consecutiveDialFailures = 0
  }

  /** Sets the delay of all writes, for fault injection. */
  set injectedWriteDelayMs(ms: number) {
    this.writeDelayMs = ms
    if (this.connection !== null) this.connection.injectedWriteDelayMs = ms
  }

  /** Pings the peer, or closes the connection if it is silent. See `startLivenessChecks`. */
  checkLiveness(nowMs: number, wasPaused: boolean): void {
    const { connection } = this
    if (connection === null) return
    const { deadAfterSilenceMs, sendPing } = this.options
    const isStreaming = this.options.isStreaming?.() === true
    const lastWriteMs = isStreaming ? connection.lastWriteFinishedAtMs : Number.NEGATIVE_INFINITY
    const silentMs = nowMs - Math.max(connection.lastReceivedAtMs, lastWriteMs)
    if (wasPaused || silentMs <= deadAfterSilenceMs * (isStreaming ? STREAMING_TIMEOUT_FACTOR : 1))
      sendPing(connection)
    else connection.close(`no data received for ${Math.round(silentMs)} ms`)
  }

  private dial(): void {
    const { options } = this
    if (this.state !== 'refused') this.state = 'dialing'
    const alternative = this.consecutiveDialFailures % 2 === 1 ? this.alternativeAddress : null
    this.currentAddress = this.peerLastSeenAddress ?? alternative ?? options.address
    this.currentDial = new Dial(this.currentAddress, {
      ...options,
      onOpen: (connection) => {
        connection.injectedWriteDelayMs = this.writeDelayMs
        options.sendHello(connection)
      },
      onFrame: (frame, connection) => this.receive(frame, connection),
      onFailure: (failure) => this.failAndScheduleRedial(failure),
    })
  }

  private receive(frame: Frame, connection: FramedConnection): void {
    const { options } = this
    if (this.connection !== null) options.onReplyFrame(frame, connection)
    else if (frame.kind === WELCOME_FRAME) {
      connection.raiseLimits(options.maxQueuedBytes)
      this.connection = connection
      this.state = 'up'
      this.consecutiveDialFailures = 0
      // The address from which the peer has connected replaces the host name that has the same port.
      const named = this.peerLastSeenAddress
        ? (this.alternativeAddress ?? options.address)
        : this.currentAddress
      void options.resolver?.recordReached(named.host, connection.socket.remoteAddress ?? '')
      this.peerLastSeenAddress = null
      this.connectCount++
      options.onStateChanged()
      options.onUp(connection)
    } else {
      const rejection = frame.kind === REJECTED_FRAME ? decodeRejection(frame.body) : null
      if (rejection === null) connection.close('the peer sent an unexpected frame during the handshake')
      else this.onRejected(rejection)
    }
  }

  private onRejected(rejection: Rejection): void {
    // Report a rejection only if it came from the member's registered address. An unrelated replica may be
    // listening at an alternative address.
    if (this.currentAddress === this.options.address) this.options.onRejectedByPeer?.(rejection)
    this.failAndScheduleRedial({ wrongKey: false, message: rejection.message }, rejection)
  }

  /** Ends the current dial or connection and schedules the next dial. */
  private failAndScheduleRedial(failure: DialFailure, refusal: Rejection | null = null): void {
    this.closeDialOrConnection(failure.message)
    // A callback may have stopped this link, in which case it must not redial.
    if (this.state === 'stopped') return
    if (this.peerLastSeenAddress !== null) {
      this.peerLastSeenAddress = null
      this.dial()
      return
    }
    const { address, random, maxBackoffMs, onStateChanged } = this.options
    const isRefused =
      failure.wrongKey ||
      (refusal !== null && this.currentAddress === address && !isTransientRejection(refusal))
    this.state = isRefused ? 'refused' : 'dialing'
    const delayMs = redialBackoffMs(++this.consecutiveDialFailures, isRefused, random(), maxBackoffMs)
    this.redialTimer = setTimeout(() => this.dial(), delayMs)
    onStateChanged()
  }

  private closeDialOrConnection(reason: string): void {
    const wasUp = this.connection !== null
    clearTimeout(this.redialTimer)
    this.currentDial?.cancel(reason)
    this.lastError = reason
    this.connection = this.currentDial = null
    if (wasUp) this.options.onDown?.(reason)
  }
}
