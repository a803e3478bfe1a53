// Announce and scrape logic of the HTTP front end, from query to response body. A request that changes
// nothing gets an immediate response. A change waits until the replica thread reports whether it was
// committed. While this replica has no read lease, all requests wait in a bounded queue. This module has no
// sockets or timers; the server calls `drain` and `sweep`.

import {
  createRateLimiter,
  RATE_LIMITED_INTERVAL_SECONDS,
  type RateLimiter,
} from '../../../ratelimit/rate-limiter.ts'
import { DENIED as DENIED_NETWORK, RATE_LIMITED, SERVED, TopTalkers } from '../../../ratelimit/top-talkers.ts'
import { PASSKEYS_OFF } from '../../../swarm/credentials/credentials.ts'
import { maxPeersPerAddress } from '../../../swarm/peers/address-limit.ts'
import { Announcer, BUSY, CHANGE, DENIED, REFRESH } from '../../../swarm/queries/announce.ts'
import { addressRejectionMessage, BOGON, PRIVATE, PUBLIC } from '../../../swarm/table/address.ts'
import type { DeniedNetworks } from '../../../swarm/table/networks.ts'
import type { Settings } from '../../../swarm/table/settings.ts'
import type { Store } from '../../../swarm/table/store.ts'
import { APPLIED, REFUSED } from '../../../threads/outcome.ts'
import { PendingChanges } from '../../../threads/pending.ts'
import type { ProducerBuffers } from '../../../threads/producer.ts'
import { RECORD_WORDS, WordRing } from '../../../threads/ring.ts'
import { type Control, STOPPING } from '../../../threads/state.ts'
import { Authenticator } from '../../auth/authenticator.ts'
import type { PresentedCredential } from '../../auth/presented-credential.ts'
import { ADMITTED, AUTH_FAILURE_MESSAGES } from '../../auth/rejections.ts'
import { addressClassOf, type ClientAddress } from '../common/address.ts'
import type { HttpCounts } from '../common/counters.ts'
import { writeRecord } from './change-record.ts'
import type { FailureKind, RequestCodec } from './codec.ts'
import { IntervalJitter } from './interval-jitter.ts'
import type { PendingHttpChange, Responder } from './pending-request.ts'
import { AnnounceQuery, NO_FULL_SCRAPE, type QueryError, ScrapeQuery } from './query.ts'
import {
  type Counts,
  compactResponse,
  dictionaryResponse,
  failureResponse,
  OK,
  scrapeResponse,
  UNAVAILABLE,
} from './responses.ts'
import { countsOf, scrapeAllTorrents, scrapeRequestedTorrents } from './scrape.ts'

/** Minimum `interval` in a permanent failure response, in seconds. */
const PERMANENT_FAILURE_INTERVAL_SECONDS = 1800
/**
 * The `interval` in an authentication failure, in seconds. It is short because this replica may not have
 * applied a new passkey yet, and so that users return soon if the operator required passkeys too early.
 */
const AUTH_FAILURE_INTERVAL_SECONDS = 300
/** The `interval` in a temporary failure response, in seconds. */
const UNAVAILABLE_INTERVAL_SECONDS = 60
/** Failure message for a request from a trusted proxy that does not report the client's address. */
const NO_FORWARDED_ADDRESS =
  'the proxy in front of this tracker did not send the client address (X-Forwarded-For)'

export const ANNOUNCE = 0
export const SCRAPE = 1

/**
 * Hard limit on peers per response, regardless of numwant and settings. It keeps a compact response under 20
 * KiB.
 */
const MAX_PEERS = 1000
const PEER_BUFFER_BYTES = MAX_PEERS * 18
const IPV4_AND_IPV6 = 3
/**
 * Maximum number of attempts to read a consistent response after a commit while the swarm keeps changing.
 * There is one attempt per event loop iteration.
 */
const MAX_RESPONSE_ATTEMPTS = 16

export type HttpTrackerOptions = {
  readonly store: Store
  readonly control: Control
  readonly producer: ProducerBuffers
  readonly counts: HttpCounts
  /** Maximum time that a request waits for a leader or for its commit, in milliseconds. */
  readonly requestTimeoutMs: number
  /** Maximum number of requests that wait for a leader. */
  readonly maxWaiting: number
  /** The `min interval` of responses, in seconds, capped at the announce interval. 0 omits it. */
  readonly minIntervalSeconds: number
  /** If true, a scrape without info_hash returns all torrents. */
  readonly fullScrape: boolean
  readonly floodThreshold?: number
  readonly talkers?: SharedArrayBuffer
  readonly denied: DeniedNetworks
  readonly seed: number
}

