// The simulated counterpart of the TCP transport between replicas. Frames use the real encoding, and the
// replica's own callbacks decide on admission. TLS, the WebSocket relay and links to other shards are not
// simulated.

import { MSG_APP, MSG_SNAP, messageInfo } from '@skep/raft/message.ts'
import { MAX_EMPTY_APPEND_BYTES } from '../consensus/member/outgoing.ts'
import { FrameWriter } from '../consensus/transport/frame-writer.ts'
import { raftMessageType, WireClock } from '../consensus/transport/frames/echo.ts'
import {
  BATCH_FRAME,
  BATCH_REJECT_FRAME,
  type BaseHeaderFields,
  clusterIdPrefixWords,
  HEADER_BYTES,
  KEEPALIVE_FRAME,
  MAX_FRAME_BYTES,
  PING_FRAME,
  PONG_FRAME,
  PROBE_FRAME,
  RAFT_MESSAGE_FRAME,
  type RaftHeaderFields,
  STREAM_ACK_FRAME,
  STREAM_CHUNK_FRAME,
  writeHeader,
} from '../consensus/transport/frames/frame.ts'
import { encodeBatchHeader, type Rejection } from '../consensus/transport/frames/frame-body.ts'
import { FrameDecoder } from '../consensus/transport/frames/frame-decoder.ts'
import {
  type Address,
  APPENDS_CHANNEL,
  BULK_CHANNEL,
  type Channel,
  CONTROL_CHANNEL,
  channelOfRaftMessage,
  type LocalIdentity,
  type OutgoingStream,
  type Peer,
  type PeerStatus,
  type Split,
  type TransportCallbacks,
} from '../consensus/transport/frames/types.ts'
import type { StreamConnection } from '../consensus/transport/stream.ts'
import type { TcpOptions } from '../consensus/transport/tcp.ts'
import type { ReplicaTransport } from '../replica-thread/host.ts'
import { MAX_MISSED_KEEPALIVES } from '../threads/timeouts.ts'
import { FIRST_NON_RAFT_MESSAGE_TYPE } from './env/trace.ts'
import { type Frame, KEEPALIVE_INTERVAL_MS, type NodeEnvironment, nodeNumberOfAddress } from './host.ts'
import { isStreamFrameKind, SimulatedSnapshotStreams } from './streams.ts'

/** The process of another member that has passed the admission check, and the node that it runs on. */
type AdmittedMemberProcess = {
  readonly nodeNumber: number
  readonly nonce: string
  lastContactMs: number
  hasExited: boolean
  /** True after a connection from the process broke, so that it must pass the admission check again. */
  mustRedial: boolean
  /**
   * When a second process connects with this member ID, this process is pinged to see if it is still alive.
   * This field holds that second process's random ID (nonce) once the ping is answered.
   */
  lastAnsweredPingNonce: string
}
type SentFrame = Frame & { readonly sender: LocalIdentity; readonly senderStartCount: number } & FrameContent
type FrameContent =
  /** `bytes` are the last piece of `wholeBytes`, if the frame is sent in pieces. */
  | { readonly kind: 'frame'; readonly bytes: Uint8Array; readonly wholeBytes?: Uint8Array }
  /** An earlier piece of a frame, which only takes its time on the line. */
  | { readonly kind: 'piece'; readonly bytes: Uint8Array }
  | {
      readonly kind: 'refused'
      readonly rejection: Rejection
      /** Random ID of the process that was rejected, so that a restarted process ignores the rejection. */
      readonly nonce: string
    }
  | { readonly kind: 'ping' | 'pong'; readonly nonce: string }
  | { readonly kind: 'query'; readonly queryId: number; readonly bytes: Uint8Array }
  | { readonly kind: 'answer'; readonly queryId: number; readonly bytes: Uint8Array }

