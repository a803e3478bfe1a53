// Announces and scrapes of the HTTP front end: decodes a query, passes it to the announce pipeline, and
// encodes the outcome. It keeps the requests that wait for a read lease, for their commit or for another
// shard. This module has no sockets or timers; server.ts drives it.

import type { ClientAddress } from '@skep/wire/net/client-address.ts'
import type { PresentedCredential } from '../../../announce/auth/presented-credential.ts'
import { ANNOUNCE_REQUEST, HTTP, RPC, SCRAPE_REQUEST } from '../../../announce/counts.ts'
import type { Outcome, PipelineResult } from '../../../announce/outcomes.ts'
import * as outcomes from '../../../announce/outcomes.ts'
import { AnnouncePipeline, type PipelineOptions } from '../../../announce/pipeline.ts'
import * as talkers from '../../../announce/ratelimit/top-talkers.ts'
import { AnnounceRequest } from '../../../announce/request.ts'
import type { ShardClient } from '../../../shard/forward/client.ts'
import * as records from '../../../shard/forward/records.ts'
import { APPLIED, type ChangeCommitResult } from '../../../threads/outcome.ts'
import { PendingChanges } from '../../../threads/pending.ts'
import type { FrontEndRingBuffers } from '../../../threads/producer.ts'
import { WORDS_PER_CHANGE_RECORD, WordRing } from '../../../threads/ring.ts'
import type { HttpCounts } from '../request/counters.ts'
import { equalIntervalsFromSeconds, writeChangeRecord } from './change-record.ts'
import type { RequestCodec } from './codec.ts'
import { FullScrape } from './full-scrape.ts'
import type { AnnounceAwaitingCommit, DeferredAnnounce, ResponseRecipient } from './pending-request.ts'
import { AnnounceQuery, FULL_SCRAPE_DISABLED, ScrapeQuery } from './query.ts'
import {
  bencodedFailureResponse,
  compactAnnounceResponse,
  HTTP_OK,
  HTTP_UNAVAILABLE,
  nonCompactAnnounceResponse,
  type SwarmCounts,
  scrapeResponse,
} from './responses.ts'
import { countsByInfoHash, swarmCountsInRequestOrder } from './scrape.ts'

/** Minimum `interval` in a permanent failure response, in seconds. */
const PERMANENT_FAILURE_RETRY_SECONDS = 1800
/**
 * The `interval` in an authentication failure, in seconds. It is short because this replica may not have
 * applied a new passkey yet, and so that users return soon if the operator required passkeys too early.
 */
const AUTH_FAILURE_RETRY_SECONDS = 300
/** The `interval` in a temporary failure response, in seconds. */
const UNAVAILABLE_RETRY_SECONDS = 60

/**
 * Hard limit on peers per response, regardless of numwant and settings. It keeps a compact response under 20
 * KiB.
 */
const MAX_PEERS_PER_RESPONSE = 1000
const PEER_BUFFER_BYTES = MAX_PEERS_PER_RESPONSE * 18
const NO_ADDRESS = new Int32Array(4)

export type HttpTrackerOptions = Omit<PipelineOptions, 'commitQueue' | 'peerRefreshRing'> & {
  readonly changeRingBuffers: FrontEndRingBuffers
  readonly httpCounters: HttpCounts
  /** Maximum number of requests that wait for a leader. */
  readonly maxAwaitingLeader: number
  /** The `min interval` of responses, in seconds, capped at the announce interval. 0 omits it. */
  readonly minIntervalSeconds: number
  /** If true, a scrape without info_hash returns all torrents. */
  readonly fullScrape: boolean
  /** If false, only the tracker API may announce and scrape. */
  readonly httpAnnounces?: boolean
  readonly topTalkers?: SharedArrayBuffer
  /** Access to the other shards. If absent, this shard must own every torrent. */
  readonly shards?: ShardClient
}

type RequestAwaitingLeader = {
  readonly kind: number
  readonly query: string
  readonly client: ClientAddress | null
  readonly responder: ResponseRecipient
  readonly arrivedAtMs: number
}

