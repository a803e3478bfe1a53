// The outgoing side to one member: its three channels, their queue limits, injected faults and status. Raft
// messages are dropped and counted if the channel is full or down, because Raft retransmits. For batches, the
// caller is told.

import type { LookupFunction } from 'node:net'
import { MSG_APP, MSG_APP_RESP, messageInfo } from '@skep/raft/message.ts'
import type { DialFailure, DialRoute, Security } from './auth/security.ts'
import { newCounters } from './connection.ts'
import { formatAddress } from './dial.ts'
import type { FrameWriter } from './frame-writer.ts'
import { raftType, type WireClock } from './frames/echo.ts'
import {
  BATCH,
  type Frame,
  KEEPALIVE,
  NOTICE,
  PONG,
  RAFT,
  RELAY,
  RELAY_MIN_VERSION,
  STREAM_ACK,
} from './frames/frame.ts'
import { encodeBatchHead, type Rejection } from './frames/frame-body.ts'
import {
  type Address,
  APPENDS,
  BULK,
  CHANNEL_NAMES,
  CHANNELS,
  type Channel,
  CONTROL,
  type Fault,
  type Peer,
  type PeerState,
  type PeerStatus,
} from './frames/types.ts'
import { Link } from './link.ts'
import { OutgoingStreams } from './stream.ts'

/** Queue limit of each channel. Raft keeps at most 8 MiB of appends in flight to a member. */
const QUEUE_BYTES: Record<Channel, number> = {
  [CONTROL]: 1024 * 1024,
  [APPENDS]: 32 * 1024 * 1024,
  [BULK]: 36 * 1024 * 1024,
}
/**
 * `sendBatch` fails while this many bytes are queued, because a leader so far behind would reject them
 * anyway.
 */
export const BATCH_QUEUE_BYTES = 8 * 1024 * 1024
/** Relay frames are dropped while this much is queued, because they are useless when late. */
const RELAY_QUEUE_BYTES = 256 * 1024
/** Maximum size of an empty append, which only carries the commit index. */
const MAX_EMPTY_APPEND_BYTES = 96

export type PeerOptions = {
  readonly writer: FrameWriter
  readonly clock: WireClock
  readonly security: Security
  readonly lookup: LookupFunction | undefined
  readonly now: () => number
  readonly random: () => number
  readonly deadAfterMs: number
  /** How long an empty append is delayed in case an append with entries replaces it. 0 disables the delay. */
  readonly emptyAppendDelayMs: number
  readonly up: (channel: Channel) => void
  readonly down: (channel: Channel, reason: string) => void
  readonly rejected: (rejection: Rejection) => void
  /** Called if the peer has another network key or a certificate is rejected. */
  readonly onUntrusted: (failure: DialFailure, route: DialRoute) => void
  readonly changed: () => void
}

export class PeerConnections {
  readonly peer: Peer
  readonly counters = newCounters()
  readonly streams: OutgoingStreams
  private readonly options: PeerOptions
  private readonly links: readonly Link[]
  private heldAppend: { group: number; message: Uint8Array } | null = null
  private heldAppendTimer: ReturnType<typeof setTimeout> | undefined
  private faultTimer: ReturnType<typeof setTimeout> | undefined
  fault: Fault | null = null
  rttMs: number | null = null
  maxClusterVersion = 0
  lastContactMs = Number.NEGATIVE_INFINITY
  droppedFrames = 0
  rejectedBatches = 0
  private tlsPort = 0

  constructor(peer: Peer, options: PeerOptions) {
    this.peer = peer
    this.options = options
    this.links = CHANNELS.map((channel) => this.createLink(channel))
    this.streams = new OutgoingStreams(options.writer, peer.id, () => this.links[BULK]!.connection)
  }

  start(): void {
    for (const link of this.links) link.start()
  }

  /** Redials the member at `host`, from which it has just connected after a restart. */
  redialHost(host: string): void {
    for (const link of this.links) link.retryCertificates()
    for (const link of this.links) link.redialHost(host)
  }

  /** Sets the member's advertised certificate-only port, or 0 for none. */
  setTlsPort(tlsPort: number): void {
    if (this.tlsPort !== tlsPort) for (const link of this.links) link.retryCertificates()
    this.tlsPort = tlsPort
  }