/** Type number with which a forwarded batch of changes appears in the simulator's trace. */
const BATCH_TRACE_TYPE = FIRST_NON_RAFT_MESSAGE_TYPE
const BATCH_NOTICE_TRACE_TYPE = FIRST_NON_RAFT_MESSAGE_TYPE + 1
const KEEPALIVE_TRACE_TYPE = FIRST_NON_RAFT_MESSAGE_TYPE + 2
export const STREAM_TRACE_TYPE = FIRST_NON_RAFT_MESSAGE_TYPE + 3
const QUERY_TRACE_TYPE = FIRST_NON_RAFT_MESSAGE_TYPE + 4
const QUERY_RESPONSE_TRACE_TYPE = FIRST_NON_RAFT_MESSAGE_TYPE + 5
const REJECTION_TRACE_TYPE = FIRST_NON_RAFT_MESSAGE_TYPE + 6
const STREAM_ACK_TRACE_TYPE = FIRST_NON_RAFT_MESSAGE_TYPE + 7
const PING_TRACE_TYPE = FIRST_NON_RAFT_MESSAGE_TYPE + 8
const PROBE_TRACE_TYPE = FIRST_NON_RAFT_MESSAGE_TYPE + 9
/**
 * Rejection codes that apply to one process of a member rather than to the member itself: its disk is stale,
 * its admission is deferred, or it duplicates a running process.
 */
const PER_PROCESS_REJECTION_CODES: readonly string[] = ['stale copy', 'possible duplicate', 'duplicate']
/**
 * A member's process that has been silent for this long counts as dead and no longer blocks a new process
 * with the same member ID, as in the real transport.
 */
const SILENT_PROCESS_DEAD_AFTER_MS = KEEPALIVE_INTERVAL_MS * (MAX_MISSED_KEEPALIVES + 1)

/** Each change and each peer of the few simulated clients stands for this many. */
const REAL_LOAD_FACTOR = 100

/** How long a simulated node waits for the response to a bootstrap or join query. */
const QUERY_TIMEOUT_MS = 1000

export class SimulatedTransport implements ReplicaTransport {
  isListening = false
  private readonly environment: NodeEnvironment
  private readonly callbacks: TransportCallbacks
  private readonly frameTimestampClock: WireClock
  private readonly frameWriter: FrameWriter
  private readonly decoder = new FrameDecoder(MAX_FRAME_BYTES)
  private readonly snapshotStreams: SimulatedSnapshotStreams
  private clusterIdPrefix = clusterIdPrefixWords('')
  /** The node numbers at the peers' registered and alternative addresses, by member ID. 0 means none. */
  private nodesById = new Map<number, readonly [registered: number, alternative: number]>()
  /** Member IDs seen in messages, by node number. */
  private readonly memberIdsByNode = new Map<number, number>()
  /** The highest process start count seen in messages, by node number. */
  private readonly latestStartCountByNode = new Map<number, number>()
  /** The admitted process of each other member, by member ID. */
  private readonly admittedProcessByMemberId = new Map<number, AdmittedMemberProcess>()
  private readonly answerCallbacksByQueryId = new Map<number, (answer: Uint8Array) => void>()
  /** The stream chunk that is being sent in pieces, and the frames behind it, by member ID. */
  private readonly heldBulkFrames = new Map<number, SentFrame[]>()
  private sentQueryCount = 0

  // The parts of the TCP transport that are not simulated.
  readonly rejectedConnections = []
  acceptShardLink = () => () => {}
  sendWebSocketRelay = () => false
  relayReachableMemberIds = () => []
  setFault = () => false
  status = (): PeerStatus[] => []
  recordIncompatible = () => {}

  constructor(environment: NodeEnvironment, { localIdentity, callbacks, now, random }: TcpOptions) {
    this.environment = environment
    this.callbacks = callbacks
    this.frameTimestampClock = new WireClock(now(), random())
    this.frameWriter = new FrameWriter(localIdentity, this.frameTimestampClock, now, callbacks)
    this.snapshotStreams = new SimulatedSnapshotStreams({
      writer: this.frameWriter,
      bulkConnectionTo: (to) => this.frameSinkToMember(to, BULK_CHANNEL),
      onAckSendFailed: (member) => environment.breakConnection(this.nodeNumberOfMember(member), BULK_CHANNEL),
      onIncomingStream: (begin) => callbacks.onStreamBegin(begin),
    })
  }

  async listen(): Promise<Address> {
    this.isListening = true
    return { host: '', port: 0 }
  }

  async close(): Promise<void> {
    this.isListening = false
    for (const id of this.memberIdsByNode.values()) this.snapshotStreams.onConnectionBroken(id)
    this.nodesById.clear()
  }

