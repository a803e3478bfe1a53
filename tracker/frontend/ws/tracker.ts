// The WebTorrent tracker protocol: decodes announces and scrapes, passes them to the announce pipeline, and
// encodes the outcomes. Offers and answers go to other peers of the swarm, either on this replica or through
// a relay to another. This module has no sockets or timers; the front end calls `respondAfterCommits`,
// `runPeriodicChecks` and `refreshPeers`.

import {
  announceReply,
  encodeForwardedSignal,
  failureReply,
  intervalReply,
  isForwardedOffer,
  type Offer,
  readWebRequest,
  scrapeReply,
  type WebRequest,
} from '@skep/wire/tracker/web-tracker.ts'
import { ANNOUNCE_REQUEST, SCRAPE_REQUEST, WEBSOCKET } from '../../announce/counts.ts'
import type { Outcome, PipelineResult } from '../../announce/outcomes.ts'
import * as outcomes from '../../announce/outcomes.ts'
import { AnnouncePipeline, type PipelineOptions } from '../../announce/pipeline.ts'
import { AnnounceRequest } from '../../announce/request.ts'
import type { SwarmCounts } from '../../shard/forward/client.ts'
import { hasOtherOwningRun, memberOfOwnerBit } from '../../swarm/peers/socket-owners.ts'
import { MAX_OFFER_RECIPIENTS, WebAnnouncer, writeWebChangeRecord } from '../../swarm/queries/web-announce.ts'
import {
  CHANGE,
  CHANGE_INFO_HASH_OFFSET,
  COMPLETED_EVENT_FLAG,
  KIND_PUT_PEER,
  KIND_REMOVE_MEMBER_WEB_PEERS,
  KIND_REMOVE_PEER,
  SEEDER_FLAG,
  STARTED_EVENT_FLAG,
} from '../../swarm/table/change.ts'
import { DeniedNetworks } from '../../swarm/table/networks.ts'
import { APPLIED, type ChangeCommitResult } from '../../threads/outcome.ts'
import { PendingChanges, type PendingCommit } from '../../threads/pending.ts'
import type { FrontEndRingBuffers } from '../../threads/producer.ts'
import { WORDS_PER_CHANGE_RECORD, WordRing } from '../../threads/ring.ts'
import type { WebCounts } from './connection/counters.ts'
import {
  type AnnouncedState,
  announcedStateOf,
  type Client,
  hasRecentSignalFrom,
  MAX_PEERS_PER_REPLICA,
  type PeerRegistry,
  recordWebRtcSignalFrom,
  takeMemberOfOffer,
  type WebPeer,
} from './connection/peer-registry.ts'
import { NO_OFFERS, offersOf, WaitingOfferSizeBudget } from './offers.ts'
import { type Announce, keyOf, type ShardProxy } from './shard-proxy.ts'

/** Number of peers that are selected in addition to one per WebRTC offer, because some may be unreachable. */
const SPARE_OFFER_RECIPIENTS = 4
/**
 * Fraction of the queue of uncommitted changes that may be used to remove the peers of closed sockets. The
 * rest is reserved for connected clients.
 */
const MAX_QUEUE_SHARE_FOR_REMOVALS = 0.5
/** Number of `refreshPeers` calls, one per second, that it takes to visit all local peers. */
const PEER_REFRESH_CYCLE_SECONDS = 16
/**
 * Time without an announce after which a peer expires although its socket is open, in milliseconds.
 * libtorrent 2.1 leaves only in this way. The interval is at most two minutes, and a background tab can delay
 * the timers for its announce and for its offers by one minute each.
 */
const WEB_PEER_LIFETIME_MS = 300_000

export type WebTrackerOptions = Omit<PipelineOptions, 'commitQueue' | 'peerRefreshRing'> & {
  readonly changeRingBuffers: FrontEndRingBuffers
  readonly counts: WebCounts
  readonly registry: PeerRegistry
  /**
   * This replica's member ID and incarnation (which run of the process this is). It owns these WebSockets.
   */
  readonly localMember: { readonly id: number; readonly incarnation: number }
  /** Sends a message for a peer on another member. Delivery is not guaranteed. */
  readonly sendToReplica: (to: number, body: Uint8Array) => void
  /** Maximum number of messages that wait for a leader. */
  readonly maxAwaitingLeader: number
  /** Takes the requests for other shards. If absent, this shard must own every torrent. */
  readonly shardProxy?: ShardProxy | undefined
}