export class HttpTracker {
  /** HTTP status and bencoded body of the response that was built last. */
  lastResponseStatus = HTTP_OK
  lastResponseBody = ''
  /**
   * True if any web page may read that response (CORS), as for a scrape. An announce would reveal addresses,
   * and a full scrape the info-hashes of a tracker that only the browser's user can reach.
   */
  lastResponseAllowsAnyOrigin = false

  readonly pipeline: AnnouncePipeline
  readonly pendingChanges: PendingChanges<AnnounceAwaitingCommit>
  private readonly options: HttpTrackerOptions
  private readonly peerRefreshRing: WordRing
  private readonly topTalkers: talkers.TopTalkersSampler | null
  private readonly fullScrape: FullScrape
  private readonly announceQuery = new AnnounceQuery()
  private readonly scrapeQuery = new ScrapeQuery()
  /** The change record of the current announce. */
  private readonly record = new Int32Array(new SharedArrayBuffer(WORDS_PER_CHANGE_RECORD * 4))
  private readonly peerWords = new Int32Array(PEER_BUFFER_BYTES / 4)
  private readonly peerBytes = Buffer.from(this.peerWords.buffer)
  private readonly peerHandles = new Int32Array(MAX_PEERS_PER_RESPONSE)
  private readonly request = new AnnounceRequest(
    this.record,
    new Uint16Array(this.peerWords.buffer),
    MAX_PEERS_PER_RESPONSE,
  )
  private readonly peerIdWords = new Int32Array(5)
  private readonly peerIdBytes = Buffer.from(this.peerIdWords.buffer)
  /** ANNOUNCE_REQUEST or SCRAPE_REQUEST, and the codec of the current request. Null is a BEP 3 query. */
  private currentKind = ANNOUNCE_REQUEST
  private currentCodec: RequestCodec | null = null
  private readonly requestsAwaitingLeader: RequestAwaitingLeader[] = []
  private readonly retrySequences: number[] = []

  constructor(options: HttpTrackerOptions) {
    const { shards, store, changeRingBuffers } = options
    this.options = options
    this.pendingChanges = new PendingChanges<AnnounceAwaitingCommit>(changeRingBuffers)
    this.peerRefreshRing = new WordRing(changeRingBuffers.peerRefreshRingBuffer)
    const { pendingChanges: commitQueue, peerRefreshRing } = this
    this.pipeline = new AnnouncePipeline({ ...options, commitQueue, peerRefreshRing })
    this.topTalkers =
      options.topTalkers === undefined ? null : new talkers.TopTalkersSampler(options.topTalkers)
    this.fullScrape = new FullScrape(shards, store, this.pipeline.announcer, options.minIntervalSeconds)
    this.request.addressAt = 0
  }

  /** Number of announces and scraped torrents that wait for another shard, and of waiting full scrapes. */
  get forwardedCount(): number {
    return (this.options.shards?.queue.pendingCount ?? 0) + this.fullScrape.pendingCount
  }

  /** Number of requests that wait for a leader. */
  get waitingRequestCount(): number {
    return this.requestsAwaitingLeader.length
  }

  /**
   * Handles one request of `kind` ANNOUNCE_REQUEST or SCRAPE_REQUEST, whose query is text[from..end). Returns
   * true if the response is ready in `lastResponseStatus` and `lastResponseBody`, and false if `responder`
   * will get it later. The client address is null if a trusted proxy did not report it.
   */
  tryRespondNow(
    kind: number,
    text: string,
    from: number,
    end: number,
    client: ClientAddress | null,
    responder: ResponseRecipient,
    nowMs: number,
    arrivedAtMs = nowMs,
  ): boolean {
    this.setCurrentRequest(kind, responder.codec)
    if (this.options.httpAnnounces === false && responder.codec === null) {
      this.encodeFailure(outcomes.INVALID, 'this tracker serves only UDP: use its udp:// announce URL')
      return true
    }
    this.pipeline.beginBatch(nowMs)
    this.request.arrivedMs = arrivedAtMs
    const result =
      kind === ANNOUNCE_REQUEST
        ? this.handleAnnounce(text, from, end, client, responder, nowMs)
        : this.handleScrape(text, from, end, client, responder)
    if (result !== outcomes.AWAIT_LEASE) return outcomes.isOutcome(result)
    if (this.requestsAwaitingLeader.length >= this.options.maxAwaitingLeader) {
      this.encodeFailure(outcomes.NO_LEADER)
      return true
    }
    this.options.httpCounters.waited++
    this.requestsAwaitingLeader.push({ kind, query: text.slice(from, end), client, responder, arrivedAtMs })
    return false
  }

