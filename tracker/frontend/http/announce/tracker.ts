// Announce and scrape logic of the HTTP front end, from query to response body. An announce that changes its
// swarm waits for the Raft commit; all other requests get an immediate response. While this replica has no
// read lease, all requests wait in a bounded queue. This module has no sockets or timers; server.ts drives
// it.

import { Authenticator } from '../../../announce/auth/authenticator.ts'
import type { PresentedCredential } from '../../../announce/auth/presented-credential.ts'
import { AUTH_ACCEPTED, AUTH_FAILURE_MESSAGES } from '../../../announce/auth/rejections.ts'
import {
  type ChangeAdmission,
  COMMIT_CHANGE,
  createChangeAdmission,
  REJECT_CHANGE,
  SHED_REANNOUNCE_SECONDS,
} from '../../../announce/ratelimit/admission.ts'
import { LonelyPeerIntervals } from '../../../announce/ratelimit/lonely-peers.ts'
import {
  ACTION_RATE_LIMITED,
  ACTION_SERVED,
  ACTION_DENIED as DENIED_NETWORK,
  TopTalkersSampler,
} from '../../../announce/ratelimit/top-talkers.ts'
import { type ShardClient, swarmCountsOf } from '../../../shard/forward/client.ts'
import * as records from '../../../shard/forward/records.ts'
import { PASSKEYS_OFF } from '../../../swarm/credentials/credentials.ts'
import {
  ANNOUNCE_DENIED,
  ANNOUNCE_NEEDS_COMMIT,
  ANNOUNCE_READ_CONFLICT,
  ANNOUNCE_RENEWS_TIMESTAMP,
  Announcer,
} from '../../../swarm/queries/announce.ts'
import {
  addressRejectionMessage,
  BOGON_ADDRESS,
  PRIVATE_ADDRESS,
  PUBLIC_ADDRESS,
} from '../../../swarm/table/address.ts'
import { CHANGE_INFO_HASH_OFFSET } from '../../../swarm/table/change.ts'
import type { DeniedNetworks } from '../../../swarm/table/networks.ts'
import type { Settings } from '../../../swarm/table/settings.ts'
import type { Store } from '../../../swarm/table/store.ts'
import { APPLIED, MOVED, REFUSED } from '../../../threads/outcome.ts'
import { PendingChanges } from '../../../threads/pending.ts'
import type { FrontEndRingBuffers } from '../../../threads/producer.ts'
import { WORDS_PER_CHANGE_RECORD, WordRing } from '../../../threads/ring.ts'
import type { StallDetector } from '../../../threads/stall-detector.ts'
import { type SharedReplicaState, STOPPING } from '../../../threads/state.ts'
import { addressClassOf, type ClientAddress } from '../request/address.ts'
import type { HttpCounts } from '../request/counters.ts'
import { writeChangeRecord } from './change-record.ts'
import type { FailureKind, RequestCodec } from './codec.ts'
import { IntervalJitter } from './interval-jitter.ts'
import type { AnnounceAwaitingCommit, DeferredAnnounce, ResponseRecipient } from './pending-request.ts'
import { AnnounceQuery, FULL_SCRAPE_DISABLED, type QueryError, ScrapeQuery } from './query.ts'
import {
  bencodedFailureResponse,
  compactAnnounceResponse,
  HTTP_OK,
  HTTP_UNAVAILABLE,
  nonCompactAnnounceResponse,
  type SwarmCounts,
  scrapeResponse,
} from './responses.ts'
import { countsByInfoHash, scrapeAllTorrents, swarmCountsInRequestOrder } from './scrape.ts'
import { SHARD_UNAVAILABLE_MESSAGE, ShardedFullScrape, UNAVAILABLE_MESSAGES_BY_STATUS } from './shards.ts'

/** Minimum `interval` in a permanent failure response, in seconds. */
const PERMANENT_FAILURE_RETRY_SECONDS = 1800
/**
 * The `interval` in an authentication failure, in seconds. It is short because this replica may not have
 * applied a new passkey yet, and so that users return soon if the operator required passkeys too early.
 */
const AUTH_FAILURE_RETRY_SECONDS = 300
/** The `interval` in a temporary failure response, in seconds. */
const UNAVAILABLE_RETRY_SECONDS = 60
/** Failure message for a request from a trusted proxy that does not report the client's address. */
const NO_FORWARDED_ADDRESS_MESSAGE =
  'the proxy in front of this tracker did not send the client address (X-Forwarded-For)'

export const REQUEST_EXPIRED_MESSAGE = 'tracker did not read this request in time, try again'

export const ANNOUNCE_REQUEST = 0
export const SCRAPE_REQUEST = 1

/**
 * Hard limit on peers per response, regardless of numwant and settings. It keeps a compact response under 20
 * KiB.
 */
