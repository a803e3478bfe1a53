// A simulated member's network: the counterpart of replica-thread/network.ts, over simulated messages
// instead of sockets. Frames use the real encoding, and connections and admission follow simplified versions
// of the real rules. TLS is not simulated.

import { MSG_SNAP, messageInfo } from '@skep/raft/message.ts'
import { type AdvertisedAddress, AdvertisedAddresses } from '../../replica/directory/advertised-addresses.ts'
import type { Directory } from '../../replica/directory/directory.ts'
import { MembersNotInDirectory } from '../../replica/membership/unknown-members.ts'
import { FrameWriter } from '../../replica/transport/frame-writer.ts'
import { raftMessageType, WireClock } from '../../replica/transport/frames/echo.ts'
import {
  BATCH_FRAME,
  BATCH_VERDICT_FRAME,
  type BaseHeaderFields,
  clusterIdPrefixWords,
  HEADER_BYTES,
  KEEPALIVE_FRAME,
  MAX_FRAME_BYTES,
  RAFT_MESSAGE_FRAME,
  type RaftHeaderFields,
  STREAM_ACK_FRAME,
  STREAM_CHUNK_FRAME,
  writeHeader,
} from '../../replica/transport/frames/frame.ts'
import {
  encodeBatchIdAndVerdict,
  type IncarnationInfo,
  type Rejection,
} from '../../replica/transport/frames/frame-body.ts'
import { FrameDecoder } from '../../replica/transport/frames/frame-decoder.ts'
import {
  APPENDS_CHANNEL,
  BULK_CHANNEL,
  type LocalIdentity,
  type OutgoingStream,
} from '../../replica/transport/frames/types.ts'
import type { StreamConnection } from '../../replica/transport/stream.ts'
import type { NetworkEventHandler } from '../../replica-thread/network.ts'
import { MAX_MISSED_KEEPALIVES } from '../../threads/timeouts.ts'
import { createResendOldBatchInjector } from '../canaries.ts'
import { FIRST_NON_RAFT_MESSAGE_TYPE } from '../env/trace.ts'
import { type Frame, KEEPALIVE_INTERVAL_MS, type NodeEnvironment, nodeNumberOfAddress } from '../host.ts'
import { isStreamFrameKind, SimulatedSnapshotStreams } from './streams.ts'

/** Identifies the member, and the run of its process, that sent a simulated message. */
type MessageSender = {
  readonly id: number
  readonly name: string
  readonly address: string
  readonly startCount: number
  readonly clusterVersion: number
  /** Details of this run of the sender's process (its "incarnation"). Absent until the sender is a member. */
  readonly processStartInfo: IncarnationInfo | undefined
}
/** The process of another member that has passed the admission check, and the node that it runs on. */
type AdmittedMemberProcess = {
  readonly nodeNumber: number
  readonly nonce: string
  lastContactMs: number
  hasExited: boolean
  /**
   * When a second process connects with this member ID, this process is pinged to see if it is still alive.
   * This field holds that second process's random ID (nonce) once the ping is answered.
   */
  lastAnsweredPingNonce: string
}
type SentFrame = Frame & { readonly sender: MessageSender } & FrameContent
type FrameContent =
  | { readonly kind: 'frame'; readonly bytes: Uint8Array }
  | {
      readonly kind: 'refused'
      readonly rejection: Rejection
      /** Random ID of the process that was rejected, so that a restarted process ignores the rejection. */
      readonly nonce: string | undefined
    }
  | { readonly kind: 'ping' | 'pong'; readonly nonce: string }
  | { readonly kind: 'query'; readonly queryId: number; readonly bytes: Uint8Array }
  | { readonly kind: 'answer'; readonly queryId: number; readonly bytes: Uint8Array }