type WaitingRequest = {
  readonly kind: number
  readonly query: string
  readonly client: ClientAddress | null
  readonly responder: Responder
  readonly sinceMs: number
}

export class HttpTracker {
  /** `status` and `body` hold the response after `request` has returned true. */
  status = OK
  body = ''

  private readonly options: HttpTrackerOptions
  private readonly announcer: Announcer
  private readonly authenticator: Authenticator
  private readonly refreshRing: WordRing
  private readonly rateLimiter: RateLimiter | null
  private readonly talkers: TopTalkers | null
  readonly pending: PendingChanges<PendingHttpChange>
  private readonly query = new AnnounceQuery()
  private readonly scrape = new ScrapeQuery()
  /** Change record of the current request. It is sent to the replica thread only if it changes the swarm. */
  private readonly changeRecord = new Int32Array(new SharedArrayBuffer(RECORD_WORDS * 4))
  private readonly peers16 = new Uint16Array(PEER_BUFFER_BYTES / 2)
  private readonly peers = Buffer.from(this.peers16.buffer)
  private readonly selectedPeerHandles = new Int32Array(MAX_PEERS)
  private readonly peerIdWords = new Int32Array(5)
  private readonly peerIdBytes = Buffer.from(this.peerIdWords.buffer)
  private settings: Settings
  /** Codec of the current request, or null for a BEP 3 query. */
  private codec: RequestCodec | null = null
  private stopping = false
  private requestsAwaitingLeader: WaitingRequest[] = []
  private sequencesToRetry: number[] = []
  private readonly jitter: IntervalJitter
  private readonly denied: DeniedNetworks

  constructor(options: HttpTrackerOptions) {
    this.options = options
    this.announcer = new Announcer(options.store, options.seed)
    this.authenticator = new Authenticator(options.store)
    this.refreshRing = new WordRing(options.producer.refreshes)
    this.pending = new PendingChanges<PendingHttpChange>(options.producer)
    this.jitter = new IntervalJitter(options.seed)
    this.denied = options.denied
    this.talkers = options.talkers === undefined ? null : new TopTalkers(options.talkers)
    this.rateLimiter = createRateLimiter(options.floodThreshold ?? 0, options.seed)
    this.settings = options.store.settings
  }

  /** Number of requests that wait for a leader. */
  get waitingRequestCount(): number {
    return this.requestsAwaitingLeader.length
  }

  /**
   * Handles one request, whose query is text[from..end). Returns true if the response is ready in `status`
   * and `body`, and false if `responder` will get it later. The client address is null if a trusted proxy did
   * not report it.
   */
  request(
    kind: number,
    text: string,
    from: number,
    end: number,
    client: ClientAddress | null,
    responder: Responder,
    nowMs: number,
  ): boolean {
    const { control, counts } = this.options
    this.codec = responder.codec
    if (kind === ANNOUNCE) counts.announces++
    else counts.scrapes++
    if (this.stopping || control.state === STOPPING) return this.respondUnavailable('tracker is stopping')
    if (control.canServeReads(nowMs))
      return kind === ANNOUNCE
        ? this.announce(text, from, end, client, responder, nowMs)
        : this.respondToScrape(text, from, end)
    if (this.requestsAwaitingLeader.length >= this.options.maxWaiting) {
      counts.waitingFull++
      return this.respondUnavailable('tracker has no leader now')
    }
    counts.waited++
    this.requestsAwaitingLeader.push({
      kind,
      query: text.slice(from, end),
      client,
      responder,
      sinceMs: nowMs,
    })
    return false
  }