  setLocalIdentity(identity: LocalIdentity): void {
    this.clusterIdPrefix = clusterIdPrefixWords(identity.clusterId)
    this.frameWriter.setLocalIdentity(identity)
  }

  setPeers(peers: readonly Peer[]): void {
    const before = this.nodesById
    this.nodesById = new Map(peers.map((p) => [p.id, [nodeAt(p.address), nodeAt(p.alternativeAddress)]]))
    for (const id of before.keys()) if (!this.nodesById.has(id)) this.closeSuperseded(id)
  }

  /** Runs `read` while `status` shows the connections. Otherwise it shows none, so no member seems lost. */
  withConnectionStates<T>(read: () => T): T {
    const { status } = this
    this.status = () =>
      Array.from(this.nodesById.keys(), (id) => {
        const node = this.findNodeToReachMember(id)
        const isDown = !node || this.environment.isConnectionDown(node, APPENDS_CHANNEL)
        return { id, state: isDown ? 'dialing' : 'connected' } as PeerStatus
      })
    const result = read()
    this.status = status
    return result
  }

  nodeNumberOfMember(id: number): number {
    return id === this.frameWriter.localIdentity.id
      ? this.environment.nodeNumber
      : (this.nodesById.get(id)?.[0] ?? 0)
  }

  send(to: number, message: Uint8Array): void {
    this.sendFrameWithRaftState(null, RAFT_MESSAGE_FRAME, to, message)
  }

  sendBatch(to: number, its: number, number: number, section: Uint8Array): boolean {
    return this.sendFrameWithRaftState(
      APPENDS_CHANNEL,
      BATCH_FRAME,
      to,
      section,
      encodeBatchHeader(its, number),
    )
  }

  sendBatchRejection(to: number, its: number, number: number): void {
    this.sendFrameWithRaftState(APPENDS_CHANNEL, BATCH_REJECT_FRAME, to, encodeBatchHeader(its, number, true))
  }

  sendKeepalive(to: number, body?: Uint8Array): void {
    this.sendFrameWithRaftState(null, KEEPALIVE_FRAME, to, body)
  }

  sendProbe(to: number, channel: Channel, body: Uint8Array): void {
    if (channel === BULK_CHANNEL && this.snapshotStreams.hasAcceptedStreamTo(to)) return
    this.sendFrameWithRaftState(channel === CONTROL_CHANNEL ? null : channel, PROBE_FRAME, to, body)
  }

  pingMembers(): number[] {
    const nowMs = this.environment.clock.now()
    return [...this.nodesById.keys()].filter((id) => {
      // A silent or closed connection would be down.
      const admitted = this.admittedProcessByMemberId.get(id)
      if (!admitted || admitted.hasExited || nowMs - admitted.lastContactMs > SILENT_PROCESS_DEAD_AFTER_MS)
        return false
      const sink = this.frameSinkToMember(id, null)
      return sink !== null && this.frameWriter.writeWithoutRaftState(sink, PING_FRAME, id)
    })
  }

  flush(): void {
    this.frameWriter.flush()
  }

  openStream(to: number, head: Uint8Array, totalBytes: number): OutgoingStream {
    return this.snapshotStreams.open(to, head, totalBytes)
  }

  query(address: Address, query: Uint8Array): Promise<Uint8Array> {
    const { clock } = this.environment
    const queryId = ++this.sentQueryCount
    const bytes = Uint8Array.from(query)
    return new Promise((resolve, reject) => {
      const timeout = clock.after(QUERY_TIMEOUT_MS, () => {
        this.answerCallbacksByQueryId.delete(queryId)
        reject(new Error('no response'))
      })
      this.answerCallbacksByQueryId.set(queryId, (answer) => {
        clock.cancel(timeout)
        resolve(answer)
      })
      this.sendDatagram(nodeAt(address), QUERY_TRACE_TYPE, { kind: 'query', queryId, bytes })
    })
  }

