// The outgoing side to one member: its three channels, their queue limits, injected faults and status. Raft
// messages are dropped and counted if the channel is full or down, because Raft retransmits. For batches, the
// caller is told.

import { encodeJson } from '@skep/wire/json.ts'
import { type FramedConnection, newTrafficCounters } from './connection.ts'
import type { FrameWriter } from './frame-writer.ts'
import { raftMessageType } from './frames/echo.ts'
import {
  BATCH_FRAME,
  BATCH_REJECT_FRAME,
  type Frame,
  HELLO_FRAME,
  KEEPALIVE_FRAME,
  PING_FRAME,
  PONG_FRAME,
  PROBE_FRAME,
  RAFT_MESSAGE_FRAME,
  STREAM_ACK_FRAME,
  WEBSOCKET_RELAY_FRAME,
} from './frames/frame.ts'
import { encodeBatchHeader, type Hello } from './frames/frame-body.ts'
import {
  type Address,
  APPENDS_CHANNEL,
  BULK_CHANNEL,
  CHANNEL_NAMES,
  CHANNELS,
  type Channel,
  CONTROL_CHANNEL,
  channelOfRaftMessage,
  type InjectedNetworkFault,
  type Peer,
  type PeerState,
  type PeerStatus,
} from './frames/types.ts'
import { Link, type LinkOptions } from './link.ts'
import { OutgoingStreams } from './stream.ts'

/** Queue limit of each channel. Raft keeps at most 8 MiB of appends in flight to a member. */
const MAX_QUEUED_BYTES_BY_CHANNEL: Record<Channel, number> = {
  [CONTROL_CHANNEL]: 1024 * 1024,
  [APPENDS_CHANNEL]: 32 * 1024 * 1024,
  [BULK_CHANNEL]: 36 * 1024 * 1024,
}
/**
 * `sendBatch` fails if the queue would exceed this size, because a leader that is so far behind would drop
 * the batch anyway.
 */
export const BATCH_SEND_QUEUE_LIMIT_BYTES = 8 * 1024 * 1024
/** Relayed WebSocket messages are dropped while this much is queued, because they are useless when late. */
const WS_RELAY_SEND_QUEUE_LIMIT_BYTES = 256 * 1024

export type PeerOptions = Omit<
  LinkOptions,
  'address' | 'maxQueuedBytes' | 'sendHello' | 'sendPing' | 'onUp' | 'onReplyFrame'
> & {
  readonly frameWriter: FrameWriter
  /** Called with the timestamp that a PONG frame on the control channel echoes. */
  readonly onPong: (echoedTimestampUs: number) => void
  readonly onChannelUp: (channel: Channel) => void
  readonly onChannelDown: (channel: Channel, reason: string) => void
}

export class PeerConnections {
  readonly peer: Peer
  readonly counters = newTrafficCounters()
  readonly outgoingStreams: OutgoingStreams
  private readonly options: PeerOptions
  private readonly links: readonly Link[]
  private faultExpiryTimer: ReturnType<typeof setTimeout> | undefined
  injectedFault: InjectedNetworkFault | null = null
  maxClusterVersion = 0
  droppedFrames = 0
  rejectedBatches = 0

  constructor(peer: Peer, options: PeerOptions) {
    this.peer = peer
    this.options = options
    this.links = CHANNELS.map((channel) => this.createLink(channel))
    this.outgoingStreams = new OutgoingStreams(
      options.frameWriter,
      peer.id,
      () => this.links[BULK_CHANNEL]!.connection,
    )
  }

  start(): void {
    for (const link of this.links) link.start()
  }

  /** Redials the member at `host`, from which it has just connected after a restart. */
  redialDownLinksAtHost(host: string): void {
    for (const link of this.links) link.redialAtHostIfDown(host)
  }

  /** Sets an alternative address, or clears it with null. */
  setAlternativeAddress(alternativeAddress: Address | null): void {
    for (const link of this.links) link.setAlternativeAddress(alternativeAddress)
  }

  dialedAddressOf(channel: Channel): Address {
    return this.links[channel]!.currentAddress
  }