  /** True if a call that is no announce or scrape is past its deadline. It is then counted. */
  countIfExpired(nowMs: number, arrivedAtMs = nowMs): boolean {
    this.pipeline.beginBatch(nowMs)
    const isExpired = this.pipeline.isExpired(arrivedAtMs)
    if (isExpired) this.options.httpCounters.expired++
    return isExpired
  }

  /** Returns an outcome, whose response is then ready, or the step that the request waits for. */
  private handleAnnounce(
    text: string,
    from: number,
    end: number,
    client: ClientAddress | null,
    responder: ResponseRecipient,
    nowMs: number,
  ): PipelineResult {
    const { announceQuery: query, request, record, currentCodec: codec } = this
    const queryError = codec === null ? query.parse(text, from, end) : codec.copyAnnounceInto(query)
    if (queryError) return this.encodeFailure(outcomes.INVALID, queryError.message)
    if (client === null) return this.encodeFailure(outcomes.NO_CLIENT_ADDRESS)
    writeChangeRecord(record, query, client)
    const wantsPeerIds = !query.compact && !query.noPeerId
    this.setClient(client, query.credential)
    this.setRecord(record, 0, query.numwant, wantsPeerIds)

    const result = this.pipeline.announce(request)
    if (result === outcomes.AWAIT_LEASE) return result
    this.topTalkers?.recordAnnounce(
      client.v6,
      client.words,
      query.infoHashWords,
      this.talkerAction(client, result),
    )
    const equalFromSeconds = equalIntervalsFromSeconds(record)
    if (outcomes.isOutcome(result)) {
      this.peerRefreshRing.publishToConsumer()
      return this.encodeAnnounce(result, client, query.compact, wantsPeerIds, equalFromSeconds)
    }
    const announce: AnnounceAwaitingCommit = {
      responder,
      client,
      numwant: request.numwant,
      wantsCompactPeers: query.compact,
      wantsPeerIds,
      equalFromSeconds,
      submittedAtMs: nowMs,
      timedOut: false,
    }
    if (result === outcomes.FORWARD) return this.forwardAnnounce(announce)
    this.pendingChanges.tryAddChange(record, announce)
    return result
  }

  private setCurrentRequest(kind: number, codec: RequestCodec | null): void {
    this.currentKind = kind
    this.lastResponseAllowsAnyOrigin = kind === SCRAPE_REQUEST
    this.currentCodec = codec
  }

  private setClient(client: ClientAddress | null, credential: PresentedCredential): void {
    const { request } = this
    if (this.pipeline.checksCredentials) this.currentCodec?.copyCredentialInto(credential)
    request.credential = credential
    request.address = client?.words ?? NO_ADDRESS
    request.isIpv6 = client?.v6 === true
  }

  private setRecord(words: Int32Array, at: number, numwant: number, wantsPeerIds: boolean): void {
    const { request } = this
    request.words = words
    request.at = at
    request.numwant = numwant
    request.peerHandles = wantsPeerIds ? this.peerHandles : null
  }

  private talkerAction({ v6, words }: ClientAddress, result: PipelineResult): talkers.TalkerAction {
    if (result === outcomes.DENIED_NETWORK) return 'denied'
    const isLimited = this.pipeline.admission?.rateLimiter.isAddressLimited(words[0]!, words[1]!, v6) === true
    return isLimited ? 'rate limited' : 'served'
  }

  /** Forwards `request`. Returns FORWARD, or BUSY if it has failed already. */
  private forwardAnnounce({
    responder,
    client,
    wantsCompactPeers,
    equalFromSeconds,
  }: DeferredAnnounce): PipelineResult {
    const { shards, httpCounters } = this.options
    const { request } = this
    const encode = (response: Int32Array): PipelineResult => {
      const outcome = records.readAnnounceResponse(response, this.pipeline, this.peerWords, 0)
      return this.encodeAnnounce(
        outcome,
        client,
        wantsCompactPeers,
        records.peerIdsOf(response) ?? false,
        equalFromSeconds,
      )
    }
    const done = (response: Int32Array): void =>
      this.respondLater(ANNOUNCE_REQUEST, responder, () => encode(response))
    const flags = records.requestFlagsOf(request)
    if (shards?.announce(request.words, request.at, flags, request.arrivedMs, done) !== true)
      return this.encodeFailure(outcomes.BUSY)
    httpCounters.forwarded++
    return outcomes.FORWARD
  }