/** Type number with which a forwarded batch of changes appears in the simulator's trace. */
const BATCH_TRACE_TYPE = FIRST_NON_RAFT_MESSAGE_TYPE
const BATCH_NOTICE_TRACE_TYPE = FIRST_NON_RAFT_MESSAGE_TYPE + 1
const KEEPALIVE_TRACE_TYPE = FIRST_NON_RAFT_MESSAGE_TYPE + 2
const STREAM_TRACE_TYPE = FIRST_NON_RAFT_MESSAGE_TYPE + 3
const QUERY_TRACE_TYPE = FIRST_NON_RAFT_MESSAGE_TYPE + 4
const QUERY_RESPONSE_TRACE_TYPE = FIRST_NON_RAFT_MESSAGE_TYPE + 5
const REJECTION_TRACE_TYPE = FIRST_NON_RAFT_MESSAGE_TYPE + 6
const STREAM_ACK_TRACE_TYPE = FIRST_NON_RAFT_MESSAGE_TYPE + 7
const PING_TRACE_TYPE = FIRST_NON_RAFT_MESSAGE_TYPE + 8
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

/** How long a simulated node waits for the response to a bootstrap or join query. */
const QUERY_TIMEOUT_MS = 1000

export class SimulatedNetwork {
  private readonly environment: NodeEnvironment
  private readonly frameTimestampClock: WireClock
  private readonly frameWriter: FrameWriter
  private readonly decoder = new FrameDecoder(MAX_FRAME_BYTES)
  private readonly snapshotStreams: SimulatedSnapshotStreams
  private readonly localIdentity: LocalIdentity
  private clusterIdPrefix = clusterIdPrefixWords('')
  private readonly unknownMembers = new MembersNotInDirectory()
  private readonly advertisedAddresses = new AdvertisedAddresses((advertised) =>
    this.environment.injectedBug === 'records-copy-address'
      ? 'current'
      : (this.handler.incarnationState?.(advertised) ?? 'unconfirmed'),
  )
  private directory: Directory | null = null
  /** Node numbers of the peers, by member ID. */
  private nodeNumbersById = new Map<number, number>()
  /** Member IDs seen in messages, by node number. */
  private readonly memberIdsByNode = new Map<number, number>()
  /** The highest process start count seen in messages, by node number. */
  private readonly latestStartCountByNode = new Map<number, number>()
  /** The admitted process of each other member, by member ID. */
  private readonly admittedProcessByMemberId = new Map<number, AdmittedMemberProcess>()
  private readonly answerCallbacksByQueryId = new Map<number, (answer: Uint8Array) => void>()
  private sentQueryCount = 0
  private readonly injectResendOldBatchBug: (section: Uint8Array) => Uint8Array
  private id = 0
  private handler: NetworkEventHandler

  /** `query` answers other nodes' queries during bootstrap, until `attach` is called. */
  constructor(environment: NodeEnvironment, query: (bytes: Uint8Array) => Promise<Uint8Array>) {
    this.environment = environment
    this.injectResendOldBatchBug = createResendOldBatchInjector(environment.injectedBug)
    this.frameTimestampClock = new WireClock(environment.clock.now(), environment.random.nextFraction())
    this.handler = { ...HANDLER_BEFORE_BOOTSTRAP, onQuery: query }
    const { name, address, startCount } = environment
    this.localIdentity = {
      clusterId: '',
      id: 0,
      name,
      address,
      maxClusterVersion: environment.maxClusterVersion,
      incarnation: startCount,
    }
    this.frameWriter = new FrameWriter(
      this.localIdentity,
      this.frameTimestampClock,
      () => environment.clock.now(),
      {
        fillRaftHeaderFields: (to, stamp) => this.handler.fillRaftHeaderFields(to, stamp),
      },
    )
    this.snapshotStreams = new SimulatedSnapshotStreams({
      writer: this.frameWriter,
      bulkConnectionTo: (to) => this.frameSinkToMember(to, BULK_CHANNEL),
      onAckSendFailed: (member) => environment.breakConnection(this.nodeNumberOfMember(member), BULK_CHANNEL),
      onIncomingStream: (begin) => this.handler.onStreamBegin(begin),
    })
  }

  /** Routes all network events to `handler`, now that this node is a cluster member. */
  attach(clusterId: string, id: number, info: IncarnationInfo, handler: NetworkEventHandler): void {
    this.id = id
    this.handler = handler
    this.clusterIdPrefix = clusterIdPrefixWords(clusterId)
    this.frameWriter.setLocalIdentity({ ...this.localIdentity, clusterId, id, incarnationInfo: info })
  }

  /** Updates the node numbers of the other members from the replicated list of members and addresses. */
  setDirectory(directory: Directory, id: number): void {
    this.directory = directory
    const peers = this.unknownMembers.peersToDial(directory, id)
    this.nodeNumbersById = new Map(peers.map((p) => [p.id, nodeNumberOfAddress(`${p.address.host}:1`)]))
  }

