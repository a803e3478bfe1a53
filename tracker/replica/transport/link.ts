// One outgoing connection to one member on one channel: dials, sends the hello, pings, and redials. Each side
// sends on the connections that it dialed and only responds on accepted ones. Simultaneous dials therefore
// never conflict, and a one-way partition is detected as such.
//
// If a member has just connected from some address, that address is tried first, because cached DNS records
// may be stale. Unsent frames are not kept: Raft retransmits its messages, and batches are resent.

import type { LookupFunction, Socket } from 'node:net'
import { redialBackoffMs } from './backoff.ts'
import { FramedConnection, type TrafficCounters } from './connection.ts'
import type { DialFailure } from './dial.ts'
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
import type { NetworkKeys, Psk } from './psk.ts'

/** Time limit for the TLS handshake, and then again for the WELCOME frame. */
const CONNECT_TIMEOUT_MS = 3000
/** Multiplier of the bulk channel's liveness timeout, because its responses queue behind chunks. */
const BULK_LIVENESS_TIMEOUT_FACTOR = 10

export type LinkOptions = {
  readonly peer: Peer
  readonly channel: Channel
  readonly frameWriter: FrameWriter
  readonly counters: TrafficCounters
  readonly networkKeys: NetworkKeys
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
  /** Called if the peer accepts none of the network keys. `key` is the last one that was tried. */
  readonly onWrongKey: (address: Address, key: Psk) => void
  readonly onStateChanged: () => void
  /** Handles frames received on this connection after the handshake. */
  readonly onReplyFrame: (frame: Frame) => void
}

/**
 * Codes of transient rejections. 'possible duplicate' means that the other replica is checking whether
 * another process with this member ID is still running.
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
  private writeDelayMs = 0
  /** An address at which the peer was just seen, or null. It is dialed once. */
  private peerLastSeenAddress: Address | null = null
  /** An alternative address, which every second dial uses. */
  private alternativeAddress: Address | null
  /** The address of the current dial. */
  currentAddress: Address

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

  /** Pings the peer, and closes the connection if it is silent. Called once per keepalive interval. */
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
    if (nowMs - lastActivityMs > timeoutMs)
      connection.close(`no data received for ${Math.round(nowMs - lastActivityMs)} ms`)
    else frameWriter.writeWithoutRaftState(connection, PING_FRAME, peer.id)
  }

  private dial(): void {
    const { peer, networkKeys } = this.options
    if (this.state !== 'refused') this.state = 'dialing'
    const defaultAddress =
      this.alternativeAddress !== null && this.consecutiveDialFailures % 2 === 1
        ? this.alternativeAddress
        : peer.address
    this.currentAddress = this.peerLastSeenAddress ?? defaultAddress
    this.dialWithKey(networkKeys.primary)
  }

  /** Dials with `key`, and then with the following keys while the peer rejects them, as in a rotation. */
  private dialWithKey(key: Psk): void {
    const { networkKeys, lookup, frameWriter, onWrongKey } = this.options
    const address = this.currentAddress
    const attempt = ++this.dialAttemptNumber
    const onFailure = (failure: DialFailure): void => {
      if (this.dialAttemptNumber !== attempt) return
      if (failure.wrongKey) {
        const next = networkKeys.after(key)
        if (next !== undefined) return void this.dialWithKey(next)
        onWrongKey(address, key)
      }
      this.failAndScheduleRedial(failure)
    }
    clearTimeout(this.connectOrRedialTimer)
    this.connectOrRedialTimer = setTimeout(onFailure, CONNECT_TIMEOUT_MS, {
      wrongKey: false,
      message: `the handshake timed out after ${CONNECT_TIMEOUT_MS} ms`,
    })
    this.socket = dial(
      { address, key, networkKeys, lookup, name: frameWriter.localIdentity.name },
      (socket) => {
        if (this.dialAttemptNumber !== attempt) return void socket.destroy()
        this.connectOrRedialTimer?.refresh()
        this.sendHello(socket, attempt)
      },
      onFailure,
    )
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
    connection.injectedWriteDelayMs = this.writeDelayMs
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
    this.closeDialOrConnection(failure.message)
    if (this.peerLastSeenAddress !== null) {
      this.peerLastSeenAddress = null
      this.dial()
      return
    }
    const rejection = this.currentAddress === this.options.peer.address ? refusal : null
    const persistent = failure.wrongKey || (rejection !== null && rejection.code !== 'superseded')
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
