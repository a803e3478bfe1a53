// The WebTorrent tracker protocol: announces, offers, answers and scrapes, from message to response. A change
// to the swarm table gets its response once it is committed or has failed. Offers go to other peers of the
// swarm, either on this replica or through a relay to another. This module has no sockets or timers; the
// front end calls `respondAfterCommits`, `runPeriodicChecks` and `refreshPeers`.

import {
  announceReply,
  encodeForwardedSignal,
  failureReply,
  type Offer,
  readWebRequest,
  scrapeReply,
  type WebRequest,
} from '@skep/wire/tracker/web-tracker.ts'
import {
  type ChangeAdmission,
  COMMIT_CHANGE,
  createChangeAdmission,
} from '../../announce/ratelimit/admission.ts'
import { memberOfOwnerBit } from '../../swarm/peers/socket-owners.ts'
import {
  ANNOUNCE_DENIED,
  ANNOUNCE_NEEDS_COMMIT,
  ANNOUNCE_READ_CONFLICT,
} from '../../swarm/queries/announce.ts'
import { WebAnnouncer, writeWebChangeRecord } from '../../swarm/queries/web-announce.ts'
import {
  COMPLETED_EVENT_FLAG,
  KIND_PUT_PEER,
  KIND_REMOVE_MEMBER_WEB_PEERS,
  KIND_REMOVE_PEER,
  SEEDER_FLAG,
  STARTED_EVENT_FLAG,
} from '../../swarm/table/change.ts'
import type { Store } from '../../swarm/table/store.ts'
import { APPLIED, MOVED, REFUSED } from '../../threads/outcome.ts'
import { PendingChanges, type PendingCommit } from '../../threads/pending.ts'
import type { FrontEndRingBuffers } from '../../threads/producer.ts'
import { WORDS_PER_CHANGE_RECORD, WordRing } from '../../threads/ring.ts'
import { type SharedReplicaState, STOPPING } from '../../threads/state.ts'
import type { WebCounts } from './connection/counters.ts'
import {
  type AnnouncedState,
  type Client,
  hasRecentSignalFrom,
  type PeerRegistry,
  recordWebRtcSignalFrom,
  type WebPeer,
} from './connection/peer-registry.ts'
import { CANNOT_STORE, COMMIT_TIMED_OUT, RATE_LIMITED_MESSAGE, REQUEST_EXPIRED } from './failure-messages.ts'
import { NO_OFFERS, offersOf, WaitingOfferSizeBudget } from './offers.ts'
import { WebPasskeys } from './passkeys.ts'
import type { ShardProxy } from './shard-proxy.ts'

/**
 * Maximum announce interval in seconds. It is short because a browser meets other peers only through
 * announces.
 */
const MAX_ANNOUNCE_INTERVAL_SECONDS = 120
/** Number of peers that are selected in addition to one per WebRTC offer, because some may be unreachable. */
const SPARE_OFFER_RECIPIENTS = 4
/**
 * Fraction of the queue of uncommitted changes that may be used to remove the peers of closed sockets. The
 * rest is reserved for connected clients.
 */
const MAX_QUEUE_SHARE_FOR_REMOVALS = 0.5
/** Number of `refreshPeers` calls, one per second, that it takes to visit all local peers. */
const PEER_REFRESH_CYCLE_SECONDS = 16

export type WebTrackerOptions = {
  readonly store: Store
  readonly servingState: SharedReplicaState
  readonly changeRingBuffers: FrontEndRingBuffers
  readonly counts: WebCounts
  readonly registry: PeerRegistry
  /**
   * This replica's member ID and incarnation (which run of the process this is). It owns these WebSockets.
   */
  readonly localMember: { readonly id: number; readonly incarnation: number }
  /** Sends a message for a peer on another member. Delivery is not guaranteed. */
  readonly sendToReplica: (to: number, body: Uint8Array) => void
  /** Maximum time that a message waits for a leader or for its commit, in milliseconds. */
  readonly requestTimeoutMs: number
  /** Maximum number of messages that wait for a leader. */
  readonly maxAwaitingLeader: number
  readonly seed: number
  /**
   * Changes per second above which the busiest senders are rate-limited. 0 or absent disables rate limiting.
   */
  readonly floodThreshold?: number
  /** Takes the requests for other shards. If absent, this shard must own every torrent. */
  readonly shardProxy?: ShardProxy | undefined
}