  /** Returns a channel's remote IP address, or '' if it is down. */
  remoteAddressOf(channel: Channel): string {
    return this.links[channel]!.connection?.socket.remoteAddress ?? ''
  }

  stop(reason: string): void {
    clearTimeout(this.faultExpiryTimer)
    this.injectedFault = null
    this.stopAllLinks(reason)
  }

  private stopAllLinks(reason: string): void {
    for (const link of this.links) link.stop(reason)
  }

  sendRaftMessage(message: Uint8Array): void {
    this.sendDroppableFrame(channelOfRaftMessage(raftMessageType(message)), RAFT_MESSAGE_FRAME, message)
  }

  /** Queues a batch. Returns false if it was not accepted. */
  sendBatch(incarnation: number, number: number, section: Uint8Array): boolean {
    const connection = this.links[APPENDS_CHANNEL]!.connection
    const prefix = encodeBatchHeader(incarnation, number)
    const sent =
      connection !== null &&
      connection.queuedBytes + section.length <= BATCH_SEND_QUEUE_LIMIT_BYTES &&
      this.options.frameWriter.writeWithRaftState(connection, BATCH_FRAME, this.peer.id, section, prefix)
    if (!sent) this.rejectedBatches++
    return sent
  }

  sendBatchRejection(incarnation: number, number: number): void {
    const connection = this.links[APPENDS_CHANNEL]!.connection
    const body = encodeBatchHeader(incarnation, number, true)
    if (
      connection === null ||
      !this.options.frameWriter.writeWithRaftState(connection, BATCH_REJECT_FRAME, this.peer.id, body)
    )
      this.droppedFrames++
  }

  sendKeepalive(body?: Uint8Array): void {
    this.sendDroppableFrame(CONTROL_CHANNEL, KEEPALIVE_FRAME, body)
  }

  sendProbe(channel: Channel, body: Uint8Array): void {
    // Probes would collect behind each chunk, and then fill a narrow line. They do not count meanwhile.
    if (channel === BULK_CHANNEL && this.outgoingStreams.hasAcceptedStream) return
    this.sendDroppableFrame(channel, PROBE_FRAME, body)
  }

  /** Pings the member on the control channel. Returns false if that is down. */
  ping(): boolean {
    const { connection } = this.links[CONTROL_CHANNEL]!
    return (
      connection !== null &&
      this.options.frameWriter.writeWithoutRaftState(connection, PING_FRAME, this.peer.id)
    )
  }

  /**
   * Queues a relay frame on the bulk channel, so that it never delays Raft messages. Returns false if it was
   * dropped.
   */
  sendWebSocketRelay(body: Uint8Array): boolean {
    const { connection } = this.links[BULK_CHANNEL]!
    const lost = this.injectedFault?.loss !== undefined && this.options.random() < this.injectedFault.loss
    if (lost || connection === null) return false
    if (connection.queuedBytes + body.length > WS_RELAY_SEND_QUEUE_LIMIT_BYTES) return false
    return this.options.frameWriter.writeWithoutRaftState(
      connection,
      WEBSOCKET_RELAY_FRAME,
      this.peer.id,
      body,
    )
  }

  /** True if the member is connected and supports relay frames. */
  get canSendWebSocketRelay(): boolean {
    return this.links[BULK_CHANNEL]!.state === 'up' && this.links[CONTROL_CHANNEL]!.state === 'up'
  }

  checkLiveness(nowMs: number, wasPaused: boolean): void {
    for (const link of this.links) link.checkLiveness(nowMs, wasPaused)
  }

  setFault(fault: InjectedNetworkFault | null): void {
    clearTimeout(this.faultExpiryTimer)
    this.injectedFault = fault
    if (fault !== null) {
      const inMs = Math.max(0, Math.min(fault.untilMs - this.options.now(), 2 ** 31 - 1))
      this.faultExpiryTimer = setTimeout(() => this.setFault(null), inMs)
    }
    for (const link of this.links) link.injectedWriteDelayMs = fault?.delayMs ?? 0
    const cut = fault?.cut
    if (cut === 'out' || cut === 'both') this.stopAllLinks('blocked by an injected fault')
    else this.start()
    this.options.onStateChanged()
  }