type Scrape = Extract<WebRequest, { kind: 'scrape' }>
/**
 * A disconnected peer to remove from the swarm table. Sometimes only its key (info_hash, peer_id) is known.
 */
type DepartedPeer = Pick<WebPeer, 'infoHashAndPeerId'> &
  Partial<Pick<WebPeer, 'lastAnnouncingClient' | 'announcedState'>>
type WaitingRequest = { readonly client: Client; readonly request: WebRequest; readonly arrivedAtMs: number }
/** A swarm change that waits to be committed. `client` and `request` are null if no response is needed. */
type PendingPeerChange = PendingCommit & {
  readonly client: Client | null
  /** The client's request without its offers. */
  readonly request: Announce | null
  /** The key of the peer if the change is a leave, which must be repeated if it fails. */
  readonly leavingPeer: string | null
  offers: readonly Offer[]
}

function recipientCountFor(offers: readonly Offer[]): number {
  return offers.length === 0 ? 0 : Math.min(offers.length + SPARE_OFFER_RECIPIENTS, MAX_OFFER_RECIPIENTS)
}

export class WebTracker {
  readonly pipeline: AnnouncePipeline
  readonly pendingChanges: PendingChanges<PendingPeerChange>
  private readonly options: WebTrackerOptions
  private readonly announcer: WebAnnouncer
  private readonly peerRefreshRing: WordRing
  /** Scratch space for the change record of the peer that is being handled. */
  private readonly changeRecord = new Int32Array(WORDS_PER_CHANGE_RECORD)
  private readonly changeRecordBytes = Buffer.from(this.changeRecord.buffer)
  private readonly request = new AnnounceRequest(this.changeRecord, new Uint16Array(0), MAX_OFFER_RECIPIENTS)
  private readonly infoHashAndPeerIdBytes = Buffer.alloc(40)
  private readonly requestsAwaitingLeader: WaitingRequest[] = []
  /** Peers whose sockets have closed and that may still be in the table. */
  private departedPeers: DepartedPeer[] = []
  private readonly commitsToRetry: number[] = []
  private reachableMembers: ReadonlySet<number> = new Set()
  private lastRefreshQueuedMs = Number.NEGATIVE_INFINITY
  private readonly waitingOfferSizeBudget = new WaitingOfferSizeBudget()
  private nowMs = 0
  private checkedRoutesVersion = 0
  private lastLeaseMs = 0

  constructor(options: WebTrackerOptions) {
    this.options = options
    this.announcer = new WebAnnouncer(options.store, options.seed, options.localMember)
    this.pendingChanges = new PendingChanges<PendingPeerChange>(options.changeRingBuffers)
    this.peerRefreshRing = new WordRing(options.changeRingBuffers.peerRefreshRingBuffer)
    const { announcer, pendingChanges: commitQueue, peerRefreshRing } = this
    const deniedNetworks = new DeniedNetworks(options.store)
    this.pipeline = new AnnouncePipeline({
      ...options,
      announcer,
      commitQueue,
      peerRefreshRing,
      deniedNetworks,
    })
    this.request.addressAt = 0
  }

  get waitingRequestCount(): number {
    return this.requestsAwaitingLeader.length
  }

  handleMessage(client: Client, text: string, nowMs: number, arrivedAtMs = nowMs): void {
    const { counts } = this.options
    counts.messages++
    const request = readWebRequest(text)
    if (request.kind === 'error') {
      this.count(request.action === 'scrape' ? SCRAPE_REQUEST : ANNOUNCE_REQUEST, outcomes.INVALID)
      client.send(failureReply(request.reason, request.action, request.infoHash))
      return
    }
    if (request.kind === 'answer') counts.answers++
    counts.offers += offersOf(request).length
    this.handleRequest(client, request, nowMs, arrivedAtMs)
  }

