// Executes forwarded announces and scrapes in the shard that owns their torrents. It is a front end of this
// replica without a client protocol: the forwarding replica has already checked the connection ID, the
// address and the passkey. It never forwards a request. It runs on the replica thread, so the table and the
// ownership of slots cannot change during a read.

import { AUTH_FAILURES } from '../../announce/auth/rejections.ts'
import type { PipelineResult } from '../../announce/outcomes.ts'
import * as outcomes from '../../announce/outcomes.ts'
import { AnnouncePipeline } from '../../announce/pipeline.ts'
import { AnnounceRequest } from '../../announce/request.ts'
import { PEER_ID_WORDS } from '../../swarm/records/torrent.ts'
import { importsOf } from '../../swarm/slots/ring/topology.ts'
import * as change from '../../swarm/table/change.ts'
import type { Store } from '../../swarm/table/store.ts'
import { APPLIED, type ChangeCommitResult, REFUSED } from '../../threads/outcome.ts'
import { PendingChanges, type PendingCommit } from '../../threads/pending.ts'
import type { FrontEndRingBuffers } from '../../threads/producer.ts'
import { WORDS_PER_CHANGE_RECORD, WordRing } from '../../threads/ring.ts'
import type { SharedReplicaState } from '../../threads/state.ts'
import * as records from './records.ts'

const { CHANGE_ADDRESS_OFFSET, CHANGE_INFO_HASH_OFFSET, CHANGE_KIND_MASK, IPV6_FLAG, KIND_PUT_PEER } = change
const { MAX_NUMWANT, MAX_RESPONSE_WORDS, REQUEST_WORDS, RESPONSE_HEADER_WORDS } = records

const OUTPUT_WORDS = 120 * 1024
/** Beyond these limits, requests for imported slots get `moved`, and wait at their senders. */
export const MAX_HELD_REQUESTS = 4096
const MAX_HOLD_MS = 1000

/** Takes the response records in words[0..count), which are valid only during the call. */
export type ResponseSink = (words: Int32Array, count: number) => void

export type ExecutorOptions = {
  readonly store: Store
  readonly servingState: SharedReplicaState
  /** The index of the last log entry that `store` reflects. */
  readonly appliedIndex: () => number
  readonly rings: FrontEndRingBuffers
  readonly requestTimeoutMs: number
  /** Changes per second above which the busiest senders are rate-limited. 0 disables rate limiting. */
  readonly floodThreshold: number
  readonly seed: number
}

type PendingRequest = PendingCommit & {
  readonly sink: ResponseSink
  readonly id: number
  readonly attempt: number
  /** Word `REQUEST_FLAGS` of the request record. */
  readonly flags: number
}

type HeldRequest = { readonly words: Int32Array; readonly sink: ResponseSink }

export class Executor {
  readonly pendingChanges: PendingChanges<PendingRequest>
  private readonly options: ExecutorOptions
  private readonly pipeline: AnnouncePipeline
  private readonly peerRefreshRing: WordRing
  private readonly changeRecord = new Int32Array(WORDS_PER_CHANGE_RECORD)
  private readonly peerHandles = new Int32Array(MAX_NUMWANT)
  private readonly output = new Int32Array(OUTPUT_WORDS)
  private readonly request = new AnnounceRequest(
    this.changeRecord,
    new Uint16Array(this.output.buffer),
    MAX_NUMWANT,
  )
  /** The word offset in `output` of the response that is being built. */
  private outputOffset = 0
  private outputSink: ResponseSink | null = null
  private hasLease = false
  /**
   * The requests for slots that this shard has imported but does not serve yet. Their senders have learned of
   * the release first, and each retry would cost them a round trip.
   */
  private readonly heldBySlot = new Map<number, { untilMs: number; requests: HeldRequest[] }>()
  private heldCount = 0

  constructor(options: ExecutorOptions) {
    this.options = options
    this.pendingChanges = new PendingChanges(options.rings)
    this.peerRefreshRing = new WordRing(options.rings.peerRefreshRingBuffer)
    const { pendingChanges: commitQueue, peerRefreshRing } = this
    this.pipeline = new AnnouncePipeline({ ...options, commitQueue, peerRefreshRing })
  }

  get hasHeldRequests(): boolean {
    return this.heldCount > 0
  }

  /** Executes the request records in words[from..end). The responses to changes follow after their commit. */
  execute(words: Int32Array, from: number, end: number, sink: ResponseSink, nowMs: number): void {
    // Once a slot is served, its held requests go before the new ones.
    if (this.hasHeldRequests) this.releaseHeldRequests(nowMs)
    this.pipeline.beginBatch(nowMs)
    for (let at = from; at + REQUEST_WORDS <= end; at += REQUEST_WORDS)
      if (!this.tryHold(words, at, sink, nowMs)) this.executeRecord(words, at, sink, nowMs)
    this.endBatch()
  }