  /** Sets an alternative address, or clears it with null. */
  setAlternativeAddress(alternativeAddress: Address | null): void {
    for (const link of this.links) link.setAlternativeAddress(alternativeAddress)
  }

  /** Returns the address and authentication method with which a channel was dialed. */
  routeOf(channel: Channel): DialRoute | undefined {
    return this.links[channel]!.route
  }

  /** Returns a channel's remote IP address, or '' if it is down. */
  remoteAddressOf(channel: Channel): string {
    return this.links[channel]!.connection?.socket.remoteAddress ?? ''
  }

  stop(reason: string): void {
    clearTimeout(this.faultTimer)
    this.fault = null
    this.disconnect(reason)
  }

  private disconnect(reason: string): void {
    clearTimeout(this.heldAppendTimer)
    this.heldAppend = null
    for (const link of this.links) link.stop(reason)
  }

  sendRaftMessage(group: number, message: Uint8Array): void {
    const type = raftType(message)
    const append = type === MSG_APP
    const small = append && this.options.emptyAppendDelayMs > 0 && message.length <= MAX_EMPTY_APPEND_BYTES
    if (small && messageInfo(message)?.entries === 0) {
      this.delayEmptyAppend(group, message)
      return
    }
    // Every append carries the current commit index, so the delayed empty one is redundant.
    if (append && this.heldAppend?.group === group) this.heldAppend = null
    this.sendUnreliable(append || type === MSG_APP_RESP ? APPENDS : CONTROL, RAFT, group, message)
  }

  /** Queues a batch. Returns false if it was not accepted. */
  sendBatch(group: number, incarnation: number, number: number, section: Uint8Array): boolean {
    const connection = this.links[APPENDS]!.connection
    const prefix = encodeBatchHead(incarnation, number)
    const sent =
      connection !== null &&
      connection.queuedBytes + section.length <= BATCH_QUEUE_BYTES &&
      this.options.writer.writeStamped(connection, BATCH, group, this.peer.id, section, prefix)
    if (!sent) this.rejectedBatches++
    return sent
  }

  sendBatchNotice(group: number, incarnation: number, number: number, verdict: number): void {
    const connection = this.links[APPENDS]!.connection
    const body = encodeBatchHead(incarnation, number, verdict)
    if (
      connection === null ||
      !this.options.writer.writeStamped(connection, NOTICE, group, this.peer.id, body)
    )
      this.droppedFrames++
  }

  sendKeepalive(group: number, body?: Uint8Array): void {
    this.sendUnreliable(CONTROL, KEEPALIVE, group, body)
  }

  /**
   * Queues a relay frame on the bulk channel, so that it never delays Raft messages. Returns false if it was
   * dropped.
   */
  sendRelay(body: Uint8Array): boolean {
    const { connection } = this.links[BULK]!
    const lost = this.fault?.loss !== undefined && this.options.random() < this.fault.loss
    if (lost || connection === null || this.maxClusterVersion < RELAY_MIN_VERSION) return false
    if (connection.queuedBytes + body.length > RELAY_QUEUE_BYTES) return false
    return this.options.writer.writeUnstamped(connection, RELAY, this.peer.id, body)
  }

  /** True if the member is connected and supports relay frames. */
  get canRelay(): boolean {
    return (
      this.links[BULK]!.state === 'up' &&
      this.links[CONTROL]!.state === 'up' &&
      this.maxClusterVersion >= RELAY_MIN_VERSION
    )
  }

  checkLiveness(nowMs: number): void {
    for (const link of this.links) link.checkLiveness(nowMs)
  }

  setFault(fault: Fault | null): void {
    clearTimeout(this.faultTimer)
    this.fault = fault
    if (fault !== null) {
      const inMs = Math.max(0, Math.min(fault.untilMs - this.options.now(), 2 ** 31 - 1))
      this.faultTimer = setTimeout(() => this.setFault(null), inMs)
    }
    for (const link of this.links) link.delayMs = fault?.delayMs ?? 0
    const cut = fault?.cut
    if (cut === 'out' || cut === 'both') this.disconnect('blocked by an injected fault')
    else this.start()
    this.options.changed()
  }