  /** Sends the response that `encode` builds, unless it returns a step. */
  private respondLater(kind: number, responder: ResponseRecipient, encode: () => PipelineResult): void {
    this.setCurrentRequest(kind, responder.codec)
    if (outcomes.isOutcome(encode())) this.sendResponse(responder)
  }

  private sendResponse(responder: ResponseRecipient): void {
    if (responder.disconnected) this.options.httpCounters.clientDisconnected++
    else responder.respond(this.lastResponseStatus, this.lastResponseBody, this.lastResponseAllowsAnyOrigin)
  }

  /**
   * Builds the response for an outcome, and returns the outcome. `peerIds` is the IDs of the selected peers,
   * or true to read them from the table, or false for none.
   */
  private encodeAnnounce(
    outcome: Outcome,
    client: ClientAddress,
    compact: boolean,
    peerIds: boolean | readonly string[],
    equalFromSeconds: number,
  ): PipelineResult {
    if (!outcomes.isSuccess(outcome)) return this.encodeFailure(outcome)
    const { peerBytes, options } = this
    const { announcer, intervalSeconds } = this.pipeline
    const { ipv4PeersWritten: count4, ipv6PeersWritten: count6 } = announcer
    const intervals = {
      intervalSeconds,
      minIntervalSeconds:
        intervalSeconds >= equalFromSeconds
          ? intervalSeconds
          : Math.min(intervalSeconds, options.minIntervalSeconds),
    }
    const ip = client.bencodedExternalIp
    let body = ''
    if (this.currentCodec !== null)
      this.currentCodec.onAnnounced(announcer, intervals, client, peerBytes, count4, count6)
    else if (compact) {
      const end4 = count4 * 6
      const peers6 = count6 === 0 ? '' : peerBytes.toString('latin1', end4, end4 + count6 * 18)
      body = compactAnnounceResponse(announcer, ip, intervals, peerBytes.toString('latin1', 0, end4), peers6)
    } else {
      const hasStoredIds = peerIds === true && options.store.limits.details
      const storedIds = hasStoredIds ? this.selectedPeerIds(count4 + count6) : null
      const ids = typeof peerIds === 'boolean' ? storedIds : peerIds
      body = nonCompactAnnounceResponse(announcer, ip, intervals, peerBytes, 0, count4, count6, ids)
    }
    return this.encodeSuccess(outcome, body)
  }

  /**
   * Returns the IDs of the peers selected for the current response. If a peer has just left, its slot may
   * give the ID of the peer that replaced it, and the client then drops that peer.
   */
  private selectedPeerIds(count: number): (string | null)[] {
    const ids: (string | null)[] = []
    for (let i = 0; i < count; i++)
      ids.push(
        this.pipeline.announcer.copyPeerId(this.peerHandles[i]!, this.peerIdWords)
          ? this.peerIdBytes.toString('latin1', 0, 20)
          : null,
      )
    return ids
  }

  /** Returns like `handleAnnounce`. */
  private handleScrape(
    text: string,
    from: number,
    end: number,
    client: ClientAddress | null,
    responder: ResponseRecipient,
  ): PipelineResult {
    const { scrapeQuery: query, options, pipeline, currentCodec: codec } = this
    const queryError = codec === null ? query.parse(text, from, end) : codec.copyScrapeInto(query)
    const isFullScrape = queryError === FULL_SCRAPE_DISABLED && options.fullScrape
    if (queryError && !isFullScrape) return this.encodeFailure(outcomes.INVALID, queryError.message)
    this.setClient(client, query.credential)
    const result = pipeline.admit(this.request, query.infoHashWords, 0, query.infoHashCount)
    if (result !== outcomes.ADMITTED) return outcomes.isOutcome(result) ? this.encodeFailure(result) : result
    if (isFullScrape) return this.startFullScrape(responder)
    if (pipeline.routes.isSharded) return this.forwardScrape(client, responder)
    return this.encodeScrape(query.infoHashBytes, swarmCountsInRequestOrder(pipeline.announcer, query))
  }

