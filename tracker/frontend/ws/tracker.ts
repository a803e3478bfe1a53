// The WebTorrent tracker protocol: announces, offers, answers and scrapes, from message to response. A change
// to the swarm table gets its response once it is committed or has failed. Offers go to other peers of the
// swarm, either on this replica or through a relay to another. This module has no sockets or timers; the
// front end calls `drain`, `sweep` and `refreshPeers`.

import {
  announceReply,
  encodeForwardedSignal,
  failureReply,
  type Offer,
  readWebRequest,
  scrapeReply,
  type WebRequest,
} from '@skep/wire/tracker/web-tracker.ts'
import { memberOfOwnerBit, WEBSOCKET_MIN_VERSION } from '../../swarm/peers/socket-owners.ts'
import { BUSY, CHANGE, DENIED } from '../../swarm/queries/announce.ts'
import { WebAnnouncer, writeWebChangeRecord } from '../../swarm/queries/web-announce.ts'
import { CLOSE_ALL_SOCKETS, COMPLETED, LEAVE, PUT, SEEDER, STARTED } from '../../swarm/table/change.ts'
import type { Store } from '../../swarm/table/store.ts'
import { APPLIED, REFUSED } from '../../threads/outcome.ts'
import { PendingChanges, type PendingCommit } from '../../threads/pending.ts'
import type { ProducerBuffers } from '../../threads/producer.ts'
import { RECORD_WORDS, WordRing } from '../../threads/ring.ts'
import { type Control, STOPPING } from '../../threads/state.ts'
import { ChangeLimiter } from './change-limit.ts'
import type { WebCounts } from './connection/counters.ts'
import {
  type AnnouncedState,
  type Client,
  hasRecentSignalFrom,
  noteSignalFrom,
  type PeerRegistry,
  type WebPeer,
} from './connection/peer-registry.ts'
import {
  CANNOT_STORE,
  COMMIT_TIMED_OUT,
  clusterVersionMessage,
  RATE_LIMITED_MESSAGE,
} from './failure-messages.ts'
import { NO_OFFERS, offersOf, WaitingOffers } from './offers.ts'
import { WebPasskeys } from './passkeys.ts'

/**
 * Maximum announce interval in seconds. It is short because a browser meets other peers only through
 * announces.
 */
const MAX_INTERVAL_SECONDS = 120
/** Number of extra peers selected beyond the number of offers, because some may be unreachable. */
const EXTRA_SELECTED_PEERS = 4
/**
 * Fraction of the queue of uncommitted changes that may be used to remove the peers of closed sockets. The
 * rest is reserved for connected clients.
 */
const MAX_PENDING_REMOVAL_FRACTION = 0.5
/** Number of `refreshPeers` calls, one per second, that it takes to visit all local peers. */
const REFRESH_CALLS_PER_ROUND = 16
/** Maximum number of attempts to read a consistent response after a commit while the swarm keeps changing. */
const MAX_RESPONSE_TRIES = 16

export type WebTrackerOptions = {
  readonly store: Store
  readonly control: Control
  readonly producer: ProducerBuffers
  readonly counts: WebCounts
  readonly registry: PeerRegistry
  /**
   * This replica's member ID and incarnation (which run of the process this is). It owns these WebSockets.
   */
  readonly self: { readonly id: number; readonly incarnation: number }
  /** Sends a message for a peer on another member. Delivery is not guaranteed. */
  readonly relay: (to: number, body: Uint8Array) => void
  /** Maximum time that a message waits for a leader or for its commit, in milliseconds. */
  readonly requestTimeoutMs: number
  /** Maximum number of messages that wait for a leader. */
  readonly maxWaiting: number
  readonly seed: number
  /**
   * Changes per second above which the busiest senders are rate-limited. 0 or absent disables rate limiting.
   */
  readonly changesPerSecond?: number
}

type Announce = Extract<WebRequest, { kind: 'announce' }>
/**
 * A disconnected peer to remove from the swarm table. Sometimes only its key (info_hash, peer_id) is known.
 */