type Announce = Extract<WebRequest, { kind: 'announce' }>
/**
 * A disconnected peer to remove from the swarm table. Sometimes only its key (info_hash, peer_id) is known.
 */
type DepartedPeer = Pick<WebPeer, 'infoHashAndPeerId'> &
  Partial<Pick<WebPeer, 'lastAnnouncingClient' | 'announcedState'>>
type WaitingRequest = { readonly client: Client; readonly request: WebRequest; readonly sinceMs: number }
/** A swarm change that waits to be committed. `client` is null if no response is needed. */
type PendingPeerChange = PendingCommit & {
  readonly client: Client | null
  readonly infoHashAndPeerId: string
  readonly isLeave: boolean
  /** The client's request without its offers. It is null if there is no client. */
  readonly request: Announce | null
  offers: readonly Offer[]
}

export class WebTracker {
  readonly pendingChanges: PendingChanges<PendingPeerChange>
  private readonly options: WebTrackerOptions
  private readonly announcer: WebAnnouncer
  private readonly passkeys: WebPasskeys
  private readonly peerRefreshRing: WordRing
  private readonly admission: ChangeAdmission | null
  /** Scratch space for the change record of the peer that is being handled. */
  private readonly changeRecord = new Int32Array(WORDS_PER_CHANGE_RECORD)
  private readonly infoHashAndPeerIdBytes = Buffer.alloc(40)
  private requestsAwaitingLeader: WaitingRequest[] = []
  /** Peers whose sockets have closed and that may still be in the table. */
  private departedPeers: DepartedPeer[] = []
  private commitsToRetry: number[] = []
  private reachableMembers: ReadonlySet<number> = new Set()
  private lastRefreshQueuedMs = Number.NEGATIVE_INFINITY
  private readonly waitingOfferSizeBudget = new WaitingOfferSizeBudget()
  private nowMs = 0
  private stopping = false
  private checkedRoutesVersion = 0
  private lastLeaseMs = 0

  constructor(options: WebTrackerOptions) {
    this.options = options
    this.announcer = new WebAnnouncer(options.store, options.seed, options.localMember)
    this.passkeys = new WebPasskeys(options.store)
    this.pendingChanges = new PendingChanges<PendingPeerChange>(options.changeRingBuffers)
    this.peerRefreshRing = new WordRing(options.changeRingBuffers.peerRefreshRingBuffer)
    this.admission = createChangeAdmission({
      store: options.store,
      floodThreshold: options.floodThreshold ?? 0,
      maxPendingChanges: this.pendingChanges.changeRing.slotCount,
      seed: options.seed,
    })
  }

  get waitingRequestCount(): number {
    return this.requestsAwaitingLeader.length
  }

  /** Handles a message. It is rejected if `arrivedAtMs` is more than `requestTimeoutMs` ago. */
  handleMessage(client: Client, text: string, nowMs: number, arrivedAtMs = nowMs): void {
    const { counts } = this.options
    this.nowMs = nowMs
    counts.messages++
    const request = readWebRequest(text)
    if (request.kind === 'error') {
      counts.refusedMessages++
      client.send(failureReply(request.reason, request.action, request.infoHash))
      return
    }
    if (request.kind === 'announce') counts.announces++
    else if (request.kind === 'scrape') counts.scrapes++
    else counts.answers++
    this.handleRequest(client, request, nowMs, arrivedAtMs)
  }