  /** Handles a parsed message, which may come from a client of another shard's replica. */
  handleRequest(client: Client, request: WebRequest, nowMs: number, arrivedAtMs: number): void {
    const { counts, maxAwaitingLeader, shardProxy } = this.options
    this.beginBatch(nowMs)
    this.setClient(client, arrivedAtMs)
    const result =
      request.kind === 'announce' ? this.announce(client, request) : this.scrapeOrAnswer(client, request)
    if (result === null) return
    // The owning shard must get even a leave that has failed, or it would keep refreshing the peer.
    if (request.kind === 'announce' && shardProxy?.isLeaveOfRemotePeer(client, request) === true)
      shardProxy.proxy(client, request, arrivedAtMs)
    else if (outcomes.isOutcome(result)) this.reject(client, request, result)
    // Unlike other requests, a browser's cannot be passed to another replica of this shard.
    else if (request.kind !== 'scrape' && shardProxy?.serves(request.infoHash) === false)
      shardProxy.proxy(client, request, arrivedAtMs)
    else if (
      this.requestsAwaitingLeader.length >= maxAwaitingLeader ||
      !this.waitingOfferSizeBudget.tryReserve(offersOf(request))
    )
      this.reject(client, request, outcomes.NO_LEADER)
    else {
      counts.waited++
      this.requestsAwaitingLeader.push({ client, request, arrivedAtMs })
    }
  }

  private beginBatch(nowMs: number): void {
    this.nowMs = nowMs
    this.pipeline.beginBatch(nowMs)
    this.handOverMovedPeers()
  }

  private setClient({ from, credential }: Client, arrivedAtMs: number): void {
    const { request } = this
    request.address = from.words
    request.isIpv6 = from.v6
    request.credential = credential
    request.arrivedMs = arrivedAtMs
  }

  /** Returns null if the announce is done or waits for its commit, and otherwise a failure or a step. */
  private announce(client: Client, announce: Announce): PipelineResult | null {
    const { pipeline, request, options } = this
    const { registry, shardProxy } = options
    const { event, offers } = announce
    const key = keyOf(announce)
    const isLeave = event === 'stopped'
    const flags = event === 'completed' ? COMPLETED_EVENT_FLAG : event === 'started' ? STARTED_EVENT_FLAG : 0
    const peer = registry.get(key)
    if (peer !== undefined) peer.announcedAtMs = this.nowMs
    // Seeders send no offers to a seeder, so only the connection that gets the offers decides this.
    const isLaterConnection = peer !== undefined && peer.connections[0] !== client
    const state = isLaterConnection ? { ...announce, seeder: peer.announcedState.seeder } : announce
    this.writeChangeRecord(isLeave ? KIND_REMOVE_PEER : KIND_PUT_PEER, flags, key, state)
    request.words = this.changeRecord
    request.at = 0
    request.numwant = recipientCountFor(offers)
    if (shardProxy?.serves(key) === true) shardProxy.forgetPeer(client, key)

    let result = pipeline.announce(request)
    if (result !== outcomes.SERVED && result !== outcomes.AWAIT_COMMIT) return result
    if (!isLeave && !registry.register(key, client, state, this.nowMs)) {
      if (registry.size >= MAX_PEERS_PER_REPLICA) this.options.counts.refusedFull++
      return outcomes.PEER_LIMIT
    }
    // A stopped peer stays in the swarm if it has another WebSocket connection.
    if (isLeave && peer !== undefined && !registry.unregister(peer, client))
      result = pipeline.serveWithoutChange(request, outcomes.SERVED)
    if (result === outcomes.AWAIT_COMMIT) this.queueChangeForCommit(client, announce, isLeave ? key : null)
    else if (result === outcomes.SERVED) this.respondAndForwardOffers(client, announce, offers, result)
    else return result
    return null
  }