  receive(from: number, message: Frame): void {
    const sent = message as SentFrame
    // Drop messages from an earlier process of the sender, whose connections would be closed by now.
    if (!this.isListening || sent.senderStartCount < (this.latestStartCountByNode.get(from) ?? 0)) return
    switch (sent.kind) {
      case 'frame':
        if (this.runAdmissionCheck(from, sent)) this.decodeFrames(sent.wholeBytes ?? sent.bytes)
        break
      case 'refused':
        // The sender has rejected this member's connection, so the snapshot streams between the two end.
        this.snapshotStreams.onRejectedByMember(sent.sender.id)
        if (sent.nonce === this.frameWriter.localIdentity.incarnationInfo?.nonce)
          this.callbacks.onRejectedByMember(sent.sender.id, sent.rejection)
        break
      case 'query':
        void this.respondToQuery(from, sent.queryId, sent.bytes)
        break
      case 'answer':
        this.answerCallbacksByQueryId.get(sent.queryId)?.(sent.bytes)
        this.answerCallbacksByQueryId.delete(sent.queryId)
        break
      case 'ping':
        this.sendDatagram(from, PING_TRACE_TYPE, { kind: 'pong', nonce: sent.nonce })
        break
      case 'pong': {
        const admitted = this.admittedProcessByMemberId.get(sent.sender.id)
        if (admitted !== undefined && admitted.nonce === sent.sender.incarnationInfo?.nonce)
          admitted.lastAnsweredPingNonce = sent.nonce
      }
    }
  }

  /** Responds to a query. There is no response if the handler fails or the process has ended. */
  private async respondToQuery(to: number, queryId: number, query: Uint8Array): Promise<void> {
    const bytes = await this.callbacks.onQuery(query).catch(() => null)
    if (bytes !== null) this.sendDatagram(to, QUERY_RESPONSE_TRACE_TYPE, { kind: 'answer', queryId, bytes })
  }

  /** Runs the admission check. Returns true if the sender is admitted, and notifies it of some rejections. */
  private runAdmissionCheck(from: number, { sender, senderStartCount }: SentFrame): boolean {
    const { id, incarnationInfo } = sender
    const { nonce } = incarnationInfo!
    const nowMs = this.environment.clock.now()
    const admitted = this.admittedProcessByMemberId.get(id)
    const known = admitted?.nonce === nonce
    // Drop messages that arrive after the sender's connections have closed.
    if (known && admitted.hasExited) return false
    if (known && !admitted.mustRedial) {
      admitted.lastContactMs = nowMs
      return true
    }
    const other =
      known ||
      admitted === undefined ||
      admitted.hasExited ||
      nowMs - admitted.lastContactMs > SILENT_PROCESS_DEAD_AFTER_MS
        ? null
        : admitted
    const hello = { ...sender, from: id, to: this.frameWriter.localIdentity.id, channel: 0, dial: 1 }
    const rival = other && { alive: other.lastAnsweredPingNonce === nonce }
    const rejection = this.callbacks.rejectionForHello(hello, rival)
    if (rejection !== null) {
      const shouldNotify =
        PER_PROCESS_REJECTION_CODES.includes(rejection.code) ||
        (rejection.code === 'removed member' && from !== this.environment.nodeNumber)
      if (shouldNotify) this.sendDatagram(from, REJECTION_TRACE_TYPE, { kind: 'refused', rejection, nonce })
      if (rejection.code === 'possible duplicate' && other !== null)
        this.sendDatagram(other.nodeNumber, PING_TRACE_TYPE, { kind: 'ping', nonce })
      return false
    }
    this.admittedProcessByMemberId.set(id, {
      nodeNumber: from,
      nonce,
      lastContactMs: nowMs,
      hasExited: false,
      mustRedial: false,
      lastAnsweredPingNonce: '',
    })
    this.memberIdsByNode.set(from, id)
    if (senderStartCount === this.latestStartCountByNode.get(from)) return true
    this.latestStartCountByNode.set(from, senderStartCount)
    this.snapshotStreams.onConnectionBroken(id)
    this.callbacks.onMemberStarted(id, sender.incarnation)
    this.callbacks.onChannelUp(id, APPENDS_CHANNEL)
    return true
  }

  closeSuperseded(id: number): void {
    this.admittedProcessByMemberId.delete(id)
  }

  isProcessConnected(id: number, nonce: string): boolean {
    const admitted = this.admittedProcessByMemberId.get(id)
    return admitted?.hasExited === false && admitted.nonce === nonce
  }