const MAX_PEERS_PER_RESPONSE = 1000
const PEER_BUFFER_BYTES = MAX_PEERS_PER_RESPONSE * 18
const BOTH_ADDRESS_FAMILIES_MASK = 3

export type HttpTrackerOptions = {
  readonly store: Store
  readonly servingState: SharedReplicaState
  readonly changeRingBuffers: FrontEndRingBuffers
  readonly httpCounters: HttpCounts
  readonly stallDetector: StallDetector
  /** Maximum time that a request waits for a leader or for its commit, in milliseconds. */
  readonly requestTimeoutMs: number
  /** Maximum number of requests that wait for a leader. */
  readonly maxAwaitingLeader: number
  /** The `min interval` of responses, in seconds, capped at the announce interval. 0 omits it. */
  readonly minIntervalSeconds: number
  /** If true, a scrape without info_hash returns all torrents. */
  readonly fullScrape: boolean
  readonly floodThreshold?: number
  readonly topTalkers?: SharedArrayBuffer
  readonly deniedNetworks: DeniedNetworks
  readonly seed: number
  /** Access to the other shards. If absent, this shard must own every torrent. */
  readonly shards?: ShardClient
}

type RequestAwaitingLeader = {
  readonly announceOrScrape: number
  readonly announceQuery: string
  readonly client: ClientAddress | null
  readonly responder: ResponseRecipient
  readonly arrivedAtMs: number
}

export class HttpTracker {
  /** HTTP status and bencoded body of the response that was built last. */
  lastResponseStatus = HTTP_OK
  lastResponseBody = ''

  private readonly options: HttpTrackerOptions
  private readonly announcer: Announcer
  private readonly authenticator: Authenticator
  private readonly peerExpiryRefreshRing: WordRing
  private readonly admission: ChangeAdmission | null
  private readonly topTalkers: TopTalkersSampler | null
  readonly pendingChanges: PendingChanges<AnnounceAwaitingCommit>
  private readonly announceQuery = new AnnounceQuery()
  private readonly scrapeQuery = new ScrapeQuery()
  /**
   * The current announce, encoded for the Raft log. It is sent to the replica thread only if it changes the
   * swarm.
   */
  private readonly record = new Int32Array(new SharedArrayBuffer(WORDS_PER_CHANGE_RECORD * 4))
  private readonly peerWords16 = new Uint16Array(PEER_BUFFER_BYTES / 2)
  private readonly peerBytes = Buffer.from(this.peerWords16.buffer)
  private readonly peerHandles = new Int32Array(MAX_PEERS_PER_RESPONSE)
  private readonly peerIdWords = new Int32Array(5)
  private readonly peerIdBytes = Buffer.from(this.peerIdWords.buffer)
  private settings: Settings
  /** Codec of the current request, or null for a BEP 3 query. */
  private currentRequestCodec: RequestCodec | null = null
  private stopping = false
  private requestsAwaitingLeader: RequestAwaitingLeader[] = []
  private retrySequences: number[] = []
  private readonly intervalJitter: IntervalJitter
  private readonly lonelyPeers: LonelyPeerIntervals
  private readonly deniedNetworks: DeniedNetworks
  private readonly shardedFullScrape: ShardedFullScrape | undefined
  /** False while a replica of a sharded cluster handles a request without a lease. It is then forwarded. */
  private hasLease = true
  private currentArrivedAtMs = 0

  constructor(options: HttpTrackerOptions) {
    this.options = options
    this.announcer = new Announcer(options.store, options.seed)
    this.authenticator = new Authenticator(options.store)
    this.peerExpiryRefreshRing = new WordRing(options.changeRingBuffers.peerRefreshRingBuffer)
    this.pendingChanges = new PendingChanges<AnnounceAwaitingCommit>(options.changeRingBuffers)
    this.intervalJitter = new IntervalJitter(options.seed)
    this.lonelyPeers = new LonelyPeerIntervals(options.servingState, options.seed)
    this.deniedNetworks = options.deniedNetworks
    this.topTalkers = options.topTalkers === undefined ? null : new TopTalkersSampler(options.topTalkers)
    this.admission = createChangeAdmission({
      store: options.store,
      floodThreshold: options.floodThreshold ?? 0,
      maxPendingChanges: this.pendingChanges.changeRing.slotCount,
      seed: options.seed,
    })
    this.settings = options.store.settings
    this.shardedFullScrape =
      options.shards &&
      new ShardedFullScrape(options.shards, options.store, this.announcer, options.minIntervalSeconds)
  }

  private get isSharded(): boolean {
    return this.options.shards?.queue.routes.isSharded === true
  }