  /** Returns like `announce`. */
  private scrapeOrAnswer(client: Client, request: Exclude<WebRequest, Announce>): PipelineResult | null {
    const { pipeline, announcer } = this
    const { shardProxy } = this.options
    const infoHashes = request.kind === 'scrape' ? request.infoHashes : [request.infoHash]
    const words = new Int32Array(infoHashes.length * 5)
    Buffer.from(words.buffer).write(infoHashes.join(''), 'latin1')
    const result = pipeline.admit(this.request, words, 0, infoHashes.length)
    if (result !== outcomes.ADMITTED) return result
    if (request.kind === 'answer') {
      const { infoHash, peerId, to, offer } = request
      if (!pipeline.hasLease || !pipeline.routes.servesInfoHash(words, 0)) return outcomes.FORWARD
      this.deliverAnswer(infoHash + to, peerId, encodeForwardedSignal('answer', infoHash, peerId, offer))
    } else if (shardProxy !== undefined && pipeline.routes.isSharded)
      void shardProxy
        .scrape(client, words, pipeline.credentialNumber)
        .then((swarms) => this.respondToScrape(client, request, swarms))
    else {
      const swarms = infoHashes.map((_, i) => {
        announcer.scrape(words, i * 5)
        return { seeders: announcer.seeders, leechers: announcer.leechers, completed: announcer.completed }
      })
      this.respondToScrape(client, request, swarms)
    }
    return null
  }

  /** The torrents of unavailable shards have null counts, and are left out. */
  private respondToScrape(client: Client, scrape: Scrape, swarms: readonly (SwarmCounts | null)[]): void {
    const files = new Map<string, SwarmCounts>()
    for (const [i, swarm] of swarms.entries()) if (swarm !== null) files.set(scrape.infoHashes[i]!, swarm)
    if (files.size === 0 && swarms.length > 0)
      return void this.reject(client, scrape, outcomes.SHARD_UNAVAILABLE)
    this.options.counts.responses++
    this.count(SCRAPE_REQUEST, outcomes.SERVED)
    client.send(scrapeReply(files, this.pipeline.webIntervalSeconds))
  }

  /**
   * Sends a failure response. After a `stopped` or a permanent failure, the peer is handled as if its socket
   * had closed. It would otherwise be refreshed until it expires. `isQueuedLeave` is true
   * for a `stopped` that has already unregistered its peer, which may have joined again since.
   */
  reject(client: Client, request: WebRequest, outcome: Outcome, isQueuedLeave = false): void {
    const { registry } = this.options
    const reason = this.pipeline.failureMessage(this.request, outcome)
    if (request.kind === 'scrape') {
      this.count(SCRAPE_REQUEST, outcome)
      client.send(failureReply(reason, 'scrape', ''))
    } else if (request.kind === 'answer') client.send(failureReply(reason, 'announce', request.infoHash))
    else {
      const peer = isQueuedLeave ? undefined : registry.get(keyOf(request))
      const isLeave = request.event === 'stopped'
      const departs = isLeave || !outcomes.isTemporaryFailure(outcome)
      if (departs && peer !== undefined && registry.unregister(peer, client)) {
        // A browser does not repeat its leave, so the removal carries its final transfer totals.
        if (isLeave) peer.announcedState = announcedStateOf(request)
        this.departedPeers.push(peer)
      }
      this.respondToAnnounce(client, request, outcome, failureReply(reason, 'announce', request.infoHash))
    }
  }

  private respondToAnnounce(client: Client, announce: Announce, outcome: Outcome, text: string): void {
    this.count(ANNOUNCE_REQUEST, outcome)
    client.send(text)
    if (announce.event !== 'stopped') this.options.shardProxy?.onPeerOutcome(client, keyOf(announce), outcome)
  }

  private count(kind: number, outcome: Outcome): void {
    this.pipeline.requestCounts.add(kind, WEBSOCKET, outcome)
  }

  /** Writes a peer's change record, with its seeder flag and transfer totals if `state` is given. */
  private writeChangeRecord(
    kind: typeof KIND_PUT_PEER | typeof KIND_REMOVE_PEER,
    flags: number,
    key: string,
    state?: AnnouncedState,
  ): void {
    const { infoHashAndPeerIdBytes: ids, changeRecord, changeRecordBytes } = this
    ids.write(key, 0, 'latin1')
    writeWebChangeRecord(
      changeRecord,
      kind,
      flags | (state?.seeder ? SEEDER_FLAG : 0),
      ids.subarray(20),
      ids.subarray(0, 20),
    )
    if (state === undefined || !this.pipeline.checksCredentials) return
    changeRecordBytes.writeBigUInt64BE(BigInt(state.downloadedBytes), CHANGE.offsets.downloaded * 4)
    changeRecordBytes.writeBigUInt64BE(BigInt(state.uploadedBytes), CHANGE.offsets.uploaded * 4)
  }