  /** Handles a parsed message, which may come from a client of another shard's replica. */
  handleRequest(client: Client, request: WebRequest, nowMs: number, arrivedAtMs: number): void {
    const { servingState, counts, maxAwaitingLeader, shardProxy } = this.options
    this.nowMs = nowMs
    this.handOverMovedPeers()
    if (this.stopping || servingState.state === STOPPING)
      this.sendFailure(client, request, 'tracker is stopping')
    else if (nowMs - arrivedAtMs > this.options.requestTimeoutMs) {
      counts.expired++
      this.rejectUnservedRequest(client, request, REQUEST_EXPIRED)
    } else if (request.kind !== 'scrape' && shardProxy?.tryProxy(client, request, arrivedAtMs) === true)
      return
    else if (
      servingState.canServeReads(nowMs) ||
      (request.kind === 'scrape' && shardProxy?.isSharded === true)
    )
      this.serveRequest(client, request, nowMs)
    else if (
      this.requestsAwaitingLeader.length >= maxAwaitingLeader ||
      !this.waitingOfferSizeBudget.tryReserve(offersOf(request))
    ) {
      counts.waitingFull++
      this.rejectUnservedRequest(client, request, 'tracker has no leader now')
    } else {
      counts.waited++
      this.requestsAwaitingLeader.push({ client, request, sinceMs: arrivedAtMs })
    }
  }

  /**
   * Sends a failure response. After a `stopped`, the peer is handled as if its socket had closed. It would
   * otherwise be refreshed for as long as the socket stays open.
   */
  private rejectUnservedRequest(client: Client, request: WebRequest, reason: string): void {
    const { registry } = this.options
    if (request.kind === 'announce' && request.event === 'stopped') {
      const peer = registry.get(request.infoHash + request.peerId)
      if (peer !== undefined && registry.unregister(peer, client)) this.departedPeers.push(peer)
    }
    this.sendFailure(client, request, reason)
  }

  private serveRequest(client: Client, request: WebRequest, nowMs: number): void {
    const infoHashes = request.kind === 'scrape' ? request.infoHashes : [request.infoHash]
    const rejection = this.passkeys.rejectionReason(client.credential, infoHashes)
    if (rejection !== '') {
      this.unregisterUnauthorizedPeer(
        client,
        request.kind === 'announce' ? request.infoHash + request.peerId : '',
      )
      this.sendFailure(client, request, rejection)
    } else if (request.kind === 'announce') this.announce(client, request, nowMs)
    else if (request.kind === 'scrape') this.scrape(client, request.infoHashes)
    else {
      const { infoHash, peerId, to, offer } = request
      this.deliverAnswer(infoHash + to, peerId, encodeForwardedSignal('answer', infoHash, peerId, offer))
    }
  }

  /**
   * Counts an authentication failure and unregisters the client's peer, whose passkey may have been revoked.
   */
  private unregisterUnauthorizedPeer(client: Client, key: string): void {
    const { counts, registry } = this.options
    counts.refusedPasskey++
    const peer = registry.get(key)
    if (peer !== undefined && registry.unregister(peer, client)) this.departedPeers.push(peer)
  }

  private scrape(client: Client, infoHashes: readonly string[]): void {
    const { announcer, changeRecord, infoHashAndPeerIdBytes } = this
    const { shardProxy } = this.options
    if (shardProxy?.isSharded === true)
      return void shardProxy.scrape(
        client,
        infoHashes,
        this.passkeys.admittedCredentialNumber,
        this.intervalSeconds,
      )
    const files = new Map<string, { seeders: number; leechers: number; completed: number }>()
    for (const infoHash of infoHashes) {
      infoHashAndPeerIdBytes.write(infoHash, 0, 'latin1')
      new Uint8Array(changeRecord.buffer).set(infoHashAndPeerIdBytes.subarray(0, 20))
      announcer.scrape(changeRecord, 0)
      const { seeders, leechers, completed } = announcer
      files.set(infoHash, { seeders, leechers, completed })
    }
    this.options.counts.responses++
    client.send(scrapeReply(files, this.intervalSeconds))
  }