type DepartedPeer = Pick<WebPeer, 'key'> & Partial<Pick<WebPeer, 'activeClient' | 'state'>>
type WaitingRequest = { readonly client: Client; readonly request: WebRequest; readonly sinceMs: number }
/** A swarm change that waits to be committed. `client` is null if no response is needed. */
type Change = PendingCommit & {
  readonly client: Client | null
  readonly key: string
  readonly isLeave: boolean
  offers: readonly Offer[]
  tries: number
}

export class WebTracker {
  readonly pending: PendingChanges<Change>
  private readonly options: WebTrackerOptions
  private readonly announcer: WebAnnouncer
  private readonly passkeys: WebPasskeys
  private readonly refreshes: WordRing
  private readonly changeLimiter: ChangeLimiter
  /** The current change record, and the bytes of its peer's key. */
  private readonly record = new Int32Array(RECORD_WORDS)
  private readonly keyBytes = Buffer.alloc(40)
  private requestsAwaitingLeader: WaitingRequest[] = []
  /** Peers whose sockets have closed and that may still be in the table. */
  private departedPeers: DepartedPeer[] = []
  private sequencesToRetry: number[] = []
  private reachableMembers: ReadonlySet<number> = new Set()
  private lastRefreshQueuedMs = Number.NEGATIVE_INFINITY
  private readonly waitingOffers = new WaitingOffers()
  private nowMs = 0
  private stopping = false

  constructor(options: WebTrackerOptions) {
    this.options = options
    this.announcer = new WebAnnouncer(options.store, options.seed, options.self)
    this.passkeys = new WebPasskeys(options.store)
    this.pending = new PendingChanges<Change>(options.producer)
    this.refreshes = new WordRing(options.producer.refreshes)
    this.changeLimiter = new ChangeLimiter(options.store, options.changesPerSecond ?? 0, options.seed)
  }

  get waitingRequestCount(): number {
    return this.requestsAwaitingLeader.length
  }

  handleMessage(client: Client, text: string, nowMs: number): void {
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
    this.handleRequest(client, request, nowMs)
  }

  private handleRequest(client: Client, request: WebRequest, nowMs: number): void {
    const { control, counts, maxWaiting } = this.options
    if (this.stopping || control.state === STOPPING) this.fail(client, request, 'tracker is stopping')
    else if (control.canServeReads(nowMs)) this.serve(client, request, nowMs)
    else if (this.requestsAwaitingLeader.length >= maxWaiting || !this.waitingOffers.add(offersOf(request))) {
      counts.waitingFull++
      this.fail(client, request, 'tracker has no leader now')
    } else {
      counts.waited++
      this.requestsAwaitingLeader.push({ client, request, sinceMs: nowMs })
    }
  }

  private serve(client: Client, request: WebRequest, nowMs: number): void {
    const infoHashes = request.kind === 'scrape' ? request.infoHashes : [request.infoHash]
    const rejection = this.passkeys.rejectionReason(client.credential, infoHashes)
    if (rejection !== '') {
      this.rejectClient(client, request.kind === 'announce' ? request.infoHash + request.peerId : '')
      this.fail(client, request, rejection)
    } else if (request.kind === 'announce') this.announce(client, request, nowMs)
    else if (request.kind === 'scrape') this.scrape(client, request.infoHashes)
    else {
      const { infoHash, peerId, to, offer } = request
      this.deliverToAll(infoHash + to, peerId, encodeForwardedSignal('answer', infoHash, peerId, offer))
    }
  }

  /**
   * Counts an authentication failure and unregisters the client's peer, whose passkey may have been revoked.
   */
  private rejectClient(client: Client, key: string): void {
    const { counts, registry } = this.options
    counts.refusedPasskey++
    const peer = registry.get(key)
    if (peer !== undefined && registry.unregister(peer, client)) this.departedPeers.push(peer)
  }

