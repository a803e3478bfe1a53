// Executes forwarded announces and scrapes in the shard that owns their torrents. It is a front end of this
// replica without a client protocol: the forwarding replica has already checked the connection ID, the
// address and the passkey. It never forwards a request. It runs on the replica thread, so the table and the
// ownership of slots cannot change during a read.

import { Authenticator } from '../../announce/auth/authenticator.ts'
import { AUTH_ACCEPTED, PASSKEY_NOT_SENT_OVER_UDP } from '../../announce/auth/rejections.ts'
import * as admissions from '../../announce/ratelimit/admission.ts'
import { LonelyPeerIntervals } from '../../announce/ratelimit/lonely-peers.ts'
import { PASSKEYS_OFF } from '../../swarm/credentials/credentials.ts'
import * as announces from '../../swarm/queries/announce.ts'
import type { ShardRoutes } from '../../swarm/slots/ring/routes.ts'
import * as change from '../../swarm/table/change.ts'
import type { Store } from '../../swarm/table/store.ts'
import { APPLIED, MOVED, REFUSED } from '../../threads/outcome.ts'
import { PendingChanges, type PendingCommit } from '../../threads/pending.ts'
import type { FrontEndRingBuffers } from '../../threads/producer.ts'
import { WORDS_PER_CHANGE_RECORD, WordRing } from '../../threads/ring.ts'
import type { SharedReplicaState } from '../../threads/state.ts'
import * as records from './records.ts'

const { COMMIT_CHANGE, REJECT_CHANGE, SHED_REANNOUNCE_SECONDS } = admissions
const { ANNOUNCE_DENIED, ANNOUNCE_NO_UPDATE, ANNOUNCE_RENEWS_TIMESTAMP } = announces
const { CHANGE_INFO_HASH_OFFSET, CHANGE_KIND_MASK, IPV6_FLAG, KIND_PUT_PEER, KIND_REMOVE_PEER } = change
const { FAMILIES_MASK, MAX_NUMWANT, MAX_RESPONSE_WORDS, NUMWANT_SHIFT, REQUEST_WORDS } = records
const { RESPONSE_HEADER_WORDS, STATUS_OK } = records

const OUTPUT_WORDS = 120 * 1024

/** Takes the response records in words[0..count), which are valid only during the call. */
export type ResponseSink = (words: Int32Array, count: number) => void

export type ExecutorOptions = {
  readonly store: Store
  readonly routes: Pick<ShardRoutes, 'slotOf' | 'ownerOf' | 'serves' | 'countRequest'>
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
  readonly options: number
}

export class Executor {
  readonly pendingChanges: PendingChanges<PendingRequest>
  private readonly options: ExecutorOptions
  private readonly announcer: announces.Announcer
  private readonly authenticator: Authenticator
  private readonly admission: admissions.ChangeAdmission | null
  private readonly lonelyPeers: LonelyPeerIntervals
  private readonly peerRefreshRing: WordRing
  private readonly changeRecord = new Int32Array(WORDS_PER_CHANGE_RECORD)
  private readonly peerHandles = new Int32Array(MAX_NUMWANT)
  private readonly output = new Int32Array(OUTPUT_WORDS)
  private readonly outputAsUint16 = new Uint16Array(this.output.buffer)
  /** The word offset in `output` of the response that is being built. */
  private outputOffset = 0
  private outputSink: ResponseSink | null = null
  private hasLease = false

  constructor(options: ExecutorOptions) {
    const { store, seed, rings } = options
    this.options = options
    this.announcer = new announces.Announcer(store, seed)
    this.authenticator = new Authenticator(store)
    this.lonelyPeers = new LonelyPeerIntervals(options.servingState, seed)
    this.pendingChanges = new PendingChanges(rings)
    this.peerRefreshRing = new WordRing(rings.peerRefreshRingBuffer)
    this.admission = admissions.createChangeAdmission({
      store,
      floodThreshold: options.floodThreshold,
      maxPendingChanges: this.pendingChanges.changeRing.slotCount,
      seed,
    })
  }