  private announce(client: Client, request: Announce, nowMs: number): void {
    const { registry, counts } = this.options
    const { infoHash, peerId, event, seeder, offers } = request
    const key = infoHash + peerId
    counts.offers += offers.length
    if (event === 'stopped') {
      const peer = registry.get(key)
      // A stopped peer stays in the swarm if it has another WebSocket connection.
      const hasOtherConnection = peer !== undefined && !registry.unregister(peer, client)
      this.writeChangeRecord(KIND_REMOVE_PEER, seeder ? SEEDER_FLAG : 0, key, request)
      if (!hasOtherConnection) this.queueChangeForCommit(client, key, true, request, nowMs)
      else if (this.announcer.buildWebResponse(this.changeRecord, 0, 0))
        this.respondAndForwardOffers(client, key, NO_OFFERS)
      return
    }
    const flags = event === 'completed' ? COMPLETED_EVENT_FLAG : event === 'started' ? STARTED_EVENT_FLAG : 0
    this.writeChangeRecord(KIND_PUT_PEER, flags | (seeder ? SEEDER_FLAG : 0), key, request)
    const decision = this.announcer.announceWeb(
      this.changeRecord,
      offers.length === 0 ? 0 : offers.length + SPARE_OFFER_RECIPIENTS,
    )
    if (decision === ANNOUNCE_DENIED) {
      this.rejectDeniedTorrent(client, request)
      return
    }
    const changes = decision === ANNOUNCE_NEEDS_COMMIT || decision === ANNOUNCE_READ_CONFLICT
    if (changes && !this.isChangeAdmitted(client, nowMs)) {
      counts.refusedFlood++
      this.sendFailure(client, request, RATE_LIMITED_MESSAGE)
      return
    }
    if (!registry.register(key, client, request)) {
      counts.refusedPeerLimit++
      this.sendFailure(client, request, 'too many WebTorrent peers on this replica or connection')
      return
    }
    if (changes) this.queueChangeForCommit(client, key, false, request, nowMs)
    else this.respondAndForwardOffers(client, key, offers)
  }

  /**
   * True if the rate limit admits the current change record. A browser is never told that a change was stored
   * when it was not, so a join that UDP would shed gets a failure response.
   */
  private isChangeAdmitted({ from: { v6, words } }: Client, nowMs: number): boolean {
    const { admission } = this
    if (admission === null) return true
    admission.beginBatch(nowMs, this.pendingChanges.usedSlotCount)
    return admission.decide(this.changeRecord, 0, words[0]!, words[1]!, v6) === COMMIT_CHANGE
  }

  private rejectDeniedTorrent(client: Client, request: Announce): void {
    const { registry, counts } = this.options
    counts.refusedAccess++
    const peer = registry.get(request.infoHash + request.peerId)
    if (peer !== undefined) registry.removePeer(peer)
    this.sendFailure(client, request, 'unregistered torrent')
  }

  /**
   * Writes a peer's change record. If `state` is given, its totals are accounted to the most recently
   * authenticated passkey.
   */
  private writeChangeRecord(
    kind: typeof KIND_PUT_PEER | typeof KIND_REMOVE_PEER,
    flags: number,
    key: string,
    state: AnnouncedState | null = null,
  ): void {
    const { infoHashAndPeerIdBytes, changeRecord } = this
    infoHashAndPeerIdBytes.write(key, 0, 'latin1')
    writeWebChangeRecord(
      changeRecord,
      kind,
      flags,
      infoHashAndPeerIdBytes.subarray(20),
      infoHashAndPeerIdBytes.subarray(0, 20),
    )
    if (state !== null)
      this.passkeys.writePasskeyAndPeerDetails(changeRecord, infoHashAndPeerIdBytes.subarray(20), state)
  }