  /** Returns FORWARD, because the response comes later, or a failure. */
  private startFullScrape(responder: ResponseRecipient): PipelineResult {
    if (this.pipeline.routes.isSharded) {
      // The other shards do not check the credential, so this replica's passkeys must be current.
      if (!this.pipeline.hasLease) return this.encodeFailure(outcomes.NO_LEADER)
      this.options.httpCounters.forwarded++
    }
    const respond = (encode: () => PipelineResult): void =>
      this.respondLater(SCRAPE_REQUEST, responder, encode)
    this.fullScrape.body().then(
      (body) => respond(() => this.encodeFullScrape(body)),
      () =>
        respond(() => this.encodeFailure(outcomes.SHARD_UNAVAILABLE, 'a shard is unavailable, try again')),
    )
    return outcomes.FORWARD
  }

  /** Forwards the current scrape to the shards that own its torrents. Returns FORWARD. */
  private forwardScrape(address: ClientAddress | null, responder: ResponseRecipient): PipelineResult {
    const { shards, httpCounters } = this.options
    const { credentialNumber } = this.pipeline
    const { infoHashWords, infoHashBytes, infoHashCount } = this.scrapeQuery
    const hashes = infoHashBytes.slice(0, infoHashCount * 20)
    httpCounters.forwarded++
    void shards!
      .scrape(infoHashWords, infoHashCount, { address, credentialNumber }, this.request.arrivedMs)
      .then((counts) => this.respondLater(SCRAPE_REQUEST, responder, () => this.encodeScrape(hashes, counts)))
    return outcomes.FORWARD
  }

  /**
   * Null counts belong to an unavailable shard. A BEP 48 response omits those torrents. A codec's response
   * is a list in request order, so it fails.
   */
  private encodeScrape(infoHashBytes: Uint8Array, counts: readonly (SwarmCounts | null)[]): PipelineResult {
    const { currentCodec: codec, options } = this
    const available = counts.filter((swarm) => swarm !== null)
    if (available.length < counts.length && (codec !== null || available.length === 0))
      return this.encodeFailure(outcomes.SHARD_UNAVAILABLE)
    codec?.onScraped(available)
    const body =
      codec === null
        ? scrapeResponse(countsByInfoHash(infoHashBytes, counts), options.minIntervalSeconds)
        : ''
    return this.encodeSuccess(outcomes.SERVED, body)
  }

  /** `body` is null if there are too many torrents. */
  private encodeFullScrape(body: string | null): PipelineResult {
    this.lastResponseAllowsAnyOrigin = body === null
    return body === null
      ? this.encodeFailure(outcomes.INVALID, 'too many torrents for a full scrape: specify each info_hash')
      : this.encodeSuccess(outcomes.SERVED, body)
  }

  /**
   * Rejects new requests from now on. Announces that wait for their Raft commit still get their responses.
   */
  rejectNewRequests(): void {
    this.pipeline.isStopping = true
  }

  /** Responds to every waiting announce for which the replica thread has reported a commit or a failure. */
  respondAfterCommits(nowMs: number): void {
    this.pipeline.beginBatch(nowMs)
    for (const sequence of this.retrySequences.splice(0)) this.onCommitResult(sequence, APPLIED)
    this.pendingChanges.handleCommitResults(this.onCommitResult)
  }

  private readonly onCommitResult = (sequence: number, commitResult: ChangeCommitResult): void => {
    const { pendingChanges, request } = this
    const announce = pendingChanges.pendingChangeAt(sequence)
    if (announce === null) return
    if (announce.timedOut) return void pendingChanges.releaseSlot(sequence)
    const { responder, client, numwant, wantsCompactPeers, wantsPeerIds } = announce
    this.setCurrentRequest(ANNOUNCE_REQUEST, responder.codec)
    this.setRecord(
      pendingChanges.changeRing.words,
      pendingChanges.changeRing.at(sequence),
      numwant,
      wantsPeerIds,
    )
    request.arrivedMs = announce.submittedAtMs
    const result = this.pipeline.afterCommit(request, commitResult)
    // The replica thread may be preempted in the middle of a write. The request timeout ends the retries.
    if (result === outcomes.RETRY_READ) return void this.retrySequences.push(sequence)
    pendingChanges.releaseSlot(sequence)
    if (result !== outcomes.FORWARD)
      this.encodeAnnounce(result, client, wantsCompactPeers, wantsPeerIds, announce.equalFromSeconds)
    else if (this.forwardAnnounce(announce) === outcomes.FORWARD) return
    this.sendResponse(responder)
  }