  private announce(
    text: string,
    from: number,
    end: number,
    peer: ClientAddress | null,
    responder: Responder,
    nowMs: number,
  ): boolean {
    const { query, changeRecord, announcer, options } = this
    const queryError = this.codec === null ? query.parse(text, from, end) : this.codec.readAnnounce(query)
    if (queryError) return this.failInvalidQuery(queryError)
    if (this.authenticator.mode !== PASSKEYS_OFF && this.rejectsCredential(query.credential, query.hash, 1))
      return true
    if (peer === null) {
      options.counts.refusedForwarded++
      return this.respondWithFailure(NO_FORWARDED_ADDRESS, 60, 'noClientAddress')
    }
    const denied = this.denied.denies(peer.v6, peer.words)
    this.talkers?.recordAnnounce(peer.v6, peer.words, query.hash, this.talkerActionOf(peer, denied))
    if (denied) {
      options.counts.deniedNetwork++
      return this.respondWithFailure('your network is denied here', 60, 'forbidden')
    }
    // All settings are zero until the bootstrap record is applied. After that, `sweep` refreshes them every
    // 50 ms.
    if (this.settings.numwantMax === 0) this.settings = options.store.settings
    const settings = this.settings
    const kind = addressClassOf(peer)
    if (kind !== PUBLIC) options.counts.privateAnnounces++
    if (kind === BOGON || (kind === PRIVATE && settings.allowPrivate === 'off')) {
      options.counts.refusedAddress++
      return this.respondWithFailure(addressRejectionMessage(kind, peer.v6, [...peer.words]), 60, 'forbidden')
    }
    const passkeyNumber = this.authenticator.mode === PASSKEYS_OFF ? 0 : this.authenticator.credentialNumber
    writeRecord(changeRecord, query, peer, passkeyNumber, options.store.buffers.limits.details)
    const requested = query.numwant < 0 ? settings.numwantDefault : query.numwant
    const numwant = Math.min(requested, settings.numwantMax, MAX_PEERS)
    const handles = query.compact ? null : this.selectedPeerHandles
    const decision = announcer.announce(changeRecord, 0, numwant, IPV4_AND_IPV6, this.peers16, 0, handles)
    if (decision === DENIED) {
      options.counts.refusedAccess++
      return this.respondWithFailure('info_hash not allowed', 60, 'forbidden')
    }
    if (decision === CHANGE || decision === BUSY) {
      // Clients with port 0 and rate-limited clients are not stored, but still get peers.
      if (query.port === 0) options.counts.portZero++
      else if (this.rateLimitAllowsChange(peer, nowMs))
        return this.awaitCommit(peer, responder, numwant, nowMs)
      if (!announcer.buildResponse(changeRecord, 0, numwant, IPV4_AND_IPV6, this.peers16, 0, handles))
        return this.respondUnavailable('tracker is busy')
    }
    if (decision === REFRESH) this.queueRefresh(announcer.refreshWord)
    // A rate-limited client gets a short interval, so that it retries soon.
    const rateLimited = (decision === CHANGE || decision === BUSY) && query.port !== 0
    this.respondToAnnounce(
      peer,
      query.compact,
      !query.noPeerId,
      rateLimited ? RATE_LIMITED_INTERVAL_SECONDS : undefined,
    )
    return true
  }

  private talkerActionOf({ v6, words }: ClientAddress, denied: boolean): number {
    return denied
      ? DENIED_NETWORK
      : this.rateLimiter?.isLimited(words[0]!, words[1]!, v6) === true
        ? RATE_LIMITED
        : SERVED
  }

  private rateLimitAllowsChange({ v6, words }: ClientAddress, nowMs: number): boolean {
    this.rateLimiter?.update(nowMs, this.pending.size)
    if (this.rateLimiter?.admit(words[0]!, words[1]!, v6, this.query.hash[1]!, 1) !== false) return true
    this.options.counts.notStored++
    return false
  }

  /** Authenticates the request. Returns true if it is rejected, in which case the failure response is set. */
  private rejectsCredential(credential: PresentedCredential, hashes: Int32Array, count: number): boolean {
    this.codec?.readCredential(credential)
    return this.rejectIfUnauthorized(this.authenticator.authenticate(credential, hashes, 0, count))
  }

  private rejectIfUnauthorized(verdict: number): boolean {
    if (verdict === ADMITTED) return false
    this.options.counts.refusedPasskey++
    return this.respondWithFailure(AUTH_FAILURE_MESSAGES[verdict]!, 60, 'unauthenticated')
  }

  private awaitCommit(client: ClientAddress, responder: Responder, numwant: number, nowMs: number): boolean {
    const { options, query } = this
    if (options.control.diskFull) {
      options.counts.refusedFullDisk++
      return this.respondUnavailable('tracker cannot store this now, try again')
    }
    const change: PendingHttpChange = {
      responder,
      client,
      numwant,
      compact: query.compact,
      peerIds: !query.noPeerId,
      sinceMs: nowMs,
      timedOut: false,
      attempts: 0,
    }
    if (!this.pending.add(this.changeRecord, change)) {
      options.counts.pendingFull++
      return this.respondUnavailable('tracker is busy')
    }
    options.counts.pending++
    return false
  }

  private queueRefresh(word: number): void {
    if (this.refreshRing.freeWords(1) < 1) {
      this.options.counts.refreshesDropped++
      return
    }
    this.refreshRing.push(word)
    this.refreshRing.publish()
  }