  status(): PeerStatus {
    const { peer, counters } = this
    const state = this.state()
    const downChannel = this.links.findIndex((l) => l.state !== 'up')
    return {
      id: peer.id,
      state,
      detail: describeConnectionState(state, downChannel, this.links[downChannel]?.lastError),
      lastError: this.links.find((l) => l.lastError !== '')?.lastError ?? '',
      maxClusterVersion: this.maxClusterVersion,
      queuedBytes: this.links.reduce((sum, l) => sum + (l.connection?.queuedBytes ?? 0), 0),
      droppedFrames: this.droppedFrames,
      rejectedBatches: this.rejectedBatches,
      ...counters,
      connectCount: this.links.reduce((sum, l) => sum + l.connectCount, 0),
    }
  }

  private state(): PeerState {
    if (this.injectedFault?.cut !== undefined) return 'cut'
    const up = this.links.filter((l) => l.state === 'up').length
    if (up === this.links.length) return 'connected'
    if (this.links.some((l) => l.state === 'refused')) return 'refused'
    return up > 0 ? 'connecting' : 'dialing'
  }

  /** Sends a frame that may be dropped. */
  private sendDroppableFrame(channel: Channel, kind: number, body?: Uint8Array): void {
    const { connection } = this.links[channel]!
    const lost = this.injectedFault?.loss !== undefined && this.options.random() < this.injectedFault.loss
    if (
      lost ||
      connection === null ||
      !this.options.frameWriter.writeWithRaftState(connection, kind, this.peer.id, body)
    )
      this.droppedFrames++
  }

  private createLink(channel: Channel): Link {
    const { peer, options } = this
    const { frameWriter } = options
    const isBulk = channel === BULK_CHANNEL
    return new Link({
      ...options,
      ...peer,
      name: frameWriter.localIdentity.name,
      maxQueuedBytes: MAX_QUEUED_BYTES_BY_CHANNEL[channel],
      isStreaming: () => isBulk && this.outgoingStreams.hasAcceptedStream,
      sendHello: (connection) => {
        const { id: from, ...identity } = frameWriter.localIdentity
        const hello: Hello = {
          address: '',
          ...identity,
          from,
          to: peer.id,
          channel,
          dial: ++frameWriter.dialCount,
        }
        connection.counters = this.counters
        frameWriter.writeWithoutRaftState(connection, HELLO_FRAME, peer.id, encodeJson(hello))
      },
      sendPing: (connection) => frameWriter.writeWithoutRaftState(connection, PING_FRAME, peer.id),
      onUp: () => options.onChannelUp(channel),
      onDown: (reason) => {
        if (isBulk) this.outgoingStreams.onConnectionLost(reason)
        options.onChannelDown(channel, reason)
      },
      onReplyFrame: (frame, connection) => this.handleReplyFrame(frame, connection),
    })
  }

  private handleReplyFrame(frame: Frame, connection: FramedConnection): void {
    // The peer pings when another process connects with this member ID, to check whether this one is alive.
    if (frame.kind === PING_FRAME)
      return void this.options.frameWriter.writePong(connection, this.peer.id, frame.senderTimestampUs)
    this.maxClusterVersion = frame.maxClusterVersion
    if (frame.kind === STREAM_ACK_FRAME) this.outgoingStreams.handleAck(frame)
    else if (frame.kind === PONG_FRAME && connection === this.links[CONTROL_CHANNEL]!.connection)
      this.options.onPong(frame.echoedTimestampUs)
  }
}

function describeConnectionState(state: PeerState, channel: number, lastError?: string): string {
  if (state === 'connected') return 'connected'
  if (state === 'cut') return 'blocked by an injected fault, which expires automatically'
  const reason = lastError ? `: ${lastError}` : ''
  if (state !== 'refused') return `dialing ${CHANNEL_NAMES[channel]}${reason}`
  return reason === ': wrong network key'
    ? 'refused: wrong network key; give both replicas the same --network-key-file'
    : `refused${reason}`
}