  /** Executes the held requests that need not or may not wait longer. Call it often while there are any. */
  releaseHeldRequests(nowMs: number): void {
    this.pipeline.beginBatch(nowMs)
    for (const [slot, { untilMs, requests }] of this.heldBySlot) {
      if (nowMs < untilMs && this.isArriving(slot)) continue
      this.heldBySlot.delete(slot)
      this.heldCount -= requests.length
      for (const { words, sink } of requests) this.executeRecord(words, 0, sink, nowMs)
    }
    this.endBatch()
  }

  private tryHold(words: Int32Array, at: number, sink: ResponseSink, nowMs: number): boolean {
    const { routes } = this.pipeline
    if (routes.state().incoming === null || this.heldCount >= MAX_HELD_REQUESTS) return false
    const slot = routes.slotOf(words, at + CHANGE_INFO_HASH_OFFSET)
    if (!this.isArriving(slot) || remainingMsOf(words, at, nowMs) <= MAX_HOLD_MS) return false
    const held = this.heldBySlot.getOrInsert(slot, { untilMs: nowMs + MAX_HOLD_MS, requests: [] })
    held.requests.push({ words: words.slice(at, at + REQUEST_WORDS), sink })
    this.heldCount++
    return true
  }

  /** True if this replica's state is current, and says that it imports the slot from its owner. */
  private isArriving(slot: number): boolean {
    const { routes, hasLease } = this.pipeline
    const owner = routes.ownerOf(slot)
    return (
      hasLease && importsOf(routes.state()).some(({ from, slots }) => from === owner && slots.includes(slot))
    )
  }

  private executeRecord(words: Int32Array, at: number, sink: ResponseSink, nowMs: number): void {
    const id = words[at + records.REQUEST_ID]!
    const attempt = words[at + records.REQUEST_ATTEMPT]!
    const flags = words[at + records.REQUEST_FLAGS]!
    const submittedAtMs = nowMs - Math.max(0, this.options.requestTimeoutMs - remainingMsOf(words, at, nowMs))
    this.beginResponse(sink, id, attempt)
    this.decode(words, at, flags, submittedAtMs)
    const result = this.executeRequest(flags, words[at + records.REQUEST_MIN_INDEX]!)
    if (result !== outcomes.AWAIT_COMMIT) this.encode(result)
    else {
      for (let i = 0; i < WORDS_PER_CHANGE_RECORD; i++) this.changeRecord[i] = words[at + i]!
      const pending = { sink, id, attempt, flags, submittedAtMs, timedOut: false }
      this.pendingChanges.tryAddChange(this.changeRecord, pending)
    }
  }

  private endBatch(): void {
    this.flushOutput()
    const { servingState } = this.options
    this.peerRefreshRing.publishToConsumer()
    this.pendingChanges.publishToReplicaThread(servingState)
    const halfRing = this.peerRefreshRing.words.length >> 1
    if (this.peerRefreshRing.freeWordCount(halfRing) < halfRing) servingState.wakeReplicaThread()
  }

  /** `minIndex` is the log index that the client has already seen in this shard, or 0. */
  private executeRequest(flags: number, minIndex: number): PipelineResult {
    const { pipeline, request } = this
    const { words, at } = request
    const hashAt = at + CHANGE_INFO_HASH_OFFSET
    if (pipeline.isExpired(request.arrivedMs)) return outcomes.EXPIRED
    // Another replica takes the request unless the state of this one is current and includes the torrent.
    const isBehind = minIndex !== 0 && ((this.options.appliedIndex() - minIndex) | 0) < 0
    if (isBehind || !pipeline.hasLease || !pipeline.routes.servesInfoHash(words, hashAt))
      return outcomes.FORWARD
    if ((flags & records.SCRAPE_FLAG) === 0) {
      const isAnnounce = (words[at]! & CHANGE_KIND_MASK) === KIND_PUT_PEER || change.isLeave(words[at]!)
      return isAnnounce ? pipeline.announce(request) : outcomes.CANNOT_STORE
    }
    const admitted = pipeline.admit(request, words, hashAt, 1)
    if (admitted !== outcomes.ADMITTED) return admitted
    pipeline.announcer.scrape(words, hashAt)
    pipeline.announcer.ipv4PeersWritten = pipeline.announcer.ipv6PeersWritten = 0
    return outcomes.SERVED
  }

  /** Responds to the changes whose outcome is known. */
  respondAfterCommits(nowMs: number): void {
    this.pipeline.beginBatch(nowMs)
    this.hasLease = this.options.servingState.canRespondAfterCommit(nowMs)
    this.pendingChanges.handleCommitResults(this.respondAfterCommit)
    this.flushOutput()
  }