  private respondToAnnounce(
    client: ClientAddress,
    compact: boolean,
    peerIds: boolean,
    maxIntervalSeconds = Infinity,
  ): void {
    const { announcer, peers, options } = this
    const { count4, count6 } = announcer
    const intervals = this.jitter.next(
      options.control.intervalSeconds,
      maxIntervalSeconds,
      options.minIntervalSeconds,
    )
    options.counts.responses++
    this.status = OK
    if (this.codec !== null) {
      this.codec.onAnnounced(announcer, intervals, client, peers, count4, count6)
      return
    }
    if (compact) {
      const end4 = count4 * 6
      const peers6 = count6 === 0 ? '' : peers.toString('latin1', end4, end4 + count6 * 18)
      this.body = compactResponse(
        announcer,
        client.externalIp,
        intervals,
        peers.toString('latin1', 0, end4),
        peers6,
      )
      return
    }
    const ids = peerIds && options.store.buffers.limits.details ? this.peerIds(count4 + count6) : null
    this.body = dictionaryResponse(announcer, client.externalIp, intervals, peers, 0, count4, count6, ids)
  }

  /**
   * Returns the IDs of the peers selected for the current response. If a peer has just left, its slot may
   * give the ID of the peer that replaced it, and the client then drops that peer.
   */
  private peerIds(count: number): (string | null)[] {
    const ids: (string | null)[] = []
    for (let i = 0; i < count; i++)
      ids.push(
        this.announcer.peerId(this.selectedPeerHandles[i]!, this.peerIdWords)
          ? this.peerIdBytes.toString('latin1', 0, 20)
          : null,
      )
    return ids
  }

  private respondToScrape(text: string, from: number, end: number): boolean {
    const { scrape, options } = this
    const queryError = this.codec === null ? scrape.parse(text, from, end) : this.codec.readScrape(scrape)
    const all = queryError === NO_FULL_SCRAPE && options.fullScrape
    if (queryError && !all) return this.failInvalidQuery(queryError)
    if (
      this.authenticator.mode !== PASSKEYS_OFF &&
      this.rejectsCredential(scrape.credential, scrape.hashes, scrape.count)
    )
      return true
    if (this.codec !== null) {
      options.counts.responses++
      this.codec.onScraped(countsOf(this.announcer, scrape))
      return true
    }
    if (!all) return this.respondWithCounts(scrapeRequestedTorrents(this.announcer, scrape))
    const files = scrapeAllTorrents(this.announcer, options.store)
    if (files !== null) return this.respondWithCounts(files)
    options.counts.refusedQuery++
    return this.respondWithFailure(
      'too many torrents for a full scrape: specify each info_hash',
      0,
      'invalid',
    )
  }

  private respondWithCounts(files: Map<string, Counts>): boolean {
    this.options.counts.responses++
    this.status = OK
    this.body = scrapeResponse(files, this.options.minIntervalSeconds)
    return true
  }

  /** Rejects new requests from now on. Pending changes still get their responses. */
  stop(): void {
    this.stopping = true
  }

  /** Responds to every waiting announce for which the replica thread has reported a commit or a failure. */
  drain(): void {
    const retries = this.sequencesToRetry
    this.sequencesToRetry = []
    for (const sequence of retries) this.onCommitResult(sequence, APPLIED)
    this.pending.drain(this.onCommitResult)
  }

  private readonly onCommitResult = (sequence: number, outcome: number): void => {
    const { pending, options } = this
    const change = pending.get(sequence)
    if (change === null) return
    if (change.timedOut || change.responder.disconnected) {
      if (!change.timedOut) options.counts.clientDisconnected++
      pending.release(sequence)
      return
    }
    this.codec = change.responder.codec
    if (outcome === APPLIED) {
      if (!this.respondAfterCommit(sequence, change)) return
    } else if (outcome === REFUSED) {
      options.counts.refusedFullDisk++
      this.respondUnavailable('tracker cannot store this now, try again')
    } else {
      options.counts.pendingUnknown++
      this.respondUnavailable('tracker could not store this in time', 'unknown')
    }
    pending.release(sequence)
    change.responder.respond(this.status, this.body)
  }

  /**
   * Builds the response for a committed change. Returns false if the swarm kept changing during the read; the
   * next iteration then retries.
   */
  private respondAfterCommit(sequence: number, change: PendingHttpChange): boolean {
    const { changes } = this.pending
    const handles = change.compact ? null : this.selectedPeerHandles
    const at = changes.at(sequence)
    if (this.announcer.isDenied(changes.words, at)) {
      this.options.counts.refusedAccess++
      this.respondWithFailure('info_hash not allowed', 60, 'forbidden')
    } else if (
      this.announcer.buildResponse(changes.words, at, change.numwant, IPV4_AND_IPV6, this.peers16, 0, handles)
    ) {
      const verdict =
        this.authenticator.mode === PASSKEYS_OFF
          ? ADMITTED
          : this.authenticator.checkAfterCommit(changes.words, at, this.announcer.isKnown)
      if (!this.rejectIfUnauthorized(verdict))
        this.respondToAnnounce(change.client, change.compact, change.peerIds)
    } else if (++change.attempts < MAX_RESPONSE_ATTEMPTS) {
      this.sequencesToRetry.push(sequence)
      return false
    } else this.respondUnavailable('tracker is busy')
    return true
  }