  /** Number of announces and scraped torrents that wait for another shard. */
  get forwardedCount(): number {
    return this.options.shards?.queue.pendingCount ?? 0
  }

  /** Number of requests that wait for a leader. */
  get waitingRequestCount(): number {
    return this.requestsAwaitingLeader.length
  }

  /**
   * Handles one request, whose query is text[from..end). Returns true if the response is ready in
   * `lastResponseStatus` and `lastResponseBody`, and false if `responder` will get it later. The client
   * address is null if a trusted proxy did not report it. A request is rejected if `arrivedAtMs` is more than
   * `requestTimeoutMs` ago, because its client may have retried at another replica and moved on.
   */
  tryRespondNow(
    announceOrScrape: number,
    text: string,
    from: number,
    end: number,
    client: ClientAddress | null,
    responder: ResponseRecipient,
    nowMs: number,
    arrivedAtMs = this.options.stallDetector.arrivalTimeMs(nowMs),
  ): boolean {
    const { servingState, httpCounters } = this.options
    this.currentRequestCodec = responder.codec
    if (announceOrScrape === ANNOUNCE_REQUEST) httpCounters.announces++
    else httpCounters.scrapes++
    if (this.stopping || servingState.state === STOPPING)
      return this.respondUnavailable('tracker is stopping')
    if (this.countIfExpired(nowMs, arrivedAtMs)) return this.respondUnavailable(REQUEST_EXPIRED_MESSAGE)
    this.hasLease = servingState.canServeReads(nowMs)
    this.currentArrivedAtMs = arrivedAtMs
    if (this.hasLease || this.isSharded)
      return announceOrScrape === ANNOUNCE_REQUEST
        ? this.tryRespondToAnnounce(text, from, end, client, responder, nowMs)
        : this.tryRespondToScrape(text, from, end, client, responder)
    if (this.requestsAwaitingLeader.length >= this.options.maxAwaitingLeader) {
      httpCounters.waitingFull++
      return this.respondUnavailable('tracker has no leader now')
    }
    httpCounters.waited++
    this.requestsAwaitingLeader.push({
      announceOrScrape,
      announceQuery: text.slice(from, end),
      client,
      responder,
      arrivedAtMs,
    })
    return false
  }

  /** True if a request is past its deadline. It is then counted, and the caller must reject it. */
  countIfExpired(nowMs: number, arrivedAtMs = this.options.stallDetector.arrivalTimeMs(nowMs)): boolean {
    const isExpired = nowMs - arrivedAtMs > this.options.requestTimeoutMs
    if (isExpired) this.options.httpCounters.expired++
    return isExpired
  }

  private tryRespondToAnnounce(
    text: string,
    from: number,
    end: number,
    peer: ClientAddress | null,
    responder: ResponseRecipient,
    nowMs: number,
  ): boolean {
    const { announceQuery: query, record, options } = this
    const queryError =
      this.currentRequestCodec === null
        ? query.parse(text, from, end)
        : this.currentRequestCodec.copyAnnounceInto(query)
    if (queryError) return this.respondToInvalidQuery(queryError)
    if (
      this.authenticator.passkeyMode !== PASSKEYS_OFF &&
      this.rejectIfCredentialInvalid(query.credential, query.infoHashWords, 1)
    )
      return true
    if (peer === null) {
      options.httpCounters.refusedForwarded++
      return this.respondWithFailure(NO_FORWARDED_ADDRESS_MESSAGE, 60, 'noClientAddress')
    }
    const denied = this.deniedNetworks.denies(peer.v6, peer.words)
    this.topTalkers?.recordAnnounce(peer.v6, peer.words, query.infoHashWords, this.talkerAction(peer, denied))
    if (denied) {
      options.httpCounters.deniedNetwork++
      return this.respondWithFailure('your network is denied here', 60, 'forbidden')
    }
    // Reload the cluster settings while they are still zero, as they are until the cluster is bootstrapped.
    // Afterwards a timer reloads them every 50 ms.
    if (this.settings.numwantMax === 0) this.settings = options.store.settings
    const settings = this.settings
    const kind = addressClassOf(peer)
    if (kind !== PUBLIC_ADDRESS) options.httpCounters.privateAnnounces++
    if (kind === BOGON_ADDRESS || (kind === PRIVATE_ADDRESS && settings.allowPrivate === 'off')) {
      options.httpCounters.refusedAddress++
      return this.respondWithFailure(addressRejectionMessage(kind, peer.v6, [...peer.words]), 60, 'forbidden')
    }
    const passkeyNumber = this.authenticator.admittedCredentialNumber
    writeChangeRecord(record, query, peer, passkeyNumber, options.store.buffers.limits.details)
    const requested = query.numwant < 0 ? settings.numwantDefault : query.numwant
    const numwant = Math.min(requested, settings.numwantMax, MAX_PEERS_PER_RESPONSE)
    return this.executeAnnounce(peer, responder, numwant, nowMs)
  }