  status(): PeerStatus {
    const { peer, counters } = this
    const state = this.state()
    const downLink = this.links.find((l) => l.state !== 'up')
    const usesCertificate = this.links.every((l) => l.route?.auth === 'certificate')
    const heard = Number.isFinite(this.lastContactMs) ? this.options.now() - this.lastContactMs : null
    return {
      id: peer.id,
      name: peer.name,
      address: formatAddress(peer.address),
      state,
      detail: detailOf(state, downLink, usesCertificate),
      lastError: this.links.find((l) => l.lastError !== '')?.lastError ?? '',
      rttMs: this.rttMs,
      maxClusterVersion: this.maxClusterVersion,
      msSinceContact: heard,
      queuedBytes: this.links.reduce((sum, l) => sum + (l.connection?.queuedBytes ?? 0), 0),
      droppedFrames: this.droppedFrames,
      rejectedBatches: this.rejectedBatches,
      ...counters,
      connectCount: this.links.reduce((sum, l) => sum + l.connectCount, 0),
    }
  }

  private state(): PeerState {
    if (this.fault?.cut !== undefined) return 'cut'
    const up = this.links.filter((l) => l.state === 'up').length
    if (up === this.links.length) return 'connected'
    if (this.links.some((l) => l.state === 'refused')) return 'refused'
    return up > 0 ? 'connecting' : 'dialing'
  }

  /** Sends a frame that may be dropped. */
  private sendUnreliable(channel: Channel, kind: number, group: number, body?: Uint8Array): void {
    const { connection } = this.links[channel]!
    const lost = this.fault?.loss !== undefined && this.options.random() < this.fault.loss
    if (
      lost ||
      connection === null ||
      !this.options.writer.writeStamped(connection, kind, group, this.peer.id, body)
    )
      this.droppedFrames++
  }

  private delayEmptyAppend(group: number, message: Uint8Array): void {
    if (this.heldAppend !== null && this.heldAppend.group !== group) this.sendHeldAppend()
    const waits = this.heldAppend !== null
    this.heldAppend = { group, message: Uint8Array.from(message) }
    if (waits) return
    clearTimeout(this.heldAppendTimer)
    this.heldAppendTimer = setTimeout(() => this.sendHeldAppend(), this.options.emptyAppendDelayMs)
  }

  private sendHeldAppend(): void {
    const { heldAppend: notice } = this
    this.heldAppend = null
    if (notice !== null) this.sendUnreliable(APPENDS, RAFT, notice.group, notice.message)
  }

  private createLink(channel: Channel): Link {
    const { writer, security, lookup, now, random, deadAfterMs, up, down, rejected, onUntrusted, changed } =
      this.options
    return new Link({
      peer: this.peer,
      channel,
      writer,
      counters: this.counters,
      security,
      lookup,
      now,
      random,
      queueBytes: QUEUE_BYTES[channel],
      deadAfterMs,
      up: () => up(channel),
      down: (reason) => {
        if (channel === BULK) this.streams.onConnectionLost(reason)
        if (channel === CONTROL) this.rttMs = null
        down(channel, reason)
      },
      rejected,
      tlsPort: () => this.tlsPort,
      onUntrusted,
      changed,
      reply: (frame) => this.handleReply(channel, frame),
    })
  }

  private handleReply(channel: Channel, frame: Frame): void {
    const now = this.options.now()
    this.lastContactMs = now
    this.maxClusterVersion = frame.maxClusterVersion
    if (frame.kind === STREAM_ACK) this.streams.handleAck(frame)
    else if (frame.kind === PONG && channel === CONTROL) {
      const sent = this.options.clock.fromWire(frame.echoUs, now)
      const first = this.rttMs === null
      if (Number.isFinite(sent)) this.rttMs = now - sent
      if (first) this.options.changed()
    }
  }
}

const detailOf = (state: PeerState, link: Link | undefined, usesCertificate: boolean): string => {
  if (state === 'connected') return usesCertificate ? 'connected by certificate' : 'connected'
  if (state === 'cut') return 'blocked by an injected fault, which expires automatically'
  const reason = link?.lastError === '' || link === undefined ? '' : `: ${link.lastError}`
  if (state !== 'refused')
    return link === undefined ? state : `dialing ${CHANNEL_NAMES[link.options.channel]}${reason}`
  return reason === ': wrong network key'
    ? 'refused: wrong network key; give both replicas the same --network-key-file'
    : `refused${reason}`
}
