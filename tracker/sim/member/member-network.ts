// A simulated member's network: the counterpart of replica/thread/common/network.ts, over simulated messages
// instead of sockets. Frames use the real encoding, and connections and admission follow simplified versions
// of the real rules. TLS is not simulated.

import { MSG_SNAP, messageInfo } from '@skep/raft/message.ts'
import { type AdvertisedAddress, AdvertisedAddresses } from '../../replica/directory/advertised-addresses.ts'
import type { Directory } from '../../replica/directory/directory.ts'
import { UnknownMembers } from '../../replica/membership/unknown-members.ts'
import type { NetworkHandler } from '../../replica/thread/common/network.ts'
import { FrameWriter } from '../../replica/transport/frame-writer.ts'
import { raftType, WireClock } from '../../replica/transport/frames/echo.ts'
import {
  BATCH,
  clusterDigest,
  HEADER_BYTES,
  type Head,
  KEEPALIVE,
  MAX_FRAME_BYTES,
  NOTICE,
  RAFT,
  STREAM_ACK,
  STREAM_CHUNK,
  type Stamp,
  writeHeader,
} from '../../replica/transport/frames/frame.ts'
import {
  encodeBatchHead,
  type IncarnationInfo,
  type Rejection,
} from '../../replica/transport/frames/frame-body.ts'
import { FrameDecoder } from '../../replica/transport/frames/frame-decoder.ts'
import { APPENDS, BULK, type LocalIdentity, type StreamOut } from '../../replica/transport/frames/types.ts'
import type { StreamConnection } from '../../replica/transport/stream.ts'
import { canarySections } from '../canaries.ts'
import { FIRST_NON_RAFT_TYPE } from '../env/trace.ts'
import {
  type Frame,
  KEEPALIVE_MS,
  MAX_MISSED_KEEPALIVES,
  type NodeEnvironment,
  numberOfAddress,
} from '../host.ts'
import { isStreamFrameKind, Streams } from './streams.ts'

/** Identifies the member, and the run of its process, that sent a simulated message. */
type Sender = {
  readonly id: number
  readonly name: string
  readonly address: string
  readonly startCount: number
  readonly clusterVersion: number
  /** Details of this run of the sender's process (its "incarnation"). Absent until the sender is a member. */
  readonly start: IncarnationInfo | undefined
}
/** The process of another member that has passed the admission check, and the node that it runs on. */
type AdmittedIncarnation = {
  readonly number: number
  readonly nonce: string
  lastContactMs: number
  exited: boolean
  /**
   * The nonce of the last rival process with the same member ID during whose admission this one answered a
   * ping.
   */
  aliveForNonce: string
}
type SentFrame = Frame & { readonly sender: Sender } & FrameContent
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

/** Message types for the trace, in the order of tracker/sim/env/trace.ts. */
const BATCH_TYPE = FIRST_NON_RAFT_TYPE
const NOTICE_TYPE = FIRST_NON_RAFT_TYPE + 1
const KEEPALIVE_TYPE = FIRST_NON_RAFT_TYPE + 2
const STREAM_TYPE = FIRST_NON_RAFT_TYPE + 3
const QUERY_TYPE = FIRST_NON_RAFT_TYPE + 4
const RESPONSE_TYPE = FIRST_NON_RAFT_TYPE + 5
const REJECTION_TYPE = FIRST_NON_RAFT_TYPE + 6
const STREAM_ACK_TYPE = FIRST_NON_RAFT_TYPE + 7
const PING_TYPE = FIRST_NON_RAFT_TYPE + 8
/**
 * Rejection codes that apply to one process of a member rather than to the member itself: its disk is stale,
 * its admission is deferred, or it duplicates a running process.
 */
const INCARNATION_CODES: readonly string[] = ['older life', 'held', 'doubled']
/**
 * A member's process that has been silent for this long counts as dead and no longer blocks a new process
 * with the same member ID, as in the real transport.
 */