  /** Executes or forwards the current announce. Returns true if its response is ready. */
  private executeAnnounce(
    peer: ClientAddress,
    responder: ResponseRecipient,
    numwant: number,
    nowMs: number,
  ): boolean {
    const { announceQuery: query, record, announcer, options } = this
    const { peerWords16: peers } = this
    const queue = options.shards?.queue
    if (!this.hasLease || queue?.admitLocalAnnounce(record, CHANGE_INFO_HASH_OFFSET) === false)
      return this.forwardCurrentAnnounce(peer, responder, numwant)
    const handles = query.compact ? null : this.peerHandles
    const decision = announcer.announce(record, 0, numwant, BOTH_ADDRESS_FAMILIES_MASK, peers, 0, handles)
    if (queue?.servesAdmittedAnnounce === false) return this.forwardCurrentAnnounce(peer, responder, numwant)
    if (decision === ANNOUNCE_DENIED) {
      options.httpCounters.refusedAccess++
      return this.respondWithFailure('unregistered torrent', 60, 'forbidden')
    }
    if (decision === ANNOUNCE_NEEDS_COMMIT || decision === ANNOUNCE_READ_CONFLICT)
      return this.commitOrShedChange(peer, responder, numwant, nowMs)
    if (decision === ANNOUNCE_RENEWS_TIMESTAMP) this.queuePeerExpiryRefresh(announcer.encodedPeerRefresh)
    this.respondToAnnounce(peer, query.compact, !query.noPeerId, this.intervalFor(record, 0))
    return true
  }

  private forwardCurrentAnnounce(
    client: ClientAddress,
    responder: ResponseRecipient,
    numwant: number,
  ): boolean {
    const { compact, noPeerId } = this.announceQuery
    const announce = { responder, client, numwant, wantsCompactPeers: compact, wantsPeerIds: !noPeerId }
    return this.forwardAnnounce(this.record, 0, announce, this.currentArrivedAtMs)
  }

  /** Forwards the announce whose change record is at words[at]. Returns true if it has failed already. */
  private forwardAnnounce(
    words: Int32Array,
    at: number,
    announce: DeferredAnnounce,
    arrivedAtMs: number,
  ): boolean {
    const { shards, httpCounters } = this.options
    const { responder, numwant, wantsCompactPeers, wantsPeerIds } = announce
    const idsFlag = wantsPeerIds && !wantsCompactPeers ? records.WANTS_PEER_IDS_FLAG : 0
    const options = (numwant << records.NUMWANT_SHIFT) | idsFlag | BOTH_ADDRESS_FAMILIES_MASK
    const done = (response: Int32Array): void =>
      this.respondLater(responder, () => this.respondToForwardedAnnounce(announce, response))
    httpCounters.forwarded++
    return (
      shards?.announce(words, at, options, arrivedAtMs, done) !== true &&
      this.failForwarded('tracker is busy')
    )
  }

  private respondToForwardedAnnounce(announce: DeferredAnnounce, response: Int32Array): boolean {
    const status = response[records.RESPONSE_STATUS]!
    const detail = response[records.RESPONSE_DETAIL]!
    if (status === records.STATUS_UNAUTHORIZED) return this.rejectIfUnauthorized(detail)
    if (status === records.STATUS_DENIED) {
      this.options.httpCounters.refusedAccess++
      return this.respondWithFailure('unregistered torrent', 60, 'forbidden')
    }
    if (status !== records.STATUS_OK) {
      const message = UNAVAILABLE_MESSAGES_BY_STATUS[status] ?? SHARD_UNAVAILABLE_MESSAGE
      return this.failForwarded(message, status === records.STATUS_UNKNOWN ? 'unknown' : 'unavailable')
    }
    const peerCounts = response[records.RESPONSE_PEER_COUNTS]!
    const [ipv4PeersWritten, ipv6PeersWritten] = [peerCounts & 0xffff, peerCounts >>> 16]
    const body = Buffer.from(response.buffer, 0, response[0]! * 4).subarray(records.RESPONSE_HEADER_WORDS * 4)
    const idsAt = records.peerWordCount(ipv4PeersWritten, ipv6PeersWritten) * 4
    const ids = body.length > idsAt ? body.toString('latin1', idsAt).match(/.{20}/gs) : null
    body.copy(this.peerBytes, 0, 0, idsAt)
    Object.assign(this.announcer, swarmCountsOf(response), { ipv4PeersWritten, ipv6PeersWritten })
    this.respondToAnnounce(announce.client, announce.wantsCompactPeers, ids ?? false, detail)
    return true
  }