  private queueChangeForCommit(
    client: Client | null,
    infoHashAndPeerId: string,
    isLeave: boolean,
    request: Announce | null,
    nowMs: number,
  ): boolean {
    const { servingState, counts } = this.options
    const offers = request === null || isLeave ? NO_OFFERS : request.offers
    const change: PendingPeerChange = {
      client,
      infoHashAndPeerId,
      isLeave,
      request: request && { ...request, offers: NO_OFFERS },
      offers,
      submittedAtMs: nowMs,
      timedOut: false,
    }
    if (!servingState.diskFull && this.pendingChanges.tryAddChange(this.changeRecord, change)) {
      counts.pending++
      // Drop the WebRTC offers if too many are already waiting. The client's next announce brings new ones.
      if (!this.waitingOfferSizeBudget.tryReserve(offers)) {
        counts.undelivered += offers.length
        change.offers = NO_OFFERS
      }
      return true
    }
    if (client === null) return false
    if (servingState.diskFull) counts.refusedFullDisk++
    else counts.pendingFull++
    this.sendAnnounceFailure(
      client,
      infoHashAndPeerId,
      servingState.diskFull ? CANNOT_STORE : 'tracker is busy',
    )
    if (isLeave) this.departedPeers.push({ infoHashAndPeerId })
    return false
  }

  /**
   * Sends the announce response, and forwards the client's WebRTC offers to the peers that `announcer` has
   * just selected.
   */
  private respondAndForwardOffers(client: Client, key: string, offers: readonly Offer[]): void {
    this.options.counts.responses++
    const [infoHash, peerId] = [key.slice(0, 20), key.slice(20)]
    client.send(announceReply(infoHash, this.announcer, this.intervalSeconds))
    const { announcer, nowMs } = this
    const { selectedPeerCount, ownerReplicaMasks } = announcer
    const peer = this.options.registry.get(key)
    const ids = Buffer.from(announcer.selectedPeerIds.subarray(0, selectedPeerCount * 20)).toString('latin1')
    let next = 0
    for (let i = 0; i < selectedPeerCount && next < offers.length; i++) {
      const to = ids.slice(i * 20, i * 20 + 20)
      if (peer !== undefined && hasRecentSignalFrom(peer, to, nowMs)) continue
      const text = encodeForwardedSignal('offer', infoHash, peerId, offers[next]!)
      if (this.deliverOffer(infoHash + to, peerId, ownerReplicaMasks[i]!, text)) next++
    }
  }

  /** Delivers an offer to a peer through one of the replicas that it is connected to. */
  private deliverOffer(key: string, from: string, owners: number, text: string): boolean {
    const { localReplicaOwnerBit } = this.announcer
    if ((owners & localReplicaOwnerBit) !== 0 && this.deliverLocally(key, from, text, false)) return true
    for (let remaining = owners & ~localReplicaOwnerBit; remaining !== 0; remaining &= remaining - 1)
      if (this.deliverViaReplica(remaining & -remaining, key, from, text)) return true
    this.options.counts.undelivered++
    return false
  }

  /**
   * Delivers an answer to all connections of a peer, because only the peer knows which one sent the offer.
   */
  private deliverAnswer(key: string, from: string, text: string): void {
    this.writeChangeRecord(KIND_PUT_PEER, 0, key)
    const { localReplicaOwnerBit } = this.announcer
    const owners = this.announcer.ownerReplicaMaskOf(this.changeRecord)
    let delivered = this.deliverLocally(key, from, text, true)
    for (let remaining = owners & ~localReplicaOwnerBit; remaining !== 0; remaining &= remaining - 1)
      delivered = this.deliverViaReplica(remaining & -remaining, key, from, text) || delivered
    if (!delivered) this.options.counts.undelivered++
  }

  private deliverLocally(key: string, from: string, text: string, toAll: boolean): boolean {
    const peer = this.options.registry.get(key)
    if (peer === undefined) return false
    let delivered = false
    for (const client of toAll ? peer.connections : [peer.lastAnnouncingClient])
      delivered = client.send(text) || delivered
    if (!delivered) return false
    recordWebRtcSignalFrom(peer, from, this.nowMs)
    this.options.counts.deliveredLocally++
    return true
  }