  private scrape(client: Client, infoHashes: readonly string[]): void {
    const { announcer, record, keyBytes } = this
    const files = new Map<string, { seeders: number; leechers: number; completed: number }>()
    for (const infoHash of infoHashes) {
      keyBytes.write(infoHash, 0, 'latin1')
      new Uint8Array(record.buffer).set(keyBytes.subarray(0, 20))
      announcer.scrape(record, 0)
      const { seeders, leechers, completed } = announcer
      files.set(infoHash, { seeders, leechers, completed })
    }
    this.options.counts.responses++
    client.send(scrapeReply(files, this.intervalSeconds))
  }

  private announce(client: Client, request: Announce, nowMs: number): void {
    const { store, registry, counts } = this.options
    const { infoHash, peerId, event, seeder, offers } = request
    const key = infoHash + peerId
    counts.offers += offers.length
    if (store.clusterVersion < WEBSOCKET_MIN_VERSION) {
      counts.refusedClusterVersion++
      this.fail(client, request, clusterVersionMessage(store.clusterVersion))
      return
    }
    if (event === 'stopped') {
      const peer = registry.get(key)
      // A stopped peer stays in the swarm if it has another WebSocket connection.
      const hasOtherConnection = peer !== undefined && !registry.unregister(peer, client)
      this.writeRecord(LEAVE, seeder ? SEEDER : 0, key, request)
      if (!hasOtherConnection) this.awaitCommit(client, key, true, NO_OFFERS, nowMs)
      else if (this.announcer.buildWebResponse(this.record, 0, 0)) this.reply(client, key, NO_OFFERS)
      return
    }
    const flags = event === 'completed' ? COMPLETED : event === 'started' ? STARTED : 0
    this.writeRecord(PUT, flags | (seeder ? SEEDER : 0), key, request)
    const decision = this.announcer.announceWeb(
      this.record,
      offers.length === 0 ? 0 : offers.length + EXTRA_SELECTED_PEERS,
    )
    if (decision === DENIED) {
      this.deny(client, request)
      return
    }
    const changes = decision === CHANGE || decision === BUSY
    if (changes && !this.changeLimiter.allows(client, this.record, this.pending.size, nowMs)) {
      counts.refusedFlood++
      this.fail(client, request, RATE_LIMITED_MESSAGE)
      return
    }
    if (!registry.register(key, client, request)) {
      counts.refusedPeerLimit++
      this.fail(client, request, 'too many WebTorrent peers on this replica or connection')
      return
    }
    if (changes) this.awaitCommit(client, key, false, offers, nowMs)
    else this.reply(client, key, offers)
  }

  private deny(client: Client, request: Announce): void {
    const { registry, counts } = this.options
    counts.refusedAccess++
    const peer = registry.get(request.infoHash + request.peerId)
    if (peer !== undefined) registry.drop(peer)
    this.fail(client, request, 'info_hash not allowed')
  }

  /**
   * Writes a peer's change record. If `state` is given, its totals are accounted to the most recently
   * authenticated passkey.
   */
  private writeRecord(
    kind: typeof PUT | typeof LEAVE,
    flags: number,
    key: string,
    state: AnnouncedState | null = null,
  ): void {
    const { keyBytes, record } = this
    keyBytes.write(key, 0, 'latin1')
    writeWebChangeRecord(record, kind, flags, keyBytes.subarray(20), keyBytes.subarray(0, 20))
    if (state !== null) this.passkeys.addPasskeyFields(record, keyBytes.subarray(20), state)
  }

  private awaitCommit(
    client: Client | null,
    key: string,
    isLeave: boolean,
    offers: readonly Offer[],
    nowMs: number,
  ): boolean {
    const { control, counts } = this.options
    const change: Change = { client, key, isLeave, offers, sinceMs: nowMs, timedOut: false, tries: 0 }
    if (!control.diskFull && this.pending.add(this.record, change)) {
      counts.pending++
      // Drop the WebRTC offers if too many are already waiting. The client's next announce brings new ones.
      if (!this.waitingOffers.add(offers)) {
        counts.undelivered += offers.length
        change.offers = NO_OFFERS
      }
      return true
    }
    if (client === null) return false
    if (control.diskFull) counts.refusedFullDisk++
    else counts.pendingFull++
    this.failAnnounce(client, key, control.diskFull ? CANNOT_STORE : 'tracker is busy')
    if (isLeave) this.departedPeers.push({ key })
    return false
  }