  private failForwarded(reason: string, cause: FailureKind = 'unavailable'): boolean {
    this.options.httpCounters.forwardFailed++
    return this.respondUnavailable(reason, cause)
  }

  /** Sends the deferred response that `build` sets, unless the client has disconnected. */
  private respondLater(responder: ResponseRecipient, build: () => unknown): void {
    if (responder.disconnected) this.options.httpCounters.clientDisconnected++
    else {
      this.currentRequestCodec = responder.codec
      build()
      responder.respond(this.lastResponseStatus, this.lastResponseBody)
    }
  }

  /** Handles the current announce, which changes its swarm. Returns true if its response is ready. */
  private commitOrShedChange(
    client: ClientAddress,
    responder: ResponseRecipient,
    numwant: number,
    nowMs: number,
  ): boolean {
    const { announceQuery: query, record, admission, announcer } = this
    const { httpCounters } = this.options
    const isStorable = query.port !== 0 || announcer.needsCommitWithoutPort(record, 0)
    if (isStorable) {
      admission?.beginBatch(nowMs, this.pendingChanges.usedSlotCount)
      const verdict =
        admission?.decide(record, 0, client.words[0]!, client.words[1]!, client.v6) ?? COMMIT_CHANGE
      if (verdict === COMMIT_CHANGE) return this.queueAnnounceForCommit(client, responder, numwant, nowMs)
      if (verdict === REJECT_CHANGE) {
        httpCounters.rateLimited++
        return this.respondUnavailable('too many announces, try again')
      }
      httpCounters.notStored++
    } else httpCounters.portZero++
    const handles = query.compact ? null : this.peerHandles
    const peers = this.peerWords16
    if (!announcer.buildResponse(record, 0, numwant, BOTH_ADDRESS_FAMILIES_MASK, peers, 0, handles))
      return this.respondUnavailable('tracker is busy')
    this.respondToAnnounce(
      client,
      query.compact,
      !query.noPeerId,
      isStorable ? SHED_REANNOUNCE_SECONDS : Infinity,
    )
    return true
  }

  private talkerAction({ v6, words }: ClientAddress, denied: boolean): number {
    return denied
      ? DENIED_NETWORK
      : this.admission?.rateLimiter.isAddressLimited(words[0]!, words[1]!, v6) === true
        ? ACTION_RATE_LIMITED
        : ACTION_SERVED
  }

  /** Authenticates the request. Returns true if it is rejected, in which case the failure response is set. */
  private rejectIfCredentialInvalid(
    credential: PresentedCredential,
    hashes: Int32Array,
    count: number,
  ): boolean {
    this.currentRequestCodec?.copyCredentialInto(credential)
    const verdict = this.authenticator.authenticate(credential, hashes, 0, count)
    // Without a lease, this replica may not know the newest passkeys.
    if (verdict !== AUTH_ACCEPTED && !this.hasLease)
      return this.respondUnavailable('tracker has no leader now')
    return this.rejectIfUnauthorized(verdict)
  }

  private rejectIfUnauthorized(verdict: number): boolean {
    if (verdict === AUTH_ACCEPTED) return false
    this.options.httpCounters.refusedPasskey++
    return this.respondWithFailure(AUTH_FAILURE_MESSAGES[verdict]!, 60, 'unauthenticated')
  }

  private queueAnnounceForCommit(
    client: ClientAddress,
    responder: ResponseRecipient,
    numwant: number,
    nowMs: number,
  ): boolean {
    const { options, announceQuery } = this
    if (options.servingState.diskFull) {
      options.httpCounters.refusedFullDisk++
      return this.respondUnavailable('tracker cannot store this now, try again')
    }
    const change: AnnounceAwaitingCommit = {
      responder,
      client,
      numwant,
      wantsCompactPeers: announceQuery.compact,
      wantsPeerIds: !announceQuery.noPeerId,
      submittedAtMs: nowMs,
      timedOut: false,
    }
    if (!this.pendingChanges.tryAddChange(this.record, change)) {
      options.httpCounters.pendingFull++
      return this.respondUnavailable('tracker is busy')
    }
    options.httpCounters.pending++
    return false
  }

  private queuePeerExpiryRefresh(word: number): void {
    if (this.peerExpiryRefreshRing.freeWordCount(1) < 1) {
      this.options.httpCounters.refreshesDropped++
      return
    }
    this.peerExpiryRefreshRing.push(word)
    this.peerExpiryRefreshRing.publishToConsumer()
  }

  /** Returns the interval, before jitter, for the announce whose change record is at `words[at]`. */
  private intervalFor(words: Int32Array, at: number): number {
    const { intervalSeconds } = this.options.servingState
    return this.announcer.isClientLonely
      ? this.lonelyPeers.intervalFor(words, at, intervalSeconds)
      : intervalSeconds
  }