  private readonly respondAfterCommit = (sequence: number, commitResult: ChangeCommitResult): void => {
    const { pendingChanges } = this
    const pending = pendingChanges.pendingChangeAt(sequence)
    if (pending === null) return
    pendingChanges.releaseSlot(sequence)
    const { changeRing } = pendingChanges
    this.beginResponse(pending.sink, pending.id, pending.attempt)
    this.decode(changeRing.words, changeRing.at(sequence), pending.flags, pending.submittedAtMs)
    const isApplied = commitResult === APPLIED
    // Another replica can take a change that this one could not pass to the leader, and one whose response
    // this one cannot build without a lease.
    const needsOtherReplica = isApplied
      ? !this.hasLease
      : commitResult === REFUSED && !this.options.servingState.diskFull
    const result = needsOtherReplica
      ? outcomes.FORWARD
      : this.pipeline.afterCommit(this.request, commitResult)
    this.encode(result, isApplied ? records.STATUS_MOVED_AFTER_COMMIT : records.STATUS_MOVED)
  }

  private decode(words: Int32Array, at: number, flags: number, arrivedMs: number): void {
    const { request } = this
    request.words = request.address = words
    request.at = at
    request.addressAt = at + CHANGE_ADDRESS_OFFSET
    request.isIpv6 = (words[at]! & IPV6_FLAG) !== 0
    request.arrivedMs = arrivedMs
    request.mayLeaveWithoutPasskey = (flags & records.LEAVE_WITHOUT_PASSKEY_FLAG) !== 0
    request.numwant = flags >>> records.NUMWANT_SHIFT
    request.families = flags & records.FAMILIES_MASK
    request.peersAt = (this.outputOffset + RESPONSE_HEADER_WORDS) * 2
    request.peerHandles = (flags & records.WANTS_PEER_IDS_FLAG) === 0 ? null : this.peerHandles
  }

  /** Writes the response to the current request. For any step, the forwarder must route it again. */
  private encode(result: PipelineResult, movedStatus = records.STATUS_MOVED): void {
    const { routes, announcer, authFailure, intervalSeconds } = this.pipeline
    const { words, at, peerHandles } = this.request
    if (!outcomes.isOutcome(result))
      return void this.finishResponse(
        movedStatus,
        routes.ownerOf(routes.slotOf(words, at + CHANGE_INFO_HASH_OFFSET)),
      )
    // An earlier attempt of an expired request may have taken effect.
    if (result === outcomes.EXPIRED) return void this.finishResponse(outcomes.COMMIT_UNKNOWN)
    if (!outcomes.isSuccess(result))
      return void this.finishResponse(result, AUTH_FAILURES.indexOf(authFailure))
    const { ipv4PeersWritten, ipv6PeersWritten } = announcer
    let bodyWords = records.peerWordCount(ipv4PeersWritten, ipv6PeersWritten)
    if (peerHandles !== null)
      for (let i = 0; i < ipv4PeersWritten + ipv6PeersWritten; i++) {
        const to = this.output.subarray(this.outputOffset + RESPONSE_HEADER_WORDS + bodyWords)
        if (announcer.copyPeerId(peerHandles[i]!, to)) bodyWords += PEER_ID_WORDS
      }
    this.finishResponse(result, intervalSeconds, ipv4PeersWritten | (ipv6PeersWritten << 16), bodyWords)
  }

  private beginResponse(sink: ResponseSink, id: number, attempt: number): void {
    if (sink !== this.outputSink || this.outputOffset + MAX_RESPONSE_WORDS > OUTPUT_WORDS) this.flushOutput()
    this.outputSink = sink
    this.output[this.outputOffset + records.RESPONSE_ID] = id
    this.output[this.outputOffset + records.RESPONSE_ATTEMPT] = attempt
  }

  private finishResponse(status: number, detail = 0, peerCounts = 0, bodyWords = 0): void {
    const { output, outputOffset } = this
    const { announcer } = this.pipeline
    output[outputOffset + records.RESPONSE_LENGTH] = RESPONSE_HEADER_WORDS + bodyWords
    output[outputOffset + records.RESPONSE_STATUS] = status
    output[outputOffset + records.RESPONSE_SEEDERS] = announcer.seeders
    output[outputOffset + records.RESPONSE_LEECHERS] = announcer.leechers
    output[outputOffset + records.RESPONSE_COMPLETED] = announcer.completed
    output[outputOffset + records.RESPONSE_DETAIL] = detail
    output[outputOffset + records.RESPONSE_PEER_COUNTS] = peerCounts
    output[outputOffset + records.RESPONSE_APPLIED_INDEX] = this.options.appliedIndex()
    this.outputOffset += RESPONSE_HEADER_WORDS + bodyWords
  }

  private flushOutput(): void {
    if (this.outputOffset > 0) this.outputSink!(this.output, this.outputOffset)
    this.outputOffset = 0
  }
}

function remainingMsOf(words: Int32Array, at: number, nowMs: number): number {
  return (words[at + records.REQUEST_DEADLINE]! - nowMs) | 0
}