  private deliverViaReplica(owner: number, key: string, from: string, text: string): boolean {
    const member = memberOfOwnerBit(this.options.store, owner)
    if (!this.reachableMembers.has(member)) return false
    const body = new Uint8Array(RELAY_HEADER_BYTES + Buffer.byteLength(text))
    const bytes = Buffer.from(body.buffer)
    bytes.write(key + from, 0, 'latin1')
    bytes.write(text, RELAY_HEADER_BYTES)
    this.options.counts.relayed++
    this.options.sendToReplica(member, body)
    return true
  }

  /** Delivers a message that another replica relayed for a local peer. */
  handleRelayedSignal(body: Uint8Array): void {
    if (body.length <= RELAY_HEADER_BYTES) return
    const bytes = Buffer.from(body.buffer, body.byteOffset, body.length)
    const infoHashAndPeerId = bytes.toString('latin1', 0, 40)
    this.options.counts.relaysReceived++
    const from = bytes.toString('latin1', 40, RELAY_HEADER_BYTES)
    if (this.deliverLocally(infoHashAndPeerId, from, bytes.toString('utf8', RELAY_HEADER_BYTES), true)) return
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
  private proposePeerRemovals(nowMs: number): void {
    const { pendingChanges } = this
    const capacity =
      Math.floor(pendingChanges.changeRing.slotCount * MAX_QUEUE_SHARE_FOR_REMOVALS) -
      pendingChanges.usedSlotCount
    if (this.departedPeers.length === 0 || capacity <= 0) return
    const left: DepartedPeer[] = []
    for (const [i, departed] of this.departedPeers.entries()) {
      const { infoHashAndPeerId, lastAnnouncingClient, announcedState = null } = departed
      if (this.options.shardProxy?.serves(infoHashAndPeerId) === false) continue
      if (i >= capacity) left.push(departed)
      else if (this.options.registry.get(infoHashAndPeerId) === undefined) {
        if (lastAnnouncingClient !== undefined)
          this.passkeys.rejectionReason(lastAnnouncingClient.credential, [infoHashAndPeerId.slice(0, 20)])
        this.writeChangeRecord(KIND_REMOVE_PEER, 0, infoHashAndPeerId, announcedState)
        if (!this.queueChangeForCommit(null, infoHashAndPeerId, true, null, nowMs)) left.push(departed)
      }
    }
    this.departedPeers = left
  }

  /**
   * Responds to every announce that has been committed or has failed. Returns true if some must be retried in
   * the next iteration.
   */
  respondAfterCommits(): boolean {
    const retries = this.commitsToRetry
    this.commitsToRetry = []
    for (const sequence of retries) this.onCommitResult(sequence, APPLIED)
    this.pendingChanges.handleCommitResults(this.onCommitResult)
    return this.commitsToRetry.length > 0
  }

  private readonly onCommitResult = (sequence: number, outcome: number): void => {
    const change = this.pendingChanges.pendingChangeAt(sequence)
    if (change === null) return
    const { client, infoHashAndPeerId, isLeave, timedOut } = change
    const { counts } = this.options
    if (outcome !== APPLIED && isLeave) this.departedPeers.push({ infoHashAndPeerId })
    if (outcome === MOVED) this.proxyPendingAnnounce(change)
    else if (outcome === APPLIED && client !== null && !client.isClosed && !timedOut) {
      if (!this.respondAfterCommit(sequence, change, client)) return
    } else if (client !== null && !timedOut) {
      if (outcome === REFUSED) counts.refusedFullDisk++
      else if (outcome !== APPLIED) counts.pendingUnknown++
      this.sendAnnounceFailure(
        client,
        infoHashAndPeerId,
        outcome === REFUSED ? CANNOT_STORE : COMMIT_TIMED_OUT,
      )
    }
    this.waitingOfferSizeBudget.release(change.offers)
    this.pendingChanges.releaseSlot(sequence)
  }

  /** Routes an announce again, because its torrent has moved to another shard since it arrived. */
  private proxyPendingAnnounce({
    client,
    request,
    offers,
    timedOut,
    submittedAtMs,
  }: PendingPeerChange): void {
    if (client !== null && !client.isClosed && !timedOut)
      this.options.shardProxy?.proxy(client, { ...request!, offers }, submittedAtMs)
  }

  private respondAfterCommit(sequence: number, change: PendingPeerChange, client: Client): boolean {
    const { announcer, pendingChanges } = this
    const { changeRing } = pendingChanges
    const { offers, infoHashAndPeerId } = change
    const want = offers.length === 0 ? 0 : offers.length + SPARE_OFFER_RECIPIENTS
    if (!change.isLeave && announcer.isTorrentDenied(changeRing.words, changeRing.at(sequence))) {
      this.options.counts.refusedAccess++
      this.sendAnnounceFailure(client, infoHashAndPeerId, 'unregistered torrent')
    } else if (announcer.buildWebResponse(changeRing.words, changeRing.at(sequence), want)) {
      const reason = this.passkeys.rejectionReasonAfterCommit(
        changeRing.words,
        changeRing.at(sequence),
        announcer.isClientInSwarm,
      )
      if (this.options.shardProxy?.serves(infoHashAndPeerId) === false) this.proxyPendingAnnounce(change)
      else if (reason === '') this.respondAndForwardOffers(client, infoHashAndPeerId, offers)
      else {
        this.unregisterUnauthorizedPeer(client, infoHashAndPeerId)
        this.sendAnnounceFailure(client, infoHashAndPeerId, reason)
      }
    } else {
      // The replica thread may be preempted in the middle of a write. The request timeout ends the retries.
      this.commitsToRetry.push(sequence)
      return false
    }
    return true
  }

  /**
   * Processes waiting messages once this replica has a read lease again, and times out those that waited too
   * long. Call several times per second.
   */
  runPeriodicChecks(nowMs: number): void {
    this.nowMs = nowMs
    this.passkeys.reloadCredentials()
    this.admission?.reloadPeerLimit()
    const { servingState, counts, requestTimeoutMs, shardProxy } = this.options
    this.handOverMovedPeers()
    shardProxy?.runPeriodicChecks(nowMs)
    if (servingState.canServeReads(nowMs)) this.lastLeaseMs = nowMs
    else if (nowMs - this.lastLeaseMs > requestTimeoutMs)
      shardProxy?.closeRemoteClients('its replica has no leader')
    while (
      this.requestsAwaitingLeader[0] !== undefined &&
      nowMs - this.requestsAwaitingLeader[0].sinceMs > requestTimeoutMs
    ) {
      const { client, request } = this.requestsAwaitingLeader.shift()!
      this.waitingOfferSizeBudget.release(offersOf(request))
      counts.waitingTimedOut++
      this.rejectUnservedRequest(client, request, 'tracker has no leader now')
    }
    if (this.requestsAwaitingLeader.length > 0 && servingState.canServeReads(nowMs))
      for (const { client, request, sinceMs } of this.requestsAwaitingLeader.splice(0)) {
        this.waitingOfferSizeBudget.release(offersOf(request))
        if (!client.isClosed) this.handleRequest(client, request, nowMs, sinceMs)
      }
    this.pendingChanges.abandonTimedOutChanges(nowMs, requestTimeoutMs, (change) => {
      const { client, infoHashAndPeerId } = change
      this.waitingOfferSizeBudget.release(change.offers)
      change.offers = NO_OFFERS
      if (client === null) return
      counts.pendingTimedOut++
      this.sendAnnounceFailure(client, infoHashAndPeerId, COMMIT_TIMED_OUT)
    })
    this.proposePeerRemovals(nowMs)
  }

  /**
   * Keeps connected peers in the table for as long as their sockets are open. Call once per second. It
   * refreshes the peers that are due, and stores missing peers again. It also refreshes at least one peer
   * every 8 seconds, which tells the cluster that this replica still holds its sockets (socket-owners.ts).
   */
  refreshPeers(nowMs: number): void {
    const { servingState, registry, store } = this.options
    if (registry.size === 0 || this.stopping || !servingState.canServeReads(nowMs)) return
    const refreshAfterMs = store.settings.intervalMaxSeconds * 500
    for (const peer of registry.nextPeersRoundRobin(Math.ceil(registry.size / PEER_REFRESH_CYCLE_SECONDS))) {
      const { infoHashAndPeerId, announcedState, lastAnnouncingClient } = peer
      if (
        this.passkeys.rejectionReason(lastAnnouncingClient.credential, [infoHashAndPeerId.slice(0, 20)]) !==
        ''
      ) {
        registry.removePeer(peer)
        this.departedPeers.push(peer)
        continue
      }
      this.writeChangeRecord(
        KIND_PUT_PEER,
        announcedState.seeder ? SEEDER_FLAG : 0,
        infoHashAndPeerId,
        announcedState,
      )
      const heartbeatDue = nowMs - this.lastRefreshQueuedMs >= PEER_REFRESH_CYCLE_SECONDS * 500
      const refreshWord = this.announcer.encodeRefreshIfDue(
        this.changeRecord,
        heartbeatDue ? 0 : refreshAfterMs,
      )
      if (refreshWord === null) this.storeMissingPeerAgain(peer, nowMs)
      else if (refreshWord !== 0) this.queuePeerExpiryRefresh(refreshWord, nowMs)
    }
    this.peerRefreshRing.publishToConsumer()
    servingState.wakeReplicaThread()
  }

  private storeMissingPeerAgain(peer: WebPeer, nowMs: number): void {
    if (this.announcer.isTorrentDenied(this.changeRecord, 0)) this.options.registry.removePeer(peer)
    else if (this.queueChangeForCommit(null, peer.infoHashAndPeerId, false, null, nowMs))
      this.options.counts.restored++
  }

  private queuePeerExpiryRefresh(word: number, nowMs: number): void {
    if (this.peerRefreshRing.freeWordCount(1) < 1) {
      this.options.counts.refreshesDropped++
      return
    }
    this.peerRefreshRing.push(word)
    this.lastRefreshQueuedMs = nowMs
  }

  /** Rejects new messages from now on, and removes all local peers with a single change. */
  stop(nowMs: number): void {
    this.stopping = true
    for (const { client, request } of this.requestsAwaitingLeader.splice(0))
      this.sendFailure(client, request, 'tracker is stopping')
    const hasPeers = this.options.registry.size > 0
    this.options.shardProxy?.closeRemoteClients('its replica is stopping')
    this.departedPeers = []
    if (!hasPeers) return
    this.changeRecord.fill(0)
    this.changeRecord[0] = KIND_REMOVE_MEMBER_WEB_PEERS
    this.queueChangeForCommit(null, '', false, null, nowMs)
  }

  private get intervalSeconds(): number {
    return Math.min(this.options.servingState.intervalSeconds, MAX_ANNOUNCE_INTERVAL_SECONDS)
  }

  private sendFailure(client: Client, request: WebRequest, reason: string): void {
    const infoHash = request.kind === 'scrape' ? '' : request.infoHash
    client.send(failureReply(reason, request.kind === 'scrape' ? 'scrape' : 'announce', infoHash))
  }

  private sendAnnounceFailure(client: Client, key: string, reason: string): void {
    client.send(failureReply(reason, 'announce', key.slice(0, 20)))
  }
}

/**
 * Size of a relay header: the recipient's key (40 bytes) and the sender's peer_id (20). The message text
 * follows.
 */
const RELAY_HEADER_BYTES = 60