  /**
   * Checks a peer's client as if it had just announced, for a change that this replica makes on its behalf.
   * Adds the client's passkey to the change record. Returns false if the client is no longer admitted.
   */
  private admitOnBehalfOf(client: Client): boolean {
    const { pipeline, changeRecord } = this
    this.setClient(client, this.nowMs)
    if (pipeline.admit(this.request, changeRecord, CHANGE_INFO_HASH_OFFSET, 1) !== outcomes.ADMITTED)
      return false
    pipeline.completeRecord(changeRecord, 0)
    return !pipeline.isClientDenied(changeRecord, 0) && !pipeline.isDownloadDenied(changeRecord, 0)
  }

  /** Queues the current change record. Returns false if the disk or the queue is full. */
  private queueChangeForCommit(
    client: Client | null,
    request: Announce | null,
    leavingPeer: string | null,
  ): boolean {
    const { servingState, counts } = this.options
    const offers = request === null || leavingPeer !== null ? NO_OFFERS : request.offers
    const change: PendingPeerChange = {
      client,
      request: request && { ...request, offers: NO_OFFERS },
      leavingPeer,
      offers,
      submittedAtMs: this.nowMs,
      timedOut: false,
    }
    if (client === null && servingState.diskFull) return false
    if (!this.pendingChanges.tryAddChange(this.changeRecord, change)) return false
    // Drop the WebRTC offers if too many are already waiting. The client's next announce brings new ones.
    if (!this.waitingOfferSizeBudget.tryReserve(offers)) {
      counts.undelivered += offers.length
      change.offers = NO_OFFERS
    }
    return true
  }

  /**
   * Sends the announce response, and forwards the client's WebRTC offers to the peers that `announcer` has
   * just selected.
   */
  private respondAndForwardOffers(
    client: Client,
    announce: Announce,
    offers: readonly Offer[],
    outcome: Outcome,
  ): void {
    const { infoHash, peerId } = announce
    this.options.counts.responses++
    this.respondToAnnounce(
      client,
      announce,
      outcome,
      announceReply(infoHash, this.announcer, this.pipeline.intervalSeconds),
    )
    const { announcer, nowMs } = this
    const { selectedPeerCount, ownerReplicaMasks, firstOwnerBits } = announcer
    const peer = this.options.registry.get(keyOf(announce))
    const ids = Buffer.from(announcer.selectedPeerIds.subarray(0, selectedPeerCount * 20)).toString('latin1')
    let next = 0
    for (let i = 0; i < selectedPeerCount && next < offers.length; i++) {
      const to = ids.slice(i * 20, i * 20 + 20)
      if (peer !== undefined && hasRecentSignalFrom(peer, to, nowMs)) continue
      const text = encodeForwardedSignal('offer', infoHash, peerId, offers[next]!)
      if (this.deliverOffer(infoHash + to, peerId, ownerReplicaMasks[i]!, firstOwnerBits[i]!, text)) next++
    }
  }

  /** Delivers an offer to a peer through its `first` replica, or through another if that is unreachable. */
  private deliverOffer(key: string, from: string, owners: number, first: number, text: string): boolean {
    const { localReplicaOwnerBit } = this.announcer
    if ((first & ~localReplicaOwnerBit) !== 0 && this.deliverViaReplica(first, key, from, text)) return true
    if ((owners & localReplicaOwnerBit) !== 0 && this.deliverLocally(key, from, text)) return true
    for (let remaining = owners & ~localReplicaOwnerBit; remaining !== 0; remaining &= remaining - 1)
      if (this.deliverViaReplica(remaining & -remaining, key, from, text)) return true
    this.options.counts.undelivered++
    return false
  }