  /** Sends the announce response and forwards the offers, using the announcer's last result. */
  private reply(client: Client, key: string, offers: readonly Offer[]): void {
    this.options.counts.responses++
    const [infoHash, peerId] = [key.slice(0, 20), key.slice(20)]
    client.send(announceReply(infoHash, this.announcer, this.intervalSeconds))
    const { announcer, nowMs } = this
    const { peerCount, owners } = announcer
    const peer = this.options.registry.get(key)
    const ids = Buffer.from(announcer.peerIds.subarray(0, peerCount * 20)).toString('latin1')
    let next = 0
    for (let i = 0; i < peerCount && next < offers.length; i++) {
      const to = ids.slice(i * 20, i * 20 + 20)
      if (peer !== undefined && hasRecentSignalFrom(peer, to, nowMs)) continue
      const text = encodeForwardedSignal('offer', infoHash, peerId, offers[next]!)
      if (this.deliver(infoHash + to, peerId, owners[i]!, text)) next++
    }
  }

  /** Delivers an offer to a peer through one of the replicas that it is connected to. */
  private deliver(key: string, from: string, owners: number, text: string): boolean {
    const { ownerBit } = this.announcer
    if ((owners & ownerBit) !== 0 && this.deliverLocally(key, from, text, false)) return true
    for (let remaining = owners & ~ownerBit; remaining !== 0; remaining &= remaining - 1)
      if (this.deliverRemotely(remaining & -remaining, key, from, text)) return true
    this.options.counts.undelivered++
    return false
  }

  /**
   * Delivers an answer to all connections of a peer, because only the peer knows which one sent the offer.
   */
  private deliverToAll(key: string, from: string, text: string): void {
    this.writeRecord(PUT, 0, key)
    const { ownerBit } = this.announcer
    const owners = this.announcer.ownersOf(this.record)
    let delivered = this.deliverLocally(key, from, text, true)
    for (let remaining = owners & ~ownerBit; remaining !== 0; remaining &= remaining - 1)
      delivered = this.deliverRemotely(remaining & -remaining, key, from, text) || delivered
    if (!delivered) this.options.counts.undelivered++
  }

  private deliverLocally(key: string, from: string, text: string, toAll: boolean): boolean {
    const peer = this.options.registry.get(key)
    if (peer === undefined) return false
    let delivered = false
    for (const client of toAll ? peer.clients : [peer.activeClient])
      delivered = client.send(text) || delivered
    if (!delivered) return false
    noteSignalFrom(peer, from, this.nowMs)
    this.options.counts.deliveredLocally++
    return true
  }

  private deliverRemotely(owner: number, key: string, from: string, text: string): boolean {
    const member = memberOfOwnerBit(this.options.store, owner)
    if (!this.reachableMembers.has(member)) return false
    const body = new Uint8Array(RELAY_HEADER_BYTES + Buffer.byteLength(text))
    const bytes = Buffer.from(body.buffer)
    bytes.write(key + from, 0, 'latin1')
    bytes.write(text, RELAY_HEADER_BYTES)
    this.options.counts.relayed++
    this.options.relay(member, body)
    return true
  }

  /** Delivers a message that another replica relayed for a local peer. */
  handleRelayed(body: Uint8Array): void {
    if (body.length <= RELAY_HEADER_BYTES) return
    const bytes = Buffer.from(body.buffer, body.byteOffset, body.length)
    const key = bytes.toString('latin1', 0, 40)
    this.options.counts.relaysReceived++
    const from = bytes.toString('latin1', 40, RELAY_HEADER_BYTES)
    if (this.deliverLocally(key, from, bytes.toString('utf8', RELAY_HEADER_BYTES), true)) return
    this.options.counts.undelivered++
    // The table lists a peer that is not connected here, so remove it.
    if (this.options.registry.get(key) === undefined) this.departedPeers.push({ key })
  }