  /** Executes the request records in words[from..end). The responses to changes follow after their commit. */
  execute(words: Int32Array, from: number, end: number, sink: ResponseSink, nowMs: number): void {
    const { routes, servingState } = this.options
    const hasLease = servingState.canServeReads(nowMs)
    this.admission?.reloadPeerLimit()
    this.admission?.beginBatch(nowMs, this.pendingChanges.usedSlotCount)
    for (let at = from; at + REQUEST_WORDS <= end; at += REQUEST_WORDS) {
      this.beginResponse(sink, words[at + records.REQUEST_ID]!, words[at + records.REQUEST_ATTEMPT]!)
      const slot = routes.slotOf(words, at + CHANGE_INFO_HASH_OFFSET)
      // The client of an expired request may have announced again elsewhere, which this one would undo.
      const isExpired = ((words[at + records.REQUEST_DEADLINE]! - nowMs) | 0) < 0
      const minIndex = words[at + records.REQUEST_MIN_INDEX]!
      const isBehind = minIndex !== 0 && ((this.options.appliedIndex() - minIndex) | 0) < 0
      if (isExpired) this.finishResponse(records.STATUS_UNKNOWN)
      else if (!hasLease || isBehind || !routes.serves(slot))
        this.finishResponse(records.STATUS_MOVED, routes.ownerOf(slot))
      else if ((words[at + records.REQUEST_OPTIONS]! & records.SCRAPE_FLAG) === 0)
        this.announce(words, at, slot, sink, nowMs)
      else this.scrape(words, at)
    }
    this.flushOutput()
    this.peerRefreshRing.publishToConsumer()
    this.pendingChanges.publishToReplicaThread(servingState)
    const halfRing = this.peerRefreshRing.words.length >> 1
    if (this.peerRefreshRing.freeWordCount(halfRing) < halfRing) servingState.wakeReplicaThread()
  }

  private scrape(words: Int32Array, at: number): void {
    if (!this.reauthenticate(words, at)) return
    this.announcer.scrape(words, at + CHANGE_INFO_HASH_OFFSET)
    this.finishResponse(STATUS_OK)
  }

  /**
   * Checks a request's credential again, because the forwarding replica may have no lease and out-of-date
   * passkeys. Returns false if it has rejected the request.
   */
  private reauthenticate(words: Int32Array, at: number): boolean {
    const verdict = this.authenticator.reauthenticateChange(words, at)
    if (verdict !== AUTH_ACCEPTED) this.finishResponse(records.STATUS_UNAUTHORIZED, verdict)
    return verdict === AUTH_ACCEPTED
  }

  private announce(words: Int32Array, at: number, slot: number, sink: ResponseSink, nowMs: number): void {
    const { announcer } = this
    const options = words[at + records.REQUEST_OPTIONS]!
    const kind = words[at]! & CHANGE_KIND_MASK
    if (kind !== KIND_PUT_PEER && kind !== KIND_REMOVE_PEER)
      return void this.finishResponse(records.STATUS_REFUSED)
    this.options.routes.countRequest(slot, words, at + CHANGE_INFO_HASH_OFFSET)
    if ((options & records.UNAUTHENTICATED_LEAVE_FLAG) !== 0) {
      this.selectPeers(words, at, 0)
      if (!announcer.isClientInSwarm)
        return void this.finishResponse(records.STATUS_UNAUTHORIZED, PASSKEY_NOT_SENT_OVER_UDP)
    }
    if (!this.reauthenticate(words, at)) return
    const decision = announcer.announce(
      words,
      at,
      Math.min(options >>> NUMWANT_SHIFT, MAX_NUMWANT),
      options & FAMILIES_MASK,
      this.outputAsUint16,
      (this.outputOffset + RESPONSE_HEADER_WORDS) * 2,
      (options & records.WANTS_PEER_IDS_FLAG) === 0 ? null : this.peerHandles,
    )
    if (decision === ANNOUNCE_DENIED) return void this.finishResponse(records.STATUS_DENIED)
    if (decision !== ANNOUNCE_NO_UPDATE && decision !== ANNOUNCE_RENEWS_TIMESTAMP)
      return void this.commitOrShed(words, at, sink, nowMs)
    if (decision === ANNOUNCE_RENEWS_TIMESTAMP && this.peerRefreshRing.freeWordCount(1) > 0)
      this.peerRefreshRing.push(announcer.encodedPeerRefresh)
    this.finishWithPeers(options, this.intervalFor(words, at))
  }

  private commitOrShed(words: Int32Array, at: number, sink: ResponseSink, nowMs: number): void {
    const { servingState, requestTimeoutMs } = this.options
    const word0 = words[at]!
    const options = words[at + records.REQUEST_OPTIONS]!
    // A client with port 0 is not stored, but may leave from the port that it announced earlier.
    const isStorable = word0 >>> 16 !== 0 || this.announcer.needsCommitWithoutPort(words, at)
    const isIpv6 = (word0 & IPV6_FLAG) !== 0
    const verdict = isStorable
      ? (this.admission?.decide(words, at, words[at + 1]!, isIpv6 ? words[at + 2]! : 0, isIpv6) ??
        COMMIT_CHANGE)
      : admissions.SHED_CHANGE
    if (verdict === REJECT_CHANGE) return void this.finishResponse(records.STATUS_RATE_LIMITED)
    if (verdict !== COMMIT_CHANGE) {
      this.selectPeers(words, at, options)
      const { intervalSeconds } = servingState
      return void this.finishWithPeers(
        options,
        isStorable ? Math.min(SHED_REANNOUNCE_SECONDS, intervalSeconds) : intervalSeconds,
      )
    }
    if (servingState.diskFull) return void this.finishResponse(records.STATUS_REFUSED)
    for (let i = 0; i < WORDS_PER_CHANGE_RECORD; i++) this.changeRecord[i] = words[at + i]!
    const remainingMs = (words[at + records.REQUEST_DEADLINE]! - nowMs) | 0
    const request: PendingRequest = {
      sink,
      id: words[at + records.REQUEST_ID]!,
      attempt: words[at + records.REQUEST_ATTEMPT]!,
      options,
      submittedAtMs: nowMs - Math.max(0, requestTimeoutMs - remainingMs),
      timedOut: false,
    }
    if (!this.pendingChanges.tryAddChange(this.changeRecord, request))
      this.finishResponse(records.STATUS_BUSY)
  }