  /** True if a swarm changed while a response was built from it, so that `drain` must be called again. */
  get hasRetries(): boolean {
    return this.sequencesToRetry.length > 0
  }

  /**
   * Processes waiting requests once this replica has a read lease again, and times out requests that waited
   * too long. Call several times per second.
   */
  sweep(nowMs: number): void {
    const { control, counts, requestTimeoutMs } = this.options
    this.settings = this.options.store.settings
    this.authenticator.refresh()
    this.talkers?.update(nowMs)
    if (this.rateLimiter !== null)
      this.rateLimiter.maxChangesPerAddress = maxPeersPerAddress(this.options.store)
    if (
      this.requestsAwaitingLeader.length > 0 &&
      (this.stopping || control.state === STOPPING || control.canServeReads(nowMs))
    ) {
      const waiting = this.requestsAwaitingLeader
      this.requestsAwaitingLeader = []
      for (const { kind, query, client, responder } of waiting) {
        if (responder.disconnected) counts.clientDisconnected++
        else {
          if (kind === ANNOUNCE) counts.announces--
          else counts.scrapes--
          if (this.request(kind, query, 0, query.length, client, responder, nowMs))
            responder.respond(this.status, this.body)
        }
      }
    }
    let expired = 0
    while (
      expired < this.requestsAwaitingLeader.length &&
      nowMs - this.requestsAwaitingLeader[expired]!.sinceMs > requestTimeoutMs
    )
      expired++
    for (const { responder } of this.requestsAwaitingLeader.splice(0, expired)) {
      counts.waitingTimedOut++
      if (responder.disconnected) continue
      this.codec = responder.codec
      this.respondUnavailable('tracker has no leader now')
      responder.respond(this.status, this.body)
    }
    this.pending.abandonTimedOut(nowMs, requestTimeoutMs, ({ responder }) => {
      counts.pendingTimedOut++
      if (responder.disconnected) return
      this.codec = responder.codec
      this.respondUnavailable('tracker could not store this in time', 'unknown')
      responder.respond(this.status, this.body)
    })
  }

  /** Sets the failure response for a tracker request that was sent to the wrong path. */
  failWrongPath(): void {
    this.codec = null
    this.options.counts.refusedQuery++
    this.respondWithFailure(
      'there is no tracker at this path: the announce URL ends in /announce',
      0,
      'invalid',
    )
  }

  /** Sets the failure response for a WebSocket whose client address the trusted proxy did not report. */
  failNoClientAddress(): void {
    this.codec = null
    this.options.counts.refusedForwarded++
    this.respondWithFailure(NO_FORWARDED_ADDRESS, 60, 'noClientAddress')
  }

  /** Sets the failure response for an address that is over its connection limit. */
  failOverIpLimit(): void {
    this.codec = null
    this.respondUnavailable('too many connections from your address')
  }

  private failInvalidQuery({ message }: QueryError): boolean {
    this.options.counts.refusedQuery++
    return this.respondWithFailure(message, 0, 'invalid')
  }

  /** Sets a permanent failure response. Its long interval keeps well-behaved clients from retrying soon. */
  private respondWithFailure(reason: string, retryMinutes: number, cause: FailureKind): boolean {
    this.codec?.onFailed(cause, reason)
    const permanentSeconds = Math.max(
      this.options.control.intervalSeconds,
      PERMANENT_FAILURE_INTERVAL_SECONDS,
    )
    const seconds = cause === 'unauthenticated' ? AUTH_FAILURE_INTERVAL_SECONDS : permanentSeconds
    this.status = OK
    this.body = failureResponse(reason, seconds, retryMinutes)
    return true
  }

  /**
   * Sets a temporary failure response. Clients retry soonest after an HTTP error (docs/reference/http.md).
   */
  private respondUnavailable(reason: string, cause: FailureKind = 'unavailable'): boolean {
    this.codec?.onFailed(cause, reason)
    this.status = UNAVAILABLE
    this.body = failureResponse(reason, UNAVAILABLE_INTERVAL_SECONDS, 1)
    return true
  }
}