  setReachable(members: readonly number[]): void {
    this.reachableMembers = new Set(members)
  }

  onClientClosed(client: Client): void {
    for (const peer of [...client.peers])
      if (this.options.registry.unregister(peer, client)) this.departedPeers.push(peer)
  }

  /**
   * Proposes removing the peers of closed sockets from their swarms, within the limit on pending removals.
   */
  private proposePeerRemovals(nowMs: number): void {
    const { pending } = this
    const capacity = Math.floor(pending.changes.slots * MAX_PENDING_REMOVAL_FRACTION) - pending.size
    if (this.departedPeers.length === 0 || capacity <= 0) return
    const left: DepartedPeer[] = []
    for (const [i, departed] of this.departedPeers.entries()) {
      const { key, activeClient, state = null } = departed
      if (i >= capacity) left.push(departed)
      else if (this.options.registry.get(key) === undefined) {
        if (activeClient !== undefined)
          this.passkeys.rejectionReason(activeClient.credential, [key.slice(0, 20)])
        this.writeRecord(LEAVE, 0, key, state)
        if (!this.awaitCommit(null, key, true, NO_OFFERS, nowMs)) left.push(departed)
      }
    }
    this.departedPeers = left
  }

  /**
   * Responds to every announce that has been committed or has failed. Returns true if some must be retried in
   * the next iteration.
   */
  drain(): boolean {
    const retries = this.sequencesToRetry
    this.sequencesToRetry = []
    for (const sequence of retries) this.onCommitResult(sequence, APPLIED)
    this.pending.drain(this.onCommitResult)
    return this.sequencesToRetry.length > 0
  }

  private readonly onCommitResult = (sequence: number, outcome: number): void => {
    const change = this.pending.get(sequence)
    if (change === null) return
    const { client, key, isLeave, timedOut } = change
    const { counts } = this.options
    if (outcome !== APPLIED && isLeave) this.departedPeers.push({ key })
    if (outcome === APPLIED && client !== null && !client.isClosed && !timedOut) {
      if (!this.respondAfterCommit(sequence, change, client)) return
    } else if (client !== null && !timedOut) {
      if (outcome === REFUSED) counts.refusedFullDisk++
      else if (outcome !== APPLIED) counts.pendingUnknown++
      this.failAnnounce(client, key, outcome === REFUSED ? CANNOT_STORE : COMMIT_TIMED_OUT)
    }
    this.waitingOffers.remove(change.offers)
    this.pending.release(sequence)
  }

  private respondAfterCommit(sequence: number, change: Change, client: Client): boolean {
    const { announcer, pending } = this
    const { changes } = pending
    const { offers, key } = change
    const want = offers.length === 0 ? 0 : offers.length + EXTRA_SELECTED_PEERS
    if (!change.isLeave && announcer.isDenied(changes.words, changes.at(sequence))) {
      this.options.counts.refusedAccess++
      this.failAnnounce(client, key, 'info_hash not allowed')
    } else if (announcer.buildWebResponse(changes.words, changes.at(sequence), want)) {
      const reason = this.passkeys.checkAfterCommit(changes.words, changes.at(sequence), announcer.isKnown)
      if (reason === '') this.reply(client, key, offers)
      else {
        this.rejectClient(client, key)
        this.failAnnounce(client, key, reason)
      }
    } else if (++change.tries < MAX_RESPONSE_TRIES) {
      this.sequencesToRetry.push(sequence)
      return false
    } else this.failAnnounce(client, key, 'tracker is busy')
    return true
  }