  /**
   * Delivers an answer to all connections of a peer, because only the peer knows which one sent the offer.
   * This replica may not have applied the peer's join yet, so the answer also returns the way the offer came.
   */
  private deliverAnswer(key: string, from: string, text: string): void {
    this.writeChangeRecord(KIND_PUT_PEER, 0, key)
    const { localReplicaOwnerBit } = this.announcer
    const owners = this.announcer.ownerReplicaMaskOf(this.changeRecord)
    const { registry, store } = this.options
    const members = new Set([takeMemberOfOffer(registry.get(key.slice(0, 20) + from), key.slice(20))])
    for (let remaining = owners & ~localReplicaOwnerBit; remaining !== 0; remaining &= remaining - 1)
      members.add(memberOfOwnerBit(store, remaining & -remaining))
    let delivered = this.deliverLocally(key, from, text)
    for (const member of members) delivered = this.deliverViaMember(member, key, from, text) || delivered
    if (!delivered) this.options.counts.undelivered++
  }

  private deliverLocally(key: string, from: string, text: string, viaMember = 0): boolean {
    const peer = this.options.registry.get(key)
    if (peer === undefined) return false
    let delivered = false
    for (const client of isForwardedOffer(text) ? [peer.connections[0]!] : peer.connections)
      delivered = client.send(text) || delivered
    if (!delivered) return false
    recordWebRtcSignalFrom(peer, from, this.nowMs, viaMember)
    this.options.counts.deliveredLocally++
    return true
  }

  private deliverViaReplica(owner: number, key: string, from: string, text: string): boolean {
    return this.deliverViaMember(memberOfOwnerBit(this.options.store, owner), key, from, text)
  }

  private deliverViaMember(member: number, key: string, from: string, text: string): boolean {
    if (!this.reachableMembers.has(member)) return false
    const body = new Uint8Array(RELAY_HEADER_BYTES + Buffer.byteLength(text))
    const bytes = Buffer.from(body.buffer)
    bytes.write(key + from, 0, 'latin1')
    bytes.write(text, RELAY_HEADER_BYTES)
    this.options.counts.relayed++
    this.options.sendToReplica(member, body)
    return true
  }

  /** Delivers a message that `member` relayed for a local peer. */
  handleRelayedSignal(body: Uint8Array, member = 0): void {
    if (body.length <= RELAY_HEADER_BYTES) return
    const bytes = Buffer.from(body.buffer, body.byteOffset, body.length)
    const infoHashAndPeerId = bytes.toString('latin1', 0, 40)
    this.options.counts.relaysReceived++
    const from = bytes.toString('latin1', 40, RELAY_HEADER_BYTES)
    if (this.deliverLocally(infoHashAndPeerId, from, bytes.toString('utf8', RELAY_HEADER_BYTES), member))
      return
    this.options.counts.undelivered++
    // If the recipient is not connected here, the swarm table wrongly lists it at this replica, so queue its
    // removal.
    if (this.options.registry.get(infoHashAndPeerId) === undefined)
      this.departedPeers.push({ infoHashAndPeerId })
  }

  setReachableMembers(members: readonly number[]): void {
    this.reachableMembers = new Set(members)
  }

  /** Gives up the peers whose torrents this shard no longer serves. They are announced at the new owner. */
  private handOverMovedPeers(): void {
    const { shardProxy, registry } = this.options
    if (shardProxy === undefined || shardProxy.routesVersion === this.checkedRoutesVersion) return
    this.checkedRoutesVersion = shardProxy.routesVersion
    for (const peer of registry.peers()) {
      if (shardProxy.serves(peer.infoHashAndPeerId)) continue
      registry.removePeer(peer)
      shardProxy.handOverPeer(peer)
    }
  }

  onClientClosed(client: Client): void {
    this.options.shardProxy?.onClientClosed(client)
    for (const peer of [...client.announcedPeers])
      if (this.options.registry.unregister(peer, client)) this.departedPeers.push(peer)
  }