  /** `peerIds` is the IDs of the selected peers, or true to read them from the table, or false for none. */
  private respondToAnnounce(
    client: ClientAddress,
    compact: boolean,
    peerIds: boolean | readonly string[],
    maxIntervalSeconds: number,
  ): void {
    const { announcer, peerBytes, options } = this
    const { ipv4PeersWritten, ipv6PeersWritten } = announcer
    const intervals = this.intervalJitter.nextJitteredIntervals(
      options.servingState.intervalSeconds,
      maxIntervalSeconds,
      options.minIntervalSeconds,
    )
    options.httpCounters.responses++
    this.lastResponseStatus = HTTP_OK
    if (this.currentRequestCodec !== null) {
      this.currentRequestCodec.onAnnounced(
        announcer,
        intervals,
        client,
        peerBytes,
        ipv4PeersWritten,
        ipv6PeersWritten,
      )
      return
    }
    if (compact) {
      const end4 = ipv4PeersWritten * 6
      const peers6 =
        ipv6PeersWritten === 0 ? '' : peerBytes.toString('latin1', end4, end4 + ipv6PeersWritten * 18)
      this.lastResponseBody = compactAnnounceResponse(
        announcer,
        client.bencodedExternalIp,
        intervals,
        peerBytes.toString('latin1', 0, end4),
        peers6,
      )
      return
    }
    const storedIds =
      peerIds === true && options.store.buffers.limits.details
        ? this.selectedPeerIds(ipv4PeersWritten + ipv6PeersWritten)
        : null
    const ids = typeof peerIds === 'boolean' ? storedIds : peerIds
    this.lastResponseBody = nonCompactAnnounceResponse(
      announcer,
      client.bencodedExternalIp,
      intervals,
      peerBytes,
      0,
      ipv4PeersWritten,
      ipv6PeersWritten,
      ids,
    )
  }

  /**
   * Returns the IDs of the peers selected for the current response. If a peer has just left, its slot may
   * give the ID of the peer that replaced it, and the client then drops that peer.
   */
  private selectedPeerIds(count: number): (string | null)[] {
    const ids: (string | null)[] = []
    for (let i = 0; i < count; i++)
      ids.push(
        this.announcer.copyPeerId(this.peerHandles[i]!, this.peerIdWords)
          ? this.peerIdBytes.toString('latin1', 0, 20)
          : null,
      )
    return ids
  }

  private tryRespondToScrape(
    text: string,
    from: number,
    end: number,
    client: ClientAddress | null,
    responder: ResponseRecipient,
  ): boolean {
    const { scrapeQuery, options } = this
    const queryError =
      this.currentRequestCodec === null
        ? scrapeQuery.parse(text, from, end)
        : this.currentRequestCodec.copyScrapeInto(scrapeQuery)
    const all = queryError === FULL_SCRAPE_DISABLED && options.fullScrape
    if (queryError && !all) return this.respondToInvalidQuery(queryError)
    if (
      this.authenticator.passkeyMode !== PASSKEYS_OFF &&
      this.rejectIfCredentialInvalid(
        scrapeQuery.credential,
        scrapeQuery.infoHashWords,
        scrapeQuery.infoHashCount,
      )
    )
      return true
    if (this.isSharded) return this.forwardScrape(client, responder, all)
    if (!all)
      return this.respondToScrape(
        scrapeQuery.infoHashBytes,
        swarmCountsInRequestOrder(this.announcer, scrapeQuery),
      )
    const files = scrapeAllTorrents(this.announcer, options.store)
    return this.respondWithScrapeBody(files && scrapeResponse(files, options.minIntervalSeconds))
  }

  /**
   * Forwards the current scrape to the shards that own its torrents. Returns true if it has failed already.
   */
  private forwardScrape(
    address: ClientAddress | null,
    responder: ResponseRecipient,
    isFullScrape: boolean,
  ): boolean {
    // The other shards do not check the credential of a full scrape, so this replica's passkeys must be
    // current.
    if (isFullScrape && !this.hasLease) return this.respondUnavailable('tracker has no leader now')
    const client = { address, credentialNumber: this.authenticator.admittedCredentialNumber }
    const { infoHashWords, infoHashBytes, infoHashCount } = this.scrapeQuery
    const hashes = infoHashBytes.slice(0, infoHashCount * 20)
    this.options.httpCounters.forwarded++
    if (isFullScrape)
      this.shardedFullScrape!.body().then(
        (body) => this.respondLater(responder, () => this.respondWithScrapeBody(body)),
        () => this.respondLater(responder, () => this.failForwarded('a shard is unavailable, try again')),
      )
    else
      void this.options
        .shards!.scrape(infoHashWords, infoHashCount, client, this.currentArrivedAtMs)
        .then((counts) => this.respondLater(responder, () => this.respondToScrape(hashes, counts)))
    return false
  }