const DEAD_AFTER_MS = KEEPALIVE_MS * (MAX_MISSED_KEEPALIVES + 1)

/** How long a simulated node waits for the response to a bootstrap or join query. */
const QUERY_TIMEOUT_MS = 1000

export class SimulatedNetwork {
  private readonly environment: NodeEnvironment
  private readonly clock: WireClock
  private readonly writer: FrameWriter
  private readonly decoder = new FrameDecoder(MAX_FRAME_BYTES)
  private readonly streams: Streams
  private readonly self: LocalIdentity
  private clusterIdDigest = clusterDigest('')
  private readonly unknownMembers = new UnknownMembers()
  private readonly advertisedAddresses = new AdvertisedAddresses((advertised) =>
    this.environment.canary === 'records-copy-address'
      ? 'current'
      : (this.handler.incarnationState?.(advertised) ?? 'unconfirmed'),
  )
  private directory: Directory | null = null
  /** Node numbers of the peers, by member ID. */
  private nodeNumbersById = new Map<number, number>()
  /** Member IDs seen in messages, by node number. */
  private readonly memberIdsByNode = new Map<number, number>()
  /** The highest process start count seen in messages, by node number. */
  private readonly incarnationsByNode = new Map<number, number>()
  /** The admitted process of each other member, by member ID. */
  private readonly admittedById = new Map<number, AdmittedIncarnation>()
  private readonly pendingQueries = new Map<number, (answer: Uint8Array) => void>()
  private queryCount = 0
  private readonly corruptSection: (section: Uint8Array) => Uint8Array
  private id = 0
  private handler: NetworkHandler

  /** `query` answers other nodes' queries during bootstrap, until `attach` is called. */
  constructor(environment: NodeEnvironment, query: (bytes: Uint8Array) => Promise<Uint8Array>) {
    this.environment = environment
    this.corruptSection = canarySections(environment.canary)
    this.clock = new WireClock(environment.clock.now(), environment.random.nextFraction())
    this.handler = { ...NO_MEMBER_HANDLER, onQuery: query }
    const { name, address, startCount } = environment
    this.self = {
      clusterId: '',
      id: 0,
      name,
      address,
      maxClusterVersion: environment.maxClusterVersion,
      incarnation: startCount,
    }
    this.writer = new FrameWriter(this.self, this.clock, () => environment.clock.now(), {
      stamp: (_group, to, stamp) => this.handler.stamp(to, stamp),
    })
    this.streams = new Streams({
      writer: this.writer,
      wire: (to) => this.sinkTo(to, BULK),
      onAckFailed: (member) => environment.breakConnection(this.numberOf(member), BULK),
      onBegin: (begin) => this.handler.stream(begin),
    })
  }

  /** Attaches the member, which receives all network events from now on. */
  attach(clusterId: string, id: number, info: IncarnationInfo, handler: NetworkHandler): void {
    this.id = id
    this.handler = handler
    this.clusterIdDigest = clusterDigest(clusterId)
    this.writer.identify({ ...this.self, clusterId, id, incarnationInfo: info })
  }

  /** Updates the peers from the member directory. */
  setDirectory(directory: Directory, id: number): void {
    this.directory = directory
    const peers = this.unknownMembers.peers(directory, id)
    this.nodeNumbersById = new Map(peers.map((p) => [p.id, numberOfAddress(`${p.address.host}:1`)]))
  }

  /**
   * Returns the members whose advertised address differs from the directory, as in
   * replica/thread/common/network.ts.
   */
  changedMemberAddresses(): readonly AdvertisedAddress[] {
    const { directory, handler: behind } = this
    return directory === null
      ? []
      : this.advertisedAddresses.changedAddresses(directory, behind.leader?.() ?? 0)
  }

  record(advertised: AdvertisedAddress): void {
    if (this.directory !== null) this.advertisedAddresses.record(this.directory, advertised)
  }

  numberOf(id: number): number {
    return id === this.id ? this.environment.number : (this.nodeNumbersById.get(id) ?? 0)
  }