  /** Responds to the changes whose outcome is known. */
  respondAfterCommits(nowMs: number): void {
    this.hasLease = this.options.servingState.canRespondAfterCommit(nowMs)
    this.pendingChanges.handleCommitResults(this.respondAfterCommit)
    this.flushOutput()
  }

  private readonly respondAfterCommit = (sequence: number, outcome: number): void => {
    const { pendingChanges, announcer, authenticator } = this
    const { routes, servingState } = this.options
    const request = pendingChanges.pendingChangeAt(sequence)
    if (request === null) return
    pendingChanges.releaseSlot(sequence)
    const { words } = pendingChanges.changeRing
    const at = pendingChanges.changeRing.at(sequence)
    this.beginResponse(request.sink, request.id, request.attempt)
    if (outcome === REFUSED && servingState.diskFull) return void this.finishResponse(records.STATUS_REFUSED)
    const slot = routes.slotOf(words, at + CHANGE_INFO_HASH_OFFSET)
    if (outcome === REFUSED || outcome === MOVED)
      return void this.finishResponse(records.STATUS_MOVED, routes.ownerOf(slot))
    if (outcome !== APPLIED) return void this.finishResponse(records.STATUS_UNKNOWN)
    if (!this.hasLease || !routes.serves(slot))
      return void this.finishResponse(records.STATUS_MOVED_AFTER_COMMIT, routes.ownerOf(slot))
    if (announcer.isTorrentDenied(words, at)) return void this.finishResponse(records.STATUS_DENIED)
    this.selectPeers(words, at, request.options)
    const verdict =
      authenticator.passkeyMode === PASSKEYS_OFF
        ? AUTH_ACCEPTED
        : authenticator.resultAfterCommit(words, at, announcer.isClientInSwarm)
    if (verdict === AUTH_ACCEPTED) this.finishWithPeers(request.options, this.intervalFor(words, at))
    else this.finishResponse(records.STATUS_UNAUTHORIZED, verdict)
  }

  private selectPeers(words: Int32Array, at: number, options: number): void {
    this.announcer.buildResponse(
      words,
      at,
      Math.min(options >>> NUMWANT_SHIFT, MAX_NUMWANT),
      options & FAMILIES_MASK,
      this.outputAsUint16,
      (this.outputOffset + RESPONSE_HEADER_WORDS) * 2,
      (options & records.WANTS_PEER_IDS_FLAG) === 0 ? null : this.peerHandles,
    )
  }

  private intervalFor(words: Int32Array, at: number): number {
    const { intervalSeconds } = this.options.servingState
    return this.announcer.isClientLonely
      ? this.lonelyPeers.intervalFor(words, at, intervalSeconds)
      : intervalSeconds
  }

  private beginResponse(sink: ResponseSink, id: number, attempt: number): void {
    if (sink !== this.outputSink || this.outputOffset + MAX_RESPONSE_WORDS > OUTPUT_WORDS) this.flushOutput()
    this.outputSink = sink
    this.output[this.outputOffset + records.RESPONSE_ID] = id
    this.output[this.outputOffset + records.RESPONSE_ATTEMPT] = attempt
  }

  private finishWithPeers(options: number, intervalSeconds: number): void {
    const { announcer, output } = this
    const { ipv4PeersWritten, ipv6PeersWritten } = announcer
    let bodyWords = records.peerWordCount(ipv4PeersWritten, ipv6PeersWritten)
    if ((options & records.WANTS_PEER_IDS_FLAG) !== 0)
      for (let i = 0; i < ipv4PeersWritten + ipv6PeersWritten; i++) {
        const to = output.subarray(this.outputOffset + RESPONSE_HEADER_WORDS + bodyWords)
        if (announcer.copyPeerId(this.peerHandles[i]!, to)) bodyWords += 5
      }
    this.finishResponse(STATUS_OK, intervalSeconds, ipv4PeersWritten | (ipv6PeersWritten << 16), bodyWords)
  }

  private finishResponse(status: number, detail = 0, peerCounts = 0, bodyWords = 0): void {
    const { output, outputOffset, announcer } = this
    output[outputOffset] = RESPONSE_HEADER_WORDS + bodyWords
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