  /** Called when a process on node `member` has ended. */
  onProcessExit(member: number, startCount: number): void {
    if (startCount < (this.latestStartCountByNode.get(member) ?? 0)) return
    for (const admitted of this.admittedProcessByMemberId.values())
      admitted.hasExited ||= admitted.nodeNumber === member
  }

  private decodeFrames(bytes: Uint8Array): void {
    const { decoder, frameTimestampClock, environment, clusterIdPrefix } = this
    decoder.push(bytes)
    const frame = decoder.nextFrame()
    if (frame === null) throw new Error(`received a malformed frame: ${decoder.error}`)
    if (
      frame.to !== this.frameWriter.localIdentity.id ||
      frame.clusterIdHighWord !== clusterIdPrefix.high ||
      frame.clusterIdLowWord !== clusterIdPrefix.low
    )
      return
    frame.echoedLocalTimeMs =
      frame.echoedTimestampUs < 0
        ? Number.NEGATIVE_INFINITY
        : frameTimestampClock.toLocalTimeMs(frame.echoedTimestampUs, environment.clock.now())
    if (isStreamFrameKind(frame.kind)) this.snapshotStreams.receive(frame, bytes)
    else if (frame.kind === PING_FRAME) {
      const sink = this.frameSinkToMember(frame.from, null)
      if (sink !== null) this.frameWriter.writePong(sink, frame.from, frame.senderTimestampUs)
    } else if (frame.kind === PONG_FRAME) {
      if (Number.isFinite(frame.echoedLocalTimeMs)) this.callbacks.onPong(frame.from, frame.echoedLocalTimeMs)
    } else {
      this.callbacks.onFrame(frame)
      this.callbacks.onReadFinished()
    }
  }

  private sendFrameWithRaftState(
    channel: number | null,
    kind: number,
    to: number,
    body?: Uint8Array,
    prefix?: Uint8Array,
  ): boolean {
    const sinkTo = this.frameSinkToMember(to, channel)
    return sinkTo !== null && this.frameWriter.writeWithRaftState(sinkTo, kind, to, body, prefix)
  }

  /**
   * Returns a sink for frames to a member, or null if it is unreachable. Frames are ordered if `channel` is
   * set.
   */
  private frameSinkToMember(toId: number, channel: number | null): StreamConnection | null {
    const { environment } = this
    const to = this.findNodeToReachMember(toId)
    const down = (): boolean => channel !== null && environment.isConnectionDown(to!, channel)
    if (to === undefined || down()) return null
    return {
      queueFrame: (head, stamp, body, prefix = EMPTY_BYTES) => {
        if (down()) return false
        const bytes = encodeFrame(head, stamp, body, prefix)
        const traceFields = traceFieldsOfFrame(head.kind, stamp.term, body, prefix)
        const sender = this.frameWriter.localIdentity
        const senderStartCount = environment.startCount
        const frame = {
          sender,
          senderStartCount,
          kind: 'frame',
          bytes,
          traceFields,
          channel,
          tcpChannel: channel ?? channelOfRaftMessage(traceFields[0]),
          sizeBytes: sizeUnderRealLoad(head.kind, traceFields[0], bytes),
        } as SentFrame
        const held = channel === BULK_CHANNEL && this.heldBulkFrames.get(toId)
        if (held) held.push(frame)
        else if (head.kind === STREAM_CHUNK_FRAME) this.heldBulkFrames.set(toId, [frame])
        else environment.send(to, frame)
        return true
      },
      flush: () => {},
      flushInPieces: (split) => this.sendHeldFrames(toId, to, split),
    }
  }

  private async sendHeldFrames(toId: number, to: number, split: Split): Promise<void> {
    const held = this.heldBulkFrames.get(toId)!
    const chunk = held.findLast(({ traceFields }) => traceFields[3] === 1) as SentFrame & {
      bytes: Uint8Array
    }
    let left = chunk.bytes.length
    for await (const bytes of split(chunk.bytes)) {
      // The connection has broken, or the chunk of an earlier stream has taken this one along.
      if (this.heldBulkFrames.get(toId) !== held) return
      left -= bytes.length
      if (left > 0) this.environment.send(to, { ...chunk, kind: 'piece', bytes } as SentFrame)
      else Object.assign(chunk, { bytes, wholeBytes: chunk.bytes })
    }
    this.heldBulkFrames.delete(toId)
    for (const frame of held) this.environment.send(to, frame)
  }