  send(group: number, to: number, message: Uint8Array): void {
    this.sendStamped(null, RAFT, group, to, message)
  }

  sendBatch(group: number, to: number, its: number, number: number, section: Uint8Array): boolean {
    return this.sendStamped(
      APPENDS,
      BATCH,
      group,
      to,
      this.corruptSection(section),
      encodeBatchHead(its, number),
    )
  }

  sendNotice(group: number, to: number, its: number, number: number, verdict: number): void {
    this.sendStamped(APPENDS, NOTICE, group, to, encodeBatchHead(its, number, verdict))
  }

  keepalive(group: number, to: number, body?: Uint8Array): void {
    this.sendStamped(null, KEEPALIVE, group, to, body)
  }

  flush(): void {
    this.writer.flush()
  }

  openStream(group: number, to: number, head: Uint8Array, totalBytes: number): StreamOut {
    return this.streams.open(to, group, head, totalBytes)
  }

  query(address: string, query: Uint8Array): Promise<Uint8Array> {
    const { clock, signalPendingWork } = this.environment
    const queryId = ++this.queryCount
    const bytes = Uint8Array.from(query)
    return new Promise((resolve, reject) => {
      const timeout = clock.after(QUERY_TIMEOUT_MS, () => {
        this.pendingQueries.delete(queryId)
        signalPendingWork()
        reject(new Error('no response'))
      })
      this.pendingQueries.set(queryId, (answer) => {
        clock.cancel(timeout)
        resolve(answer)
      })
      this.sendDatagram(numberOfAddress(address), QUERY_TYPE, { kind: 'query', queryId, bytes })
    })
  }

  receive(from: number, message: Frame): void {
    const sent = message as SentFrame
    // Drop messages from an earlier process of the sender, whose connections would be closed by now.
    if (sent.sender.startCount < (this.incarnationsByNode.get(from) ?? 0)) return
    switch (sent.kind) {
      case 'frame':
        if (this.isAdmitted(from, sent.sender)) this.decodeFrames(sent.bytes)
        break
      case 'refused':
        // A rejected member has no connection, so its streams end.
        this.streams.onRejected(sent.sender.id)
        if (sent.nonce === this.writer.self.incarnationInfo?.nonce)
          this.handler.refused(sent.sender.id, sent.rejection)
        break
      case 'query':
        void this.respond(from, sent.queryId, sent.bytes)
        break
      case 'answer':
        this.pendingQueries.get(sent.queryId)?.(sent.bytes)
        this.pendingQueries.delete(sent.queryId)
        break
      case 'ping':
        this.sendDatagram(from, PING_TYPE, { kind: 'pong', nonce: sent.nonce })
        break
      case 'pong': {
        const admitted = this.admittedById.get(sent.sender.id)
        if (admitted !== undefined && admitted.nonce === sent.sender.start?.nonce)
          admitted.aliveForNonce = sent.nonce
      }
    }
  }

  /** Responds to a query. There is no response if the handler fails or the process has ended. */
  private async respond(to: number, queryId: number, query: Uint8Array): Promise<void> {
    const bytes = await this.handler.onQuery(query).catch(() => null)
    if (bytes !== null) this.sendDatagram(to, RESPONSE_TYPE, { kind: 'answer', queryId, bytes })
  }