  /**
   * Returns the members whose advertised address differs from the directory, as in
   * replica-thread/network.ts.
   */
  changedMemberAddresses(): readonly AdvertisedAddress[] {
    const { directory, handler } = this
    return directory === null
      ? []
      : this.advertisedAddresses.changedAddressesToReport(directory, handler.currentLeaderId?.() ?? 0)
  }

  recordAdvertisedAddress(advertised: AdvertisedAddress): void {
    if (this.directory !== null) this.advertisedAddresses.recordAddress(this.directory, advertised)
  }

  nodeNumberOfMember(id: number): number {
    return id === this.id ? this.environment.nodeNumber : (this.nodeNumbersById.get(id) ?? 0)
  }

  send(to: number, message: Uint8Array): void {
    this.sendFrameWithRaftState(null, RAFT_MESSAGE_FRAME, to, message)
  }

  sendBatch(to: number, its: number, number: number, section: Uint8Array): boolean {
    return this.sendFrameWithRaftState(
      APPENDS_CHANNEL,
      BATCH_FRAME,
      to,
      this.injectResendOldBatchBug(section),
      encodeBatchIdAndVerdict(its, number),
    )
  }

  sendBatchVerdict(to: number, its: number, number: number, verdict: number): void {
    this.sendFrameWithRaftState(
      APPENDS_CHANNEL,
      BATCH_VERDICT_FRAME,
      to,
      encodeBatchIdAndVerdict(its, number, verdict),
    )
  }

  sendKeepalive(to: number, body?: Uint8Array): void {
    this.sendFrameWithRaftState(null, KEEPALIVE_FRAME, to, body)
  }

  flush(): void {
    this.frameWriter.flush()
  }

  openStream(to: number, head: Uint8Array, totalBytes: number): OutgoingStream {
    return this.snapshotStreams.open(to, head, totalBytes)
  }

  query(address: string, query: Uint8Array): Promise<Uint8Array> {
    const { clock, signalPendingAsyncWork } = this.environment
    const queryId = ++this.sentQueryCount
    const bytes = Uint8Array.from(query)
    return new Promise((resolve, reject) => {
      const timeout = clock.after(QUERY_TIMEOUT_MS, () => {
        this.answerCallbacksByQueryId.delete(queryId)
        signalPendingAsyncWork()
        reject(new Error('no response'))
      })
      this.answerCallbacksByQueryId.set(queryId, (answer) => {
        clock.cancel(timeout)
        resolve(answer)
      })
      this.sendDatagram(nodeNumberOfAddress(address), QUERY_TRACE_TYPE, { kind: 'query', queryId, bytes })
    })
  }