  /** Returns the node at a member's registered address, or the one at its alternative if only that works. */
  private findNodeToReachMember(memberId: number): number | undefined {
    const [registered, alternative = 0] = this.nodesById.get(memberId) ?? []
    const { isConnectionDown, memberIdAt } = this.environment
    const usesAlternative =
      alternative !== 0 &&
      alternative !== registered &&
      isConnectionDown(registered!, APPENDS_CHANNEL) &&
      !isConnectionDown(alternative, APPENDS_CHANNEL) &&
      memberIdAt(alternative) === memberId
    return usesAlternative ? alternative : registered
  }

  private sendDatagram(to: number, type: number, content: FrameContent): void {
    if (to === 0) return
    const isResponse = content.kind !== 'query'
    this.environment.send(to, {
      sender: this.frameWriter.localIdentity,
      senderStartCount: this.environment.startCount,
      ...content,
      traceFields: [type, 0, 0, 0],
      channel: null,
      isResponse,
    } as SentFrame)
  }

  /** Called when a connection breaks. Frames sent on it may have been lost. */
  onConnectionBroken(member: number, channel: number): void {
    const id = this.memberIdsByNode.get(member) ?? 0
    const admitted = this.admittedProcessByMemberId.get(id)
    if (admitted?.nodeNumber === member) admitted.mustRedial = true
    if (channel !== BULK_CHANNEL) return
    this.heldBulkFrames.delete(id)
    this.snapshotStreams.onConnectionBroken(id)
  }

  /** Called when a broken connection is reestablished. */
  onReconnected(member: number, channel: number): void {
    if (channel !== APPENDS_CHANNEL) return
    for (const [id, nodes] of this.nodesById)
      if (nodes.includes(member)) this.callbacks.onChannelUp(id, channel)
  }
}

function sizeUnderRealLoad(kind: number, traceType: number, frame: Uint8Array): number {
  const hasChanges =
    kind === BATCH_FRAME ||
    kind === STREAM_CHUNK_FRAME ||
    (traceType === MSG_APP && frame.length - HEADER_BYTES >= MAX_EMPTY_APPEND_BYTES)
  return frame.length * (hasChanges ? REAL_LOAD_FACTOR : 1)
}

function nodeAt(address: Address | undefined): number {
  return nodeNumberOfAddress(`${address?.host}:`)
}

const EMPTY_BYTES = new Uint8Array(0)

function encodeFrame(
  head: BaseHeaderFields,
  stamp: RaftHeaderFields,
  body: Uint8Array,
  prefix: Uint8Array,
): Uint8Array {
  const bytes = new Uint8Array(HEADER_BYTES + prefix.length + body.length)
  writeHeader(new DataView(bytes.buffer), 0, head, stamp, prefix.length + body.length)
  bytes.set(prefix, HEADER_BYTES)
  bytes.set(body, HEADER_BYTES + prefix.length)
  return bytes
}

function traceFieldsOfFrame(
  kind: number,
  term: number,
  body: Uint8Array,
  prefix: Uint8Array,
): Frame['traceFields'] {
  if (kind === BATCH_FRAME) return [BATCH_TRACE_TYPE, term, prefix.length + body.length, 0]
  if (kind === BATCH_REJECT_FRAME) return [BATCH_NOTICE_TRACE_TYPE, term, 0, 0]
  if (kind === KEEPALIVE_FRAME) return [KEEPALIVE_TRACE_TYPE, term, 0, 0]
  if (kind === PING_FRAME || kind === PONG_FRAME) return [PING_TRACE_TYPE, 0, 0, 0]
  if (kind === PROBE_FRAME) return [PROBE_TRACE_TYPE, term, 0, 0]
  if (isStreamFrameKind(kind))
    return [
      kind === STREAM_ACK_FRAME ? STREAM_ACK_TRACE_TYPE : STREAM_TRACE_TYPE,
      0,
      0,
      kind === STREAM_CHUNK_FRAME ? 1 : 0,
    ]
  const type = raftMessageType(body)
  if (type === MSG_SNAP) return [type, term, 0, 0]
  const info = messageInfo(body)!
  return [type, info.term, info.index, info.entries]
}