  /**
   * Proposes removing the peers of closed sockets from their swarms, within the limit on pending removals.
   */
  private proposePeerRemovals(): void {
    const { pendingChanges } = this
    const capacity =
      Math.floor(pendingChanges.capacity * MAX_QUEUE_SHARE_FOR_REMOVALS) - pendingChanges.usedSlotCount
    if (this.departedPeers.length === 0 || capacity <= 0 || !this.pipeline.hasLease) return
    const left: DepartedPeer[] = []
    for (const [i, departed] of this.departedPeers.entries()) {
      const { infoHashAndPeerId, lastAnnouncingClient, announcedState } = departed
      if (this.options.shardProxy?.serves(infoHashAndPeerId) === false) continue
      if (i >= capacity) left.push(departed)
      else if (this.options.registry.get(infoHashAndPeerId) === undefined) {
        this.writeChangeRecord(KIND_REMOVE_PEER, 0, infoHashAndPeerId, announcedState)
        if (lastAnnouncingClient !== undefined) this.admitOnBehalfOf(lastAnnouncingClient)
        if (!this.queueChangeForCommit(null, null, infoHashAndPeerId)) left.push(departed)
      }
    }
    this.departedPeers = left
  }

  /**
   * Responds to every announce that has been committed or has failed. Returns true if some must be retried in
   * the next iteration.
   */
  respondAfterCommits(nowMs: number): boolean {
    this.beginBatch(nowMs)
    for (const sequence of this.commitsToRetry.splice(0)) this.onCommitResult(sequence, APPLIED)
    this.pendingChanges.handleCommitResults(this.onCommitResult)
    return this.commitsToRetry.length > 0
  }

  private readonly onCommitResult = (sequence: number, commitResult: ChangeCommitResult): void => {
    const { pendingChanges, request } = this
    const change = pendingChanges.pendingChangeAt(sequence)
    if (change === null) return
    const { client, request: announce, leavingPeer, offers, submittedAtMs } = change
    if (commitResult !== APPLIED && leavingPeer !== null)
      this.departedPeers.push({ infoHashAndPeerId: leavingPeer })
    if (client !== null && announce !== null && !change.timedOut) {
      request.words = pendingChanges.changeRing.words
      request.at = pendingChanges.changeRing.at(sequence)
      request.numwant = client.isClosed ? 0 : recipientCountFor(offers)
      request.arrivedMs = submittedAtMs
      const result = this.pipeline.afterCommit(request, commitResult)
      // The replica thread may be preempted in the middle of a write. The request timeout ends the retries.
      if (result === outcomes.RETRY_READ) return void this.commitsToRetry.push(sequence)
      if (result === outcomes.COMMITTED) this.respondAndForwardOffers(client, announce, offers, result)
      else if (result !== outcomes.FORWARD) this.reject(client, announce, result, leavingPeer !== null)
      else if (!client.isClosed)
        this.options.shardProxy?.proxy(client, { ...announce, offers }, submittedAtMs)
    }
    this.waitingOfferSizeBudget.release(offers)
    pendingChanges.releaseSlot(sequence)
  }

  /**
   * Processes waiting messages once this replica has a read lease again, and times out those that waited too
   * long. Call several times per second.
   */
  runPeriodicChecks(nowMs: number): void {
    const { requestTimeoutMs, shardProxy } = this.options
    this.beginBatch(nowMs)
    shardProxy?.runPeriodicChecks(nowMs)
    if (this.pipeline.hasLease) this.lastLeaseMs = nowMs
    else if (nowMs - this.lastLeaseMs > requestTimeoutMs)
      shardProxy?.closeRemoteClients('its replica has no leader')
    this.resumeWaitingRequests()
    this.pendingChanges.abandonTimedOutChanges(nowMs, requestTimeoutMs, (change) => {
      this.waitingOfferSizeBudget.release(change.offers)
      change.offers = NO_OFFERS
      if (change.client !== null)
        this.reject(change.client, change.request!, outcomes.COMMIT_UNKNOWN, change.leavingPeer !== null)
    })
    this.proposePeerRemovals()
    // Until this process commits a batch, offers for the sockets of the previous one come here and are lost.
    const { store, registry, localMember } = this.options
    const isIdle = this.pipeline.hasLease && registry.size + this.pendingChanges.usedSlotCount === 0
    if (isIdle && hasOtherOwningRun(store, localMember.id, localMember.incarnation))
      this.removeAllLocalPeers()
  }