  /** Runs the admission check. Returns true if the sender is admitted, and notifies it of some rejections. */
  private isAdmitted(from: number, sender: Sender): boolean {
    const { environment, directory } = this
    const { id, name, address, startCount: incarnation, clusterVersion, start } = sender
    const nowMs = environment.clock.now()
    const admitted = this.admittedById.get(id)
    const known = admitted !== undefined && admitted.nonce === start?.nonce
    // Drop messages that arrive after the sender's connections have closed.
    if (known && admitted.exited) return false
    const other =
      known || admitted === undefined || admitted.exited || nowMs - admitted.lastContactMs > DEAD_AFTER_MS
        ? null
        : admitted
    const hello = {
      clusterId: '',
      from: id,
      to: this.id,
      name,
      address,
      channel: 0,
      level: clusterVersion,
      incarnation,
      dial: 1,
      ...(start === undefined || known ? {} : { life: start }),
    }
    const rival = other === null ? null : { alive: other.aliveForNonce === start?.nonce }
    const rejection = this.handler.admit(hello, rival)
    if (rejection !== null) {
      const shouldNotify =
        INCARNATION_CODES.includes(rejection.code) ||
        (rejection.code === 'removed member' && from !== environment.number)
      if (shouldNotify)
        this.sendDatagram(from, REJECTION_TYPE, { kind: 'refused', rejection, nonce: start?.nonce })
      if (rejection.code === 'held' && other !== null && start !== undefined)
        this.sendDatagram(other.number, PING_TYPE, { kind: 'ping', nonce: start.nonce })
      return false
    }
    if (known) admitted.lastContactMs = nowMs
    else
      this.admittedById.set(id, {
        number: from,
        nonce: start?.nonce ?? '',
        lastContactMs: nowMs,
        exited: false,
        aliveForNonce: '',
      })
    this.recordAdmitted(from, sender)
    if (start !== undefined && !known)
      this.record({ id, address, incarnation: start.incarnation, nonce: start.nonce, seen: true })
    if (directory !== null && this.unknownMembers.recordConnection(directory, hello))
      this.setDirectory(directory, this.id)
    return true
  }

  private recordAdmitted(from: number, { id, startCount }: Sender): void {
    const before = this.incarnationsByNode.get(from) ?? 0
    this.incarnationsByNode.set(from, startCount)
    this.memberIdsByNode.set(from, id)
    if (startCount === before) return
    this.streams.broken(id)
    this.handler.started(id)
    this.handler.connected(id)
  }

  /** Forgets a member's admitted process, because a newer one has replaced it. */
  disconnectIncoming(id: number): void {
    this.admittedById.delete(id)
  }

  /** Returns true if the process of member `id` that `nonce` identifies is connected. */
  isConnected(id: number, nonce: string): boolean {
    const admitted = this.admittedById.get(id)
    return admitted?.exited === false && admitted.nonce === nonce
  }

  /** Called when the process on node `member` has ended. */
  onProcessExit(member: number): void {
    for (const admitted of this.admittedById.values()) admitted.exited ||= admitted.number === member
  }

  private decodeFrames(bytes: Uint8Array): void {
    const { decoder, clock, environment, clusterIdDigest } = this
    decoder.push(bytes)
    const frame = decoder.next()
    if (frame === null) throw new Error(`received a malformed frame: ${decoder.error}`)
    if (
      frame.to !== this.id ||
      frame.clusterHigh !== clusterIdDigest.high ||
      frame.clusterLow !== clusterIdDigest.low
    )
      return
    frame.echoMs =
      frame.echoUs < 0 ? Number.NEGATIVE_INFINITY : clock.fromWire(frame.echoUs, environment.clock.now())
    if (isStreamFrameKind(frame.kind)) this.streams.receive(frame, bytes)
    else {
      this.handler.frame(frame)
      this.handler.received()
    }
  }

  private sendStamped(
    channel: number | null,
    kind: number,
    group: number,
    to: number,
    body?: Uint8Array,
    prefix?: Uint8Array,
  ): boolean {
    const sinkTo = this.sinkTo(to, channel)
    return sinkTo !== null && this.writer.writeStamped(sinkTo, kind, group, to, body, prefix)
  }