  /**
   * Null counts belong to an unavailable shard. A BEP 48 response omits those torrents. A codec's response
   * is a list in request order, so it fails.
   */
  private respondToScrape(infoHashBytes: Uint8Array, counts: readonly (SwarmCounts | null)[]): boolean {
    const codec = this.currentRequestCodec
    const available = counts.filter((swarm) => swarm !== null)
    if (available.length < counts.length && (codec !== null || available.length === 0))
      return this.failForwarded(SHARD_UNAVAILABLE_MESSAGE)
    if (codec === null)
      return this.respondWithScrapeBody(
        scrapeResponse(countsByInfoHash(infoHashBytes, counts), this.options.minIntervalSeconds),
      )
    this.options.httpCounters.responses++
    codec.onScraped(available)
    return true
  }

  /** `body` is null if a full scrape has too many torrents. */
  private respondWithScrapeBody(body: string | null): boolean {
    if (body === null) {
      this.options.httpCounters.refusedQuery++
      return this.respondWithFailure(
        'too many torrents for a full scrape: specify each info_hash',
        0,
        'invalid',
      )
    }
    this.options.httpCounters.responses++
    this.lastResponseStatus = HTTP_OK
    this.lastResponseBody = body
    return true
  }

  /**
   * Rejects new requests from now on. Announces that wait for their Raft commit still get their responses.
   */
  rejectNewRequests(): void {
    this.stopping = true
  }

  /** Responds to every waiting announce for which the replica thread has reported a commit or a failure. */
  respondAfterCommits(): void {
    const retries = this.retrySequences
    this.retrySequences = []
    for (const sequence of retries) this.onAnnounceCommitResult(sequence, APPLIED)
    this.pendingChanges.handleCommitResults(this.onAnnounceCommitResult)
  }

  private readonly onAnnounceCommitResult = (sequence: number, outcome: number): void => {
    const { pendingChanges, options } = this
    const change = pendingChanges.pendingChangeAt(sequence)
    if (change === null) return
    if (change.timedOut || change.responder.disconnected) {
      if (!change.timedOut) options.httpCounters.clientDisconnected++
      pendingChanges.releaseSlot(sequence)
      return
    }
    this.currentRequestCodec = change.responder.codec
    if (outcome === APPLIED) {
      if (!this.tryRespondAfterCommit(sequence, change)) return
    } else if (outcome === MOVED) {
      if (!this.forwardPendingAnnounce(sequence, change)) return
    } else if (outcome === REFUSED) {
      options.httpCounters.refusedFullDisk++
      this.respondUnavailable('tracker cannot store this now, try again')
    } else {
      options.httpCounters.pendingUnknown++
      this.respondUnavailable('tracker could not store this in time', 'unknown')
    }
    pendingChanges.releaseSlot(sequence)
    change.responder.respond(this.lastResponseStatus, this.lastResponseBody)
  }

  /** Forwards an announce whose torrent has moved since it arrived. Returns true if it has failed already. */
  private forwardPendingAnnounce(sequence: number, change: AnnounceAwaitingCommit): boolean {
    const { changeRing } = this.pendingChanges
    this.pendingChanges.releaseSlot(sequence)
    return this.forwardAnnounce(changeRing.words, changeRing.at(sequence), change, change.submittedAtMs)
  }