  private resumeWaitingRequests(): void {
    const { pipeline, requestsAwaitingLeader: waiting } = this
    for (const { client, request, arrivedAtMs } of pipeline.takeResumable(waiting)) {
      this.waitingOfferSizeBudget.release(offersOf(request))
      if (client.isClosed || pipeline.isExpired(arrivedAtMs)) this.reject(client, request, outcomes.NO_LEADER)
      else this.handleRequest(client, request, this.nowMs, arrivedAtMs)
    }
  }

  /**
   * Keeps connected peers in the table for as long as they announce. Call once per second. It expires or
   * refreshes the peers that are due, and stores missing peers again. It also refreshes at least one peer
   * every 8 seconds, which tells the cluster that this replica still holds its sockets (socket-owners.ts).
   */
  refreshPeers(nowMs: number): void {
    const { servingState, registry, store } = this.options
    if (registry.size === 0) return
    this.beginBatch(nowMs)
    if (this.pipeline.isStopping || !this.pipeline.hasLease) return
    const refreshAfterMs = store.settings.intervalMaxSeconds * 500
    for (const peer of registry.nextPeersRoundRobin(Math.ceil(registry.size / PEER_REFRESH_CYCLE_SECONDS))) {
      if (nowMs - peer.announcedAtMs > WEB_PEER_LIFETIME_MS) {
        this.expirePeer(peer)
        continue
      }
      this.writeChangeRecord(KIND_PUT_PEER, 0, peer.infoHashAndPeerId, peer.announcedState)
      if (!this.admitOnBehalfOf(peer.lastAnnouncingClient)) {
        if (registry.unregister(peer, peer.lastAnnouncingClient)) this.departedPeers.push(peer)
        continue
      }
      const heartbeatDue = nowMs - this.lastRefreshQueuedMs >= PEER_REFRESH_CYCLE_SECONDS * 500
      const refreshWord = this.announcer.encodeRefreshIfDue(
        this.changeRecord,
        heartbeatDue ? 0 : refreshAfterMs,
      )
      if (refreshWord === null) this.storeMissingPeerAgain(peer)
      else if (refreshWord !== 0 && this.pipeline.queuePeerRefresh(refreshWord))
        this.lastRefreshQueuedMs = nowMs
    }
    this.peerRefreshRing.publishToConsumer()
    servingState.wakeReplicaThread()
  }

  private expirePeer(peer: WebPeer): void {
    const { registry, counts, shardProxy } = this.options
    counts.expired++
    registry.removePeer(peer)
    this.departedPeers.push(peer)
    for (const client of peer.connections) {
      // A browser that is still there, but has no announce timer, returns after this.
      client.send(intervalReply(peer.infoHashAndPeerId.slice(0, 20)))
      // After a permanent failure, the replica that holds the socket does not announce the peer again.
      shardProxy?.onPeerOutcome(client, peer.infoHashAndPeerId, outcomes.INVALID)
    }
  }

  private storeMissingPeerAgain(peer: WebPeer): void {
    if (this.announcer.isTorrentDenied(this.changeRecord, 0)) this.options.registry.removePeer(peer)
    else if (this.queueChangeForCommit(null, null, null)) this.options.counts.restored++
  }

  /** Rejects new messages from now on, and removes all local peers with a single change. */
  stop(nowMs: number): void {
    this.pipeline.isStopping = true
    this.beginBatch(nowMs)
    this.resumeWaitingRequests()
    const hasPeers = this.options.registry.size > 0
    this.options.shardProxy?.closeRemoteClients('its replica is stopping')
    this.departedPeers = []
    if (hasPeers) this.removeAllLocalPeers()
  }

  private removeAllLocalPeers(): void {
    this.changeRecord.fill(0)
    this.changeRecord[CHANGE.offsets.word0] = KIND_REMOVE_MEMBER_WEB_PEERS
    this.queueChangeForCommit(null, null, null)
  }
}

/**
 * Size of a relay header: the recipient's key (40 bytes) and the sender's peer_id (20). The message text
 * follows.
 */
const RELAY_HEADER_BYTES = 60