  /**
   * Returns a sink for frames to a member, or null if it is unreachable. Frames are ordered if `channel` is
   * set.
   */
  private sinkTo(toId: number, channel: number | null): StreamConnection | null {
    const { environment } = this
    const to = this.findNodeNumber(toId)
    const down = (): boolean => channel !== null && environment.isDown(to!, channel)
    if (to === undefined || down()) return null
    return {
      push: (head, stamp, body, prefix = EMPTY) => {
        if (down()) return false
        const bytes = encodeFrame(head, stamp, body, prefix)
        const label = traceLabelOf(head.kind, stamp.term, body, prefix)
        environment.send(to, { ...this.senderField(), kind: 'frame', bytes, label, channel } as SentFrame)
        return true
      },
      flush: () => {},
      waitUntilBelow: () => Promise.resolve(),
    }
  }

  /** Returns a member's node number, trying its advertised address if the usual node is down. */
  private findNodeNumber(id: number): number | undefined {
    const usual = this.nodeNumbersById.get(id)
    if (usual === undefined || !this.environment.isDown(usual, APPENDS)) return usual
    const { directory, handler: behind } = this
    const advertised = this.advertisedAddresses
      .addressesToDial(directory!, behind.leader?.() ?? 0)
      .findLast((m) => m.id === id)
    const elsewhere = numberOfAddress(advertised?.address ?? '')
    return elsewhere === 0 || this.environment.isDown(elsewhere, APPENDS) ? usual : elsewhere
  }

  private sendDatagram(to: number, type: number, content: FrameContent): void {
    if (to === 0) return
    const reply = content.kind !== 'query'
    this.environment.send(to, {
      ...this.senderField(),
      ...content,
      label: [type, 0, 0, 0],
      channel: null,
      reply,
    } as SentFrame)
  }

  private senderField(): { sender: Sender } {
    const { name, address, startCount, maxClusterVersion: clusterVersion } = this.environment
    return {
      sender: {
        id: this.id,
        name,
        address,
        startCount,
        clusterVersion,
        start: this.writer.self.incarnationInfo,
      },
    }
  }

  /** Called when a connection breaks. Frames sent on it may have been lost. */
  broken(member: number, channel: number): void {
    if (channel === BULK) this.streams.broken(this.memberIdsByNode.get(member) ?? 0)
  }

  /** Called when a broken connection is reestablished. */
  connected(member: number, channel: number): void {
    if (channel !== APPENDS) return
    for (const [id, number] of this.nodeNumbersById) if (number === member) this.handler.connected(id)
  }
}

const NO_MEMBER_HANDLER: Omit<NetworkHandler, 'onQuery'> = {
  frame: () => {},
  received: () => {},
  stamp: () => {},
  admit: () => ({ code: 'no cluster yet', message: 'not a member yet' }),
  connected: () => {},
  started: () => {},
  refused: () => {},
  stream: () => ({ code: 'no cluster yet', message: 'not a member yet' }),
}

const EMPTY = new Uint8Array(0)

const encodeFrame = (head: Head, stamp: Stamp, body: Uint8Array, prefix: Uint8Array): Uint8Array => {
  const bytes = new Uint8Array(HEADER_BYTES + prefix.length + body.length)
  writeHeader(new DataView(bytes.buffer), 0, head, stamp, prefix.length + body.length)
  bytes.set(prefix, HEADER_BYTES)
  bytes.set(body, HEADER_BYTES + prefix.length)
  return bytes
}

const traceLabelOf = (kind: number, term: number, body: Uint8Array, prefix: Uint8Array): Frame['label'] => {
  if (kind === BATCH) return [BATCH_TYPE, term, prefix.length + body.length, 0]
  if (kind === NOTICE) return [NOTICE_TYPE, term, 0, 0]
  if (kind === KEEPALIVE) return [KEEPALIVE_TYPE, term, 0, 0]
  if (isStreamFrameKind(kind))
    return [kind === STREAM_ACK ? STREAM_ACK_TYPE : STREAM_TYPE, 0, 0, kind === STREAM_CHUNK ? 1 : 0]
  const type = raftType(body)
  if (type === MSG_SNAP) return [type, term, 0, 0]
  const info = messageInfo(body)!
  return [type, info.term, info.index, info.entries]
}