  receive(from: number, message: Frame): void {
    const sent = message as SentFrame
    // Drop messages from an earlier process of the sender, whose connections would be closed by now.
    if (sent.sender.startCount < (this.latestStartCountByNode.get(from) ?? 0)) return
    switch (sent.kind) {
      case 'frame':
        if (this.runAdmissionCheck(from, sent.sender)) this.decodeFrames(sent.bytes)
        break
      case 'refused':
        // The sender has rejected this member's connection, so the snapshot streams between the two end.
        this.snapshotStreams.onRejectedByMember(sent.sender.id)
        if (sent.nonce === this.frameWriter.localIdentity.incarnationInfo?.nonce)
          this.handler.onRejectedByMember(sent.sender.id, sent.rejection)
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
        if (admitted !== undefined && admitted.nonce === sent.sender.processStartInfo?.nonce)
          admitted.lastAnsweredPingNonce = sent.nonce
      }
    }
  }

  /** Responds to a query. There is no response if the handler fails or the process has ended. */
  private async respondToQuery(to: number, queryId: number, query: Uint8Array): Promise<void> {
    const bytes = await this.handler.onQuery(query).catch(() => null)
    if (bytes !== null) this.sendDatagram(to, QUERY_RESPONSE_TRACE_TYPE, { kind: 'answer', queryId, bytes })
  }

  /** Runs the admission check. Returns true if the sender is admitted, and notifies it of some rejections. */
  private runAdmissionCheck(from: number, sender: MessageSender): boolean {
    const { environment, directory } = this
    const { id, name, address, startCount: incarnation, clusterVersion, processStartInfo } = sender
    const nowMs = environment.clock.now()
    const admitted = this.admittedProcessByMemberId.get(id)
    const known = admitted !== undefined && admitted.nonce === processStartInfo?.nonce
    // Drop messages that arrive after the sender's connections have closed.
    if (known && admitted.hasExited) return false
    const other =
      known ||
      admitted === undefined ||
      admitted.hasExited ||
      nowMs - admitted.lastContactMs > SILENT_PROCESS_DEAD_AFTER_MS
        ? null
        : admitted
    const hello = {
      clusterId: '',
      from: id,
      to: this.id,
      name,
      address,
      channel: 0,
      maxClusterVersion: clusterVersion,
      incarnation,
      dial: 1,
      ...(processStartInfo === undefined || known ? {} : { incarnationInfo: processStartInfo }),
    }
    const rival = other === null ? null : { alive: other.lastAnsweredPingNonce === processStartInfo?.nonce }
    const rejection = this.handler.rejectionForHello(hello, rival)
    if (rejection !== null) {
      const shouldNotify =
        PER_PROCESS_REJECTION_CODES.includes(rejection.code) ||
        (rejection.code === 'removed member' && from !== environment.nodeNumber)
      if (shouldNotify)
        this.sendDatagram(from, REJECTION_TRACE_TYPE, {
          kind: 'refused',
          rejection,
          nonce: processStartInfo?.nonce,
        })
      if (rejection.code === 'possible duplicate' && other !== null && processStartInfo !== undefined)
        this.sendDatagram(other.nodeNumber, PING_TRACE_TYPE, { kind: 'ping', nonce: processStartInfo.nonce })
      return false
    }
    if (known) admitted.lastContactMs = nowMs
    else
      this.admittedProcessByMemberId.set(id, {
        nodeNumber: from,
        nonce: processStartInfo?.nonce ?? '',
        lastContactMs: nowMs,
        hasExited: false,
        lastAnsweredPingNonce: '',
      })
    this.recordAdmittedSender(from, sender)
    if (processStartInfo !== undefined && !known)
      this.recordAdvertisedAddress({
        id,
        address,
        incarnation: processStartInfo.incarnation,
        nonce: processStartInfo.nonce,
        seen: true,
      })
    if (directory !== null && this.unknownMembers.recordConnection(directory, hello))
      this.setDirectory(directory, this.id)
    return true
  }

  private recordAdmittedSender(from: number, { id, startCount }: MessageSender): void {
    const before = this.latestStartCountByNode.get(from) ?? 0
    this.latestStartCountByNode.set(from, startCount)
    this.memberIdsByNode.set(from, id)
    if (startCount === before) return
    this.snapshotStreams.onConnectionBroken(id)
    this.handler.onMemberStarted(id)
    this.handler.onMemberConnected(id)
  }

  /** Forgets a member's admitted process, because a newer one has replaced it. */
  disconnectIncoming(id: number): void {
    this.admittedProcessByMemberId.delete(id)
  }

  /** Returns true if the process of member `id` that `nonce` identifies is connected. */
  isConnected(id: number, nonce: string): boolean {
    const admitted = this.admittedProcessByMemberId.get(id)
    return admitted?.hasExited === false && admitted.nonce === nonce
  }

  /** Called when the process on node `member` has ended. */
  onProcessExit(member: number): void {
    for (const admitted of this.admittedProcessByMemberId.values())
      admitted.hasExited ||= admitted.nodeNumber === member
  }

  private decodeFrames(bytes: Uint8Array): void {
    const { decoder, frameTimestampClock, environment, clusterIdPrefix } = this
    decoder.push(bytes)
    const frame = decoder.nextFrame()
    if (frame === null) throw new Error(`received a malformed frame: ${decoder.error}`)
    if (
      frame.to !== this.id ||
      frame.clusterIdHighWord !== clusterIdPrefix.high ||
      frame.clusterIdLowWord !== clusterIdPrefix.low
    )
      return
    frame.echoedLocalTimeMs =
      frame.echoedTimestampUs < 0
        ? Number.NEGATIVE_INFINITY
        : frameTimestampClock.toLocalTimeMs(frame.echoedTimestampUs, environment.clock.now())
    if (isStreamFrameKind(frame.kind)) this.snapshotStreams.receive(frame, bytes)
    else {
      this.handler.onFrame(frame)
      this.handler.onReadFinished()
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
        environment.send(to, {
          ...this.senderInfoForMessage(),
          kind: 'frame',
          bytes,
          traceFields,
          channel,
        } as SentFrame)
        return true
      },
      flush: () => {},
      waitUntilQueueBelow: () => Promise.resolve(),
    }
  }

  /**
   * Returns the node number of the simulated host that runs a Raft member. Tries the member's advertised
   * address if its usual host is down.
   */
  private findNodeToReachMember(memberId: number): number | undefined {
    const usual = this.nodeNumbersById.get(memberId)
    if (usual === undefined || !this.environment.isConnectionDown(usual, APPENDS_CHANNEL)) return usual
    const { directory, handler } = this
    const advertised = this.advertisedAddresses
      .addressesToDial(directory!, handler.currentLeaderId?.() ?? 0)
      .findLast((m) => m.id === memberId)
    const elsewhere = nodeNumberOfAddress(advertised?.address ?? '')
    return elsewhere === 0 || this.environment.isConnectionDown(elsewhere, APPENDS_CHANNEL)
      ? usual
      : elsewhere
  }

  private sendDatagram(to: number, type: number, content: FrameContent): void {
    if (to === 0) return
    const isResponse = content.kind !== 'query'
    this.environment.send(to, {
      ...this.senderInfoForMessage(),
      ...content,
      traceFields: [type, 0, 0, 0],
      channel: null,
      isResponse,
    } as SentFrame)
  }

  private senderInfoForMessage(): { sender: MessageSender } {
    const { name, address, startCount, maxClusterVersion: clusterVersion } = this.environment
    return {
      sender: {
        id: this.id,
        name,
        address,
        startCount,
        clusterVersion,
        processStartInfo: this.frameWriter.localIdentity.incarnationInfo,
      },
    }
  }

  /** Called when a connection breaks. Frames sent on it may have been lost. */
  onConnectionBroken(member: number, channel: number): void {
    if (channel === BULK_CHANNEL)
      this.snapshotStreams.onConnectionBroken(this.memberIdsByNode.get(member) ?? 0)
  }

  /** Called when a broken connection is reestablished. */
  onReconnected(member: number, channel: number): void {
    if (channel !== APPENDS_CHANNEL) return
    for (const [id, number] of this.nodeNumbersById) if (number === member) this.handler.onMemberConnected(id)
  }
}