  /**
   * True if some committed announces still need a response, because their swarm was modified while it was
   * read.
   */
  get hasResponsesToRetry(): boolean {
    return this.retrySequences.length > 0
  }

  /**
   * Processes waiting requests once this replica has a read lease again, and times out requests that waited
   * too long. Call several times per second.
   */
  processWaiting(nowMs: number): void {
    const { pipeline, requestsAwaitingLeader: waiting } = this
    pipeline.beginBatch(nowMs)
    this.topTalkers?.halveCountsIfDue(nowMs)
    for (const { kind, query, client, responder, arrivedAtMs } of pipeline.takeResumable(waiting))
      if (responder.disconnected || pipeline.isExpired(arrivedAtMs))
        this.respondLater(kind, responder, () => this.encodeFailure(outcomes.NO_LEADER))
      else if (this.tryRespondNow(kind, query, 0, query.length, client, responder, nowMs, arrivedAtMs))
        this.sendResponse(responder)
    this.pendingChanges.abandonTimedOutChanges(nowMs, this.options.requestTimeoutMs, ({ responder }) =>
      this.respondLater(ANNOUNCE_REQUEST, responder, () => this.encodeFailure(outcomes.COMMIT_UNKNOWN)),
    )
  }

  /** Sets the failure response for a tracker request that was sent to the wrong path. */
  setWrongPathResponse(): void {
    this.setCurrentRequest(ANNOUNCE_REQUEST, null)
    this.encodeFailure(
      outcomes.INVALID,
      'there is no tracker at this path: the announce URL ends in /announce',
    )
  }

  /** Sets the failure response for a WebSocket whose client address is missing or denied. */
  setRejectionResponse(outcome: Outcome): void {
    this.setCurrentRequest(ANNOUNCE_REQUEST, null)
    this.encodeFailure(outcome)
  }

  /** Sets the failure response for a connection that is over a limit. */
  setConnectionLimitResponse(reason: string): void {
    this.setFailureResponse(outcomes.BUSY, reason)
  }

  private encodeSuccess(outcome: Outcome, body: string): PipelineResult {
    this.options.httpCounters.responses++
    this.lastResponseStatus = HTTP_OK
    this.lastResponseBody = body
    return this.count(outcome)
  }

  private encodeFailure(
    outcome: Outcome,
    reason = this.pipeline.failureMessage(this.request, outcome),
  ): PipelineResult {
    this.currentCodec?.onFailed(outcome, reason)
    this.setFailureResponse(outcome, reason)
    return this.count(outcome)
  }

  private count(outcome: Outcome): PipelineResult {
    this.pipeline.requestCounts.add(this.currentKind, this.currentCodec === null ? HTTP : RPC, outcome)
    return outcome
  }

  /**
   * A temporary failure gets status 503, because BitTorrent clients retry soonest after an HTTP error
   * (docs/reference/http.md). The long interval of a permanent one keeps clients from retrying soon.
   */
  private setFailureResponse(outcome: Outcome, reason: string): void {
    const { servingState, store } = this.options
    const isTemporary = outcomes.isTemporaryFailure(outcome)
    const permanentSeconds =
      outcome === outcomes.UNAUTHORIZED
        ? AUTH_FAILURE_RETRY_SECONDS
        : Math.max(servingState.intervalSecondsWithin(store.control), PERMANENT_FAILURE_RETRY_SECONDS)
    this.lastResponseStatus = isTemporary ? HTTP_UNAVAILABLE : HTTP_OK
    this.lastResponseBody = isTemporary
      ? bencodedFailureResponse(reason, UNAVAILABLE_RETRY_SECONDS, 1)
      : bencodedFailureResponse(reason, permanentSeconds, outcome === outcomes.INVALID ? 0 : 60)
  }
}