  /**
   * Builds the response to a committed announce. Returns false if it was forwarded, or if the replica thread
   * kept modifying the swarm during the read; each event loop iteration then retries until the request
   * timeout, because that thread may be preempted in the middle of a write.
   */
  private tryRespondAfterCommit(sequence: number, change: AnnounceAwaitingCommit): boolean {
    const { changeRing } = this.pendingChanges
    const handles = change.wantsCompactPeers ? null : this.peerHandles
    const at = changeRing.at(sequence)
    if (this.announcer.isTorrentDenied(changeRing.words, at)) {
      this.options.httpCounters.refusedAccess++
      this.respondWithFailure('unregistered torrent', 60, 'forbidden')
    } else if (
      this.announcer.buildResponse(
        changeRing.words,
        at,
        change.numwant,
        BOTH_ADDRESS_FAMILIES_MASK,
        this.peerWords16,
        0,
        handles,
      )
    ) {
      if (this.options.shards?.queue.servesTorrent(changeRing.words, at + CHANGE_INFO_HASH_OFFSET) === false)
        return this.forwardPendingAnnounce(sequence, change)
      const verdict =
        this.authenticator.passkeyMode === PASSKEYS_OFF
          ? AUTH_ACCEPTED
          : this.authenticator.resultAfterCommit(changeRing.words, at, this.announcer.isClientInSwarm)
      if (!this.rejectIfUnauthorized(verdict))
        this.respondToAnnounce(
          change.client,
          change.wantsCompactPeers,
          change.wantsPeerIds,
          this.intervalFor(changeRing.words, at),
        )
    } else {
      this.retrySequences.push(sequence)
      return false
    }
    return true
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
    const { servingState, httpCounters, requestTimeoutMs } = this.options
    this.settings = this.options.store.settings
    this.authenticator.refreshClock()
    this.topTalkers?.halveCountsIfDue(nowMs)
    this.admission?.reloadPeerLimit()
    if (
      this.requestsAwaitingLeader.length > 0 &&
      (this.stopping || servingState.state === STOPPING || servingState.canServeReads(nowMs))
    ) {
      const waiting = this.requestsAwaitingLeader
      this.requestsAwaitingLeader = []
      for (const { announceOrScrape, announceQuery, client, responder, arrivedAtMs } of waiting) {
        if (responder.disconnected) httpCounters.clientDisconnected++
        else {
          if (announceOrScrape === ANNOUNCE_REQUEST) httpCounters.announces--
          else httpCounters.scrapes--
          if (
            this.tryRespondNow(
              announceOrScrape,
              announceQuery,
              0,
              announceQuery.length,
              client,
              responder,
              nowMs,
              arrivedAtMs,
            )
          )
            responder.respond(this.lastResponseStatus, this.lastResponseBody)
        }
      }
    }
    let expired = 0
    while (
      expired < this.requestsAwaitingLeader.length &&
      nowMs - this.requestsAwaitingLeader[expired]!.arrivedAtMs > requestTimeoutMs
    )
      expired++
    for (const { responder } of this.requestsAwaitingLeader.splice(0, expired)) {
      httpCounters.waitingTimedOut++
      if (responder.disconnected) continue
      this.currentRequestCodec = responder.codec
      this.respondUnavailable('tracker has no leader now')
      responder.respond(this.lastResponseStatus, this.lastResponseBody)
    }
    this.pendingChanges.abandonTimedOutChanges(nowMs, requestTimeoutMs, ({ responder }) => {
      httpCounters.pendingTimedOut++
      if (responder.disconnected) return
      this.currentRequestCodec = responder.codec
      this.respondUnavailable('tracker could not store this in time', 'unknown')
      responder.respond(this.lastResponseStatus, this.lastResponseBody)
    })
  }

  /** Sets the failure response for a tracker request that was sent to the wrong path. */
  setWrongPathResponse(): void {
    this.currentRequestCodec = null
    this.options.httpCounters.refusedQuery++
    this.respondWithFailure(
      'there is no tracker at this path: the announce URL ends in /announce',
      0,
      'invalid',
    )
  }

  /** Sets the failure response for a WebSocket whose client address the trusted proxy did not report. */
  setNoClientAddressResponse(): void {
    this.currentRequestCodec = null
    this.options.httpCounters.refusedForwarded++
    this.respondWithFailure(NO_FORWARDED_ADDRESS_MESSAGE, 60, 'noClientAddress')
  }

  /** Sets the failure response for an address that is over its connection limit. */
  setConnectionLimitResponse(): void {
    this.currentRequestCodec = null
    this.respondUnavailable('too many connections from your address')
  }

  private respondToInvalidQuery({ message }: QueryError): boolean {
    this.options.httpCounters.refusedQuery++
    return this.respondWithFailure(message, 0, 'invalid')
  }

  /** Sets a permanent failure response. Its long interval keeps well-behaved clients from retrying soon. */
  private respondWithFailure(reason: string, retryMinutes: number, cause: FailureKind): boolean {
    this.currentRequestCodec?.onFailed(cause, reason)
    const permanentSeconds = Math.max(
      this.options.servingState.intervalSeconds,
      PERMANENT_FAILURE_RETRY_SECONDS,
    )
    const seconds = cause === 'unauthenticated' ? AUTH_FAILURE_RETRY_SECONDS : permanentSeconds
    this.lastResponseStatus = HTTP_OK
    this.lastResponseBody = bencodedFailureResponse(reason, seconds, retryMinutes)
    return true
  }

  /**
   * Sets a temporary failure response with status 503, because BitTorrent clients retry soonest after an HTTP
   * error (docs/reference/http.md).
   */
  private respondUnavailable(reason: string, cause: FailureKind = 'unavailable'): boolean {
    this.currentRequestCodec?.onFailed(cause, reason)
    this.lastResponseStatus = HTTP_UNAVAILABLE
    this.lastResponseBody = bencodedFailureResponse(reason, UNAVAILABLE_RETRY_SECONDS, 1)
    return true
  }
}