const HANDLER_BEFORE_BOOTSTRAP: Omit<NetworkEventHandler, 'onQuery'> = {
  onFrame: () => {},
  onReadFinished: () => {},
  fillRaftHeaderFields: () => {},
  rejectionForHello: () => ({ code: 'no cluster yet', message: 'not a member yet' }),
  onMemberConnected: () => {},
  onMemberStarted: () => {},
  onRejectedByMember: () => {},
  onStreamBegin: () => ({ code: 'no cluster yet', message: 'not a member yet' }),
}

const EMPTY_BYTES = new Uint8Array(0)

const encodeFrame = (
  head: BaseHeaderFields,
  stamp: RaftHeaderFields,
  body: Uint8Array,
  prefix: Uint8Array,
): Uint8Array => {
  const bytes = new Uint8Array(HEADER_BYTES + prefix.length + body.length)
  writeHeader(new DataView(bytes.buffer), 0, head, stamp, prefix.length + body.length)
  bytes.set(prefix, HEADER_BYTES)
  bytes.set(body, HEADER_BYTES + prefix.length)
  return bytes
}

const traceFieldsOfFrame = (
  kind: number,
  term: number,
  body: Uint8Array,
  prefix: Uint8Array,
): Frame['traceFields'] => {
  if (kind === BATCH_FRAME) return [BATCH_TRACE_TYPE, term, prefix.length + body.length, 0]
  if (kind === BATCH_VERDICT_FRAME) return [BATCH_NOTICE_TRACE_TYPE, term, 0, 0]
  if (kind === KEEPALIVE_FRAME) return [KEEPALIVE_TRACE_TYPE, term, 0, 0]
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