  /**
   * Processes waiting messages once this replica has a read lease again, and times out those that waited too
   * long. Call several times per second.
   */
  sweep(nowMs: number): void {
    this.nowMs = nowMs
    this.passkeys.refresh()
    this.changeLimiter.refresh()
    const { control, counts, requestTimeoutMs } = this.options
    if (this.requestsAwaitingLeader.length > 0 && control.canServeReads(nowMs))
      for (const { client, request } of this.requestsAwaitingLeader.splice(0)) {
        this.waitingOffers.remove(offersOf(request))
        if (!client.isClosed) this.serve(client, request, nowMs)
      }
    while (
      this.requestsAwaitingLeader[0] !== undefined &&
      nowMs - this.requestsAwaitingLeader[0].sinceMs > requestTimeoutMs
    ) {
      const { client, request } = this.requestsAwaitingLeader.shift()!
      this.waitingOffers.remove(offersOf(request))
      counts.waitingTimedOut++
      this.fail(client, request, 'tracker has no leader now')
    }
    this.pending.abandonTimedOut(nowMs, requestTimeoutMs, (change) => {
      const { client, key } = change
      this.waitingOffers.remove(change.offers)
      change.offers = NO_OFFERS
      if (client === null) return
      counts.pendingTimedOut++
      this.failAnnounce(client, key, COMMIT_TIMED_OUT)
    })
    this.proposePeerRemovals(nowMs)
  }

  /**
   * Keeps connected peers in the table for as long as their sockets are open. Call once per second. It
   * refreshes peers that are due, and at least one per round so that this replica's owner slot stays alive
   * (socket-owners.ts). Peers that are missing from the table are stored again.
   */
  refreshPeers(nowMs: number): void {
    const { control, registry, store } = this.options
    if (registry.size === 0 || this.stopping || !control.canServeReads(nowMs)) return
    const refreshAfterMs = store.settings.intervalMaxSeconds * 500
    for (const peer of registry.next(Math.ceil(registry.size / REFRESH_CALLS_PER_ROUND))) {
      const { key, state, activeClient } = peer
      if (this.passkeys.rejectionReason(activeClient.credential, [key.slice(0, 20)]) !== '') {
        registry.drop(peer)
        this.departedPeers.push(peer)
        continue
      }
      this.writeRecord(PUT, state.seeder ? SEEDER : 0, key, state)
      const heartbeatDue = nowMs - this.lastRefreshQueuedMs >= REFRESH_CALLS_PER_ROUND * 500
      const refreshWord = this.announcer.refreshWordOf(this.record, heartbeatDue ? 0 : refreshAfterMs)
      if (refreshWord === null) this.restorePeer(peer, nowMs)
      else if (refreshWord !== 0) this.queueRefresh(refreshWord, nowMs)
    }
    this.refreshes.publish()
    control.wakeReplica()
  }

  private restorePeer(peer: WebPeer, nowMs: number): void {
    if (this.announcer.isDenied(this.record, 0)) this.options.registry.drop(peer)
    else if (this.awaitCommit(null, peer.key, false, NO_OFFERS, nowMs)) this.options.counts.restored++
  }

  private queueRefresh(word: number, nowMs: number): void {
    if (this.refreshes.freeWords(1) < 1) {
      this.options.counts.refreshesDropped++
      return
    }
    this.refreshes.push(word)
    this.lastRefreshQueuedMs = nowMs
  }

  /** Rejects new messages from now on, and removes all local peers with a single change. */
  stop(nowMs: number): void {
    this.stopping = true
    for (const { client, request } of this.requestsAwaitingLeader.splice(0))
      this.fail(client, request, 'tracker is stopping')
    this.departedPeers = []
    if (this.options.registry.size === 0) return
    this.record.fill(0)
    this.record[0] = CLOSE_ALL_SOCKETS
    this.awaitCommit(null, '', false, NO_OFFERS, nowMs)
  }

  private get intervalSeconds(): number {
    return Math.min(this.options.control.intervalSeconds, MAX_INTERVAL_SECONDS)
  }

  private fail(client: Client, request: WebRequest, reason: string): void {
    const infoHash = request.kind === 'scrape' ? '' : request.infoHash
    client.send(failureReply(reason, request.kind === 'scrape' ? 'scrape' : 'announce', infoHash))
  }

  private failAnnounce(client: Client, key: string, reason: string): void {
    client.send(failureReply(reason, 'announce', key.slice(0, 20)))
  }
}

/**
 * Size of a relay header: the recipient's key (40 bytes) and the sender's peer_id (20). The message text
 * follows.
 */
const RELAY_HEADER_BYTES = 60
