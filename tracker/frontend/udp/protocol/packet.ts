// The UDP tracker protocol (BEP 15): handles one datagram in place in the batch buffers. This is the hot path
// and allocates nothing per packet. To prevent amplification, a sender without a valid connection ID never
// gets more bytes than it sent. The `ip` field is ignored, and BEP 41 options are read only if passkeys are
// enabled (passkeys.ts).

import { ANNOUNCE_BYTES, CONNECT_BYTES, MAX_SCRAPE_HASHES } from '@skep/wire/tracker/udp-tracker.ts'
import { Authenticator } from '../../../announce/auth/authenticator.ts'
import {
  AUTH_ACCEPTED,
  MISSING_CREDENTIAL,
  PASSKEY_NOT_SENT_OVER_UDP,
} from '../../../announce/auth/rejections.ts'
import {
  type ChangeAdmission,
  COMMIT_CHANGE,
  REJECT_CHANGE,
  SHED_CHANGE,
  SHED_REANNOUNCE_SECONDS,
} from '../../../announce/ratelimit/admission.ts'
import type { LonelyPeerIntervals } from '../../../announce/ratelimit/lonely-peers.ts'
import * as records from '../../../shard/forward/records.ts'
import type { ConnectionIds } from '../../../swarm/credentials/connection-id.ts'
import { PASSKEYS_OFF, PASSKEYS_REQUIRED } from '../../../swarm/credentials/credentials.ts'
import {
  ANNOUNCE_DENIED,
  ANNOUNCE_NO_UPDATE,
  ANNOUNCE_READ_CONFLICT,
  ANNOUNCE_RENEWS_TIMESTAMP,
  type Announcer,
} from '../../../swarm/queries/announce.ts'
import {
  addressRejectionMessage,
  BOGON_ADDRESS,
  classifyIpv4Address,
  classifyIpv6Address,
  PRIVATE_ADDRESS,
  PUBLIC_ADDRESS,
} from '../../../swarm/table/address.ts'
import * as change from '../../../swarm/table/change.ts'
import type { Store } from '../../../swarm/table/store.ts'
import { APPLIED, MOVED, REFUSED } from '../../../threads/outcome.ts'
import type { ChangeRing, WordRing } from '../../../threads/ring.ts'
import {
  ANNOUNCES,
  ANNOUNCES_COMMITTED,
  BAD_ACTION,
  BAD_CONNECTION_ID,
  BAD_PROTOCOL_ID,
  COMMIT_TIMEOUTS,
  COMMITS_AWAITED,
  CONNECTS,
  DATAGRAMS_TOO_SHORT,
  DENIED_TORRENT_ANNOUNCES,
  DROPPED_COMMIT_QUEUE_FULL,
  ERRORS,
  FORWARD_FAILURES,
  FORWARDED,
  PEER_REFRESHES_DROPPED,
  PEER_REFRESHES_QUEUED,
  PRIVATE_IP_ANNOUNCES,
  RATE_LIMITED_DROPPED,
  RATE_LIMITED_NOT_STORED,
  REJECTED_ADDRESS,
  REJECTED_CHANGES,
  REJECTED_PASSKEY,
  SCRAPES,
  SWARM_READ_CONFLICTS,
  TRUNCATED_REQUESTS,
  type UdpCounterArray,
  UNKNOWN_COMMIT_RESULTS,
} from '../socket/counters.ts'
import { type Inbox, type Outbox, SOCKADDR_WORDS } from '../socket/slots.ts'
import * as bep15 from './constants.ts'
import type { ForwardedRequests } from './forwarded.ts'
import { ENCODED_AUTH_FAILURE_MESSAGES, UdpPasskeyChecker } from './passkeys.ts'
import type { PendingCommits } from './pending.ts'
import { UdpPrefetcher } from './prefetch.ts'

const {
  CHANGE_INFO_HASH_OFFSET,
  COMPLETED_EVENT_FLAG,
  IPV6_FLAG,
  KIND_REMOVE_PEER,
  KIND_PUT_PEER,
  hashPeerIdentity,
  SEEDER_FLAG,
  STARTED_EVENT_FLAG,
} = change
const { ACTION_ANNOUNCE, ACTION_CONNECT, ACTION_ERROR, EVENT_COMPLETED, EVENT_STARTED, EVENT_STOPPED } = bep15
const { looksLikeConnect, PROTOCOL_ID_WORD1, PROTOCOL_ID_WORD0, ACTION_SCRAPE, swapBytes32 } = bep15

/** Bit masks that tell the Announcer which address family of peers to return. */
const IPV4_PEERS_MASK = 1
const IPV6_PEERS_MASK = 2

const encodeMessage = (text: string): Uint8Array => new TextEncoder().encode(text)
const TRUNCATED_MESSAGE = encodeMessage('truncated announce or scrape request')
const UNKNOWN_ACTION_MESSAGE = encodeMessage('unknown action')
const NOT_ALLOWED_MESSAGE = encodeMessage('unregistered torrent')
const TRY_AGAIN_MESSAGE = encodeMessage('tracker cannot store this now, try again')

export type PacketHandlerOptions = {
  readonly store: Store
  readonly announcer: Announcer
  readonly connectionIds: ConnectionIds
  readonly changeRing: ChangeRing
  readonly peerRefreshRing: WordRing
  readonly pendingCommits: PendingCommits
  readonly counts: UdpCounterArray
  readonly lonelyPeers: LonelyPeerIntervals
  /** Seed for the random jitter of announce intervals. Any number works. */
  readonly seed: number
  /** Maximum response size in bytes. Must be even. */
  readonly maxResponseBytes: number
  /** A request that waits for its commit gets no response after this many milliseconds. */
  readonly requestTimeoutMs: number
  /** Limits the announces that change a swarm. Null disables rate limiting. */
  readonly admission: ChangeAdmission | null
  /** The requests for other shards. If absent, this shard must own every torrent. */
  readonly forwarded?: ForwardedRequests | null
}

export class PacketHandler {
  declare private readonly store: Store
  declare private readonly announcer: Announcer
  declare private readonly connectionIds: ConnectionIds
  declare private readonly changeRing: ChangeRing
  declare private readonly peerRefreshRing: WordRing
  declare private readonly pendingCommits: PendingCommits
  declare private readonly counts: UdpCounterArray
  declare private readonly lonelyPeers: LonelyPeerIntervals
  declare private readonly requestTimeoutMs: number
  declare private readonly admission: ChangeAdmission | null
  declare readonly forwarded: ForwardedRequests | null
  declare private readonly maxIpv4Peers: number
  declare private readonly maxIpv6Peers: number
  declare private readonly maxScrapeHashes: number
  declare private readonly authenticator: Authenticator
  declare private readonly passkeys: UdpPasskeyChecker
  /** Whether passkeys are off, optional or required (the `passkeys` setting). */
  private currentPasskeyMode = PASSKEYS_OFF
  /** True if announces are written to the Raft log with their peer_id, key and byte counts. */
  private storesPeerDetails = false
  /**
   * Set by `handle` if the replica thread was modifying the requested swarm. The caller should retry the
   * datagram shortly.
   */
  lastDatagramNeedsRetry = false
  /** Set by the caller when it retries a postponed datagram, so that the metrics do not count it twice. */
  isRetryingDatagram = false
  /**
   * Set by the caller for the last retry of a postponed announce. If the swarm is still being modified, the
   * announce goes through the Raft log.
   */
  isLastSwarmReadAttempt = false
  /**
   * Set by the caller while a replica of a sharded cluster has no lease. Every request is then forwarded, so
   * that the torrents of other shards stay available.
   */
  forwardsAllRequests = false
  /** UNAUTHENTICATED_LEAVE_FLAG if it applies to the current announce, otherwise 0. */
  private forwardingFlags = 0
  declare readonly prefetcher: UdpPrefetcher
  declare private jitterRandomState: number
  private nowMs = 0
  private announceIntervalSeconds = 1800
  private isDiskFull = false
  private rejectPrivateIps = false
  private numwantDefault = 50
  private maxNumwantIpv4 = 200
  private maxNumwantIpv6 = 200

  constructor(options: PacketHandlerOptions) {
    this.store = options.store
    this.announcer = options.announcer
    this.connectionIds = options.connectionIds
    this.changeRing = options.changeRing
    this.peerRefreshRing = options.peerRefreshRing
    this.pendingCommits = options.pendingCommits
    this.counts = options.counts
    this.lonelyPeers = options.lonelyPeers
    this.requestTimeoutMs = options.requestTimeoutMs
    this.admission = options.admission
    this.forwarded = options.forwarded ?? null
    this.maxIpv4Peers = Math.floor((options.maxResponseBytes - 20) / 6)
    this.maxIpv6Peers = Math.floor((options.maxResponseBytes - 20) / 18)
    this.maxScrapeHashes = Math.min(MAX_SCRAPE_HASHES, Math.floor((options.maxResponseBytes - 8) / 12))
    this.prefetcher = new UdpPrefetcher(options)
    this.authenticator = new Authenticator(options.store)
    this.passkeys = new UdpPasskeyChecker(options.store, this.authenticator)
    this.jitterRandomState = options.seed | 0 || 88172645
    this.reloadSettings()
  }

  /**
   * Sets the current time and the announce interval. While the disk is full, announces that would change a
   * swarm are rejected. Call once per batch.
   */
  beginBatch(nowMs: number, intervalSeconds: number, storeFull: boolean): void {
    this.nowMs = nowMs
    this.announceIntervalSeconds = intervalSeconds
    this.isDiskFull = storeFull
    // Workers start before the cluster is bootstrapped. Until then all settings are zero and no client would
    // get peers. A new passkey mode applies at once, so that no announce is served unchecked or uncounted.
    if (this.maxNumwantIpv4 === 0 || this.currentPasskeyMode !== this.authenticator.passkeyMode)
      this.reloadSettings()
    this.connectionIds.reloadKeysAndTime(nowMs)
    this.admission?.beginBatch(nowMs, this.pendingCommits.slotsInUse)
  }

  /** Reloads the replicated settings. Call twice per second. */
  reloadSettings(): void {
    this.authenticator.refreshClock()
    this.currentPasskeyMode = this.authenticator.passkeyMode
    this.storesPeerDetails = this.currentPasskeyMode !== PASSKEYS_OFF || this.store.buffers.limits.details
    const { numwantDefault, numwantMax, allowPrivate } = this.store.settings
    this.numwantDefault = numwantDefault
    this.maxNumwantIpv4 = Math.min(numwantMax, this.maxIpv4Peers)
    this.maxNumwantIpv6 = Math.min(numwantMax, this.maxIpv6Peers)
    this.rejectPrivateIps = allowPrivate === 'off'
    this.admission?.reloadPeerLimit()
  }

  /**
   * True if datagram `i` is a connect request that can be served. That needs only the connection ID key, and
   * no leader or lease, because an ID reveals nothing about a swarm.
   */
  canServeAsConnectRequest(inbox: Inbox, i: number): boolean {
    return this.connectionIds.hasKey && looksLikeConnect(inbox, i)
  }

  get isSharded(): boolean {
    return this.forwarded?.queue.routes.isSharded === true
  }

  get hasConnectionIdKey(): boolean {
    return this.connectionIds.hasKey
  }

  /**
   * Records that connection IDs are being issued without a read lease, so that they stay valid when this
   * replica's cluster time catches up.
   */
  noteIdsIssuedWithoutLease(): void {
    this.connectionIds.markIssuedWithoutLease()
  }

  /**
   * Handles datagram `i` of the inbox. Writes the response payload to the outbox's next slot and returns its
   * length; the caller adds the address. Returns 0 if there is no response, or none yet. `socket` identifies
   * the socket for a deferred response.
   */
  handle(inbox: Inbox, i: number, outbox: Outbox, socket: number): number {
    const length = inbox.lengths[i * 16 + 14]!
    const words = inbox.words
    const w = i * inbox.strideWords
    if (length < CONNECT_BYTES) {
      // A negative length marks a datagram that was already dropped or deferred (filter/sender-filter.ts), so
      // it does not count as too short.
      if (length >= 0) this.counts[DATAGRAMS_TOO_SHORT]!++
      return 0
    }
    const f = i * SOCKADDR_WORDS
    let a0 = inbox.senders[f + 1]!
    let a1 = 0
    let a2 = 0
    let a3 = 0
    let v6 = false
    if (inbox.family === 6) {
      a0 = inbox.senders[f + 2]!
      a1 = inbox.senders[f + 3]!
      a2 = inbox.senders[f + 4]!
      a3 = inbox.senders[f + 5]!
      v6 = true
      if ((a0 | a1) === 0 && a2 === -65536) {
        // ::ffff:0:0/96 is an IPv4 client on a dual-stack socket. Treat it as the same IPv4 peer.
        a0 = a3
        a2 = a3 = 0
        v6 = false
      }
    }
    const action = words[w + 2]!
    if (action === ACTION_CONNECT) {
      if (words[w] !== PROTOCOL_ID_WORD0 || words[w + 1] !== PROTOCOL_ID_WORD1) {
        this.counts[BAD_PROTOCOL_ID]!++
        return 0
      }
      this.counts[CONNECTS]!++
      const ids = this.connectionIds
      ids.generateForAddress(a0, a1, a2, a3)
      const o = outbox.queuedCount * outbox.strideWords
      outbox.words[o] = ACTION_CONNECT
      outbox.words[o + 1] = words[w + 3]!
      outbox.words[o + 2] = ids.idLowWord
      outbox.words[o + 3] = ids.idHighWord
      return CONNECT_BYTES
    }
    if (!this.connectionIds.isValidForAddress(words[w]!, words[w + 1]!, a0, a1, a2, a3)) {
      this.counts[BAD_CONNECTION_ID]!++
      return 0
    }
    if (action === ACTION_ANNOUNCE) {
      this.prefetcher.passPrefetchedToAnnouncer(i)
      if (length < ANNOUNCE_BYTES)
        return this.writeError(outbox, words[w + 3]!, TRUNCATED_MESSAGE, TRUNCATED_REQUESTS)
      this.forwardingFlags = 0
      if (this.currentPasskeyMode !== PASSKEYS_OFF) {
        const reason = this.passkeys.authenticate(inbox, i)
        // BiglyBT joins over HTTP with its passkey, but may leave over UDP, where it cannot send one.
        const mayLeave =
          (reason === PASSKEY_NOT_SENT_OVER_UDP || reason === MISSING_CREDENTIAL) &&
          words[w + 20] === EVENT_STOPPED &&
          (this.isSharded || this.passkeys.isSenderInSwarm(inbox, i, a0, a1, a2, a3, v6))
        if (mayLeave) this.forwardingFlags = records.UNAUTHENTICATED_LEAVE_FLAG
        if (reason !== AUTH_ACCEPTED && !mayLeave) return this.writeAuthError(outbox, words[w + 3]!, reason)
      }
      return this.handleAnnounce(inbox, i, outbox, socket, a0, a1, a2, a3, v6)
    }
    if (action === ACTION_SCRAPE) return this.handleScrape(inbox, i, outbox, socket, a0, a1, v6)
    return this.writeError(outbox, words[w + 3]!, UNKNOWN_ACTION_MESSAGE, BAD_ACTION)
  }

  private handleAnnounce(
    inbox: Inbox,
    i: number,
    outbox: Outbox,
    socket: number,
    a0: number,
    a1: number,
    a2: number,
    a3: number,
    v6: boolean,
  ): number {
    const words = inbox.words
    const w = i * inbox.strideWords
    const transaction = words[w + 3]!
    const port = inbox.payloadUint16[w * 2 + 48]!
    const kind = v6 ? classifyIpv6Address(a0, a1, a2, a3) : classifyIpv4Address(a0)
    if (!this.isRetryingDatagram) this.countAnnounce(kind)
    if (kind === BOGON_ADDRESS || (kind === PRIVATE_ADDRESS && this.rejectPrivateIps))
      return this.writeAddressError(outbox, transaction, addressRejectionMessage(kind, v6, [a0, a1, a2, a3]))

    const maxPeers = v6 ? this.maxNumwantIpv6 : this.maxNumwantIpv4
    const numwant = swapBytes32(words[w + 23]!)
    let want = numwant < 0 ? this.numwantDefault : numwant
    if (want > maxPeers) want = maxPeers
    const event = words[w + 20]!
    let word0 = (port << 16) | (event === EVENT_STOPPED ? KIND_REMOVE_PEER : KIND_PUT_PEER)
    if ((words[w + 16]! | words[w + 17]!) === 0) word0 |= SEEDER_FLAG
    if (event === EVENT_COMPLETED) word0 |= COMPLETED_EVENT_FLAG
    else if (event === EVENT_STARTED) word0 |= STARTED_EVENT_FLAG
    if (v6) word0 |= IPV6_FLAG

    // Encode the announce for the Raft log directly in the next slot of the ring buffer to the replica
    // thread. If the announce changes nothing, the next request overwrites that slot.
    const ring = this.changeRing.words
    const at = this.changeRing.at(this.changeRing.tail)
    ring[at + 1] = a0 | 0
    if (v6) this.writeIpv6Tail(ring, at, a1, a2, a3)
    ring[at + 5] = words[w + 4]!
    ring[at + 6] = words[w + 5]!
    ring[at + 7] = words[w + 6]!
    ring[at + 8] = words[w + 7]!
    ring[at + 9] = words[w + 8]!
    const key = words[w + 22]!
    ring[at + 10] = hashPeerIdentity(
      words[w + 9]!,
      words[w + 10]!,
      words[w + 11]!,
      words[w + 12]!,
      words[w + 13]!,
      key,
    )
    ring[at + 11] = words[w + 9]!
    if (this.storesPeerDetails) word0 |= this.passkeys.copyPeerDetails(ring, at, words, w)
    ring[at] = word0

    return this.executeAnnounce(inbox, i, outbox, socket, want)
  }

  /** Executes or forwards the announce in the next slot of the change ring. Returns like `handle`. */
  private executeAnnounce(inbox: Inbox, i: number, outbox: Outbox, socket: number, want: number): number {
    const transaction = inbox.words[i * inbox.strideWords + 3]!
    const ring = this.changeRing.words
    const at = this.changeRing.at(this.changeRing.tail)
    const word0 = ring[at]!
    const v6 = (word0 & IPV6_FLAG) !== 0
    const families = v6 ? IPV6_PEERS_MASK : IPV4_PEERS_MASK
    const o = outbox.queuedCount * outbox.strideWords
    const { isSharded } = this
    if (isSharded && !this.admitLocalAnnounce(at))
      return this.forwardAnnounce(inbox, i, socket, want, families)
    const decision = this.announcer.announce(ring, at, want, families, outbox.payloadUint16, o * 2 + 10)
    if (isSharded && !this.forwarded!.queue.servesAdmittedAnnounce)
      return this.forwardAnnounce(inbox, i, socket, want, families)
    if (decision === ANNOUNCE_RENEWS_TIMESTAMP) this.queuePeerExpiryRefresh()
    else if (decision === ANNOUNCE_DENIED)
      return this.writeError(outbox, transaction, NOT_ALLOWED_MESSAGE, DENIED_TORRENT_ANNOUNCES)
    else if (decision !== ANNOUNCE_NO_UPDATE) {
      if (decision === ANNOUNCE_READ_CONFLICT && !this.isLastSwarmReadAttempt)
        return this.markDatagramForRetry()
      const isStorable = word0 >>> 16 !== 0 || this.announcer.needsCommitWithoutPort(ring, at)
      const verdict = isStorable
        ? (this.admission?.decide(ring, at, ring[at + 1]!, v6 ? ring[at + 2]! : 0, v6) ?? COMMIT_CHANGE)
        : SHED_CHANGE
      if (verdict === COMMIT_CHANGE)
        return this.queueAnnounceForCommit(inbox, i, outbox, socket, transaction, want, families)
      if (verdict === REJECT_CHANGE) return this.dropRateLimited()
      if (!this.announcer.buildResponse(ring, at, want, families, outbox.payloadUint16, o * 2 + 10))
        return this.isLastSwarmReadAttempt ? 0 : this.markDatagramForRetry()
      if (isStorable) return this.respondToShedJoin(outbox, o, transaction)
    }
    return this.writeAnnounceHeader(outbox, o, transaction, this.intervalFor(at))
  }

  private admitLocalAnnounce(at: number): boolean {
    return (
      !this.forwardsAllRequests &&
      this.forwardingFlags === 0 &&
      this.forwarded!.queue.admitLocalAnnounce(this.changeRing.words, at + CHANGE_INFO_HASH_OFFSET)
    )
  }

  /** Forwards the announce in the next slot of the change ring. Returns 0, as there is no response yet. */
  private forwardAnnounce(inbox: Inbox, i: number, socket: number, want: number, families: number): number {
    const { changeRing, forwarded } = this
    const options = (want << records.NUMWANT_SHIFT) | this.forwardingFlags | families
    const entry = this.tryQueueForOtherShard(changeRing.at(changeRing.tail), options, this.nowMs)
    if (entry >= 0) forwarded!.setRecipient(entry, inbox, i, socket)
    return 0
  }

  /** Forwards a pending announce whose torrent has moved to another shard since it arrived. */
  private forwardPendingAnnounce(slot: number): void {
    const { changeRing, forwarded, pendingCommits } = this
    const options =
      (pendingCommits.numwants[slot]! << records.NUMWANT_SHIFT) | pendingCommits.peerFamilyMasks[slot]!
    const entry = this.tryQueueForOtherShard(changeRing.at(slot), options, pendingCommits.arrivedMs[slot]!)
    if (entry >= 0) forwarded!.setRecipientOfCommit(entry, pendingCommits, slot)
  }

  /**
   * Queues and counts the announce at word `at` of the change ring. Returns its entry, or -1 if it is
   * dropped.
   */
  private tryQueueForOtherShard(at: number, options: number, arrivedMs: number): number {
    const entry = this.forwarded?.queue.tryQueueAnnounce(this.changeRing.words, at, options, arrivedMs) ?? -1
    this.counts[FORWARDED]!++
    if (entry < 0) this.counts[FORWARD_FAILURES]!++
    return entry
  }

  /** Queues the response that `forwarded.readNextResponse` has read, unless the client gets none. */
  respondToForwardedRequest(outbox: Outbox): void {
    const forwarded = this.forwarded!
    const length =
      forwarded.completedScrape === null
        ? this.writeForwardedResponse(forwarded.queue.response, forwarded.transactionId, outbox)
        : forwarded.writeScrapeResponse(outbox)
    if (length > 0) forwarded.queueResponse(outbox, length)
    else this.counts[FORWARD_FAILURES]!++
  }

  private writeForwardedResponse(response: Int32Array, transaction: number, outbox: Outbox): number {
    const status = response[records.RESPONSE_STATUS]!
    const detail = response[records.RESPONSE_DETAIL]!
    if (status === records.STATUS_DENIED)
      return this.writeError(outbox, transaction, NOT_ALLOWED_MESSAGE, DENIED_TORRENT_ANNOUNCES)
    if (status === records.STATUS_REFUSED)
      return this.writeError(outbox, transaction, TRY_AGAIN_MESSAGE, REJECTED_CHANGES)
    if (status === records.STATUS_UNAUTHORIZED) return this.writeAuthError(outbox, transaction, detail)
    if (status !== records.STATUS_OK) return 0
    const { announcer } = this
    const o = outbox.queuedCount * outbox.strideWords
    announcer.seeders = response[records.RESPONSE_SEEDERS]!
    announcer.leechers = response[records.RESPONSE_LEECHERS]!
    announcer.ipv4PeersWritten = response[records.RESPONSE_PEER_COUNTS]! & 0xffff
    announcer.ipv6PeersWritten = response[records.RESPONSE_PEER_COUNTS]! >>> 16
    const peerWords = records.peerWordCount(announcer.ipv4PeersWritten, announcer.ipv6PeersWritten)
    if (5 + peerWords > outbox.strideWords) return 0
    const out = outbox.words
    for (let j = 0; j < peerWords; j++) out[o + 5 + j] = response[records.RESPONSE_HEADER_WORDS + j]!
    return this.writeAnnounceHeader(outbox, o, transaction, detail)
  }

  /** Returns the interval, before jitter, for the announce at word `at` of the change ring. */
  private intervalFor(at: number): number {
    return this.announcer.isClientLonely
      ? this.lonelyPeers.intervalFor(this.changeRing.words, at, this.announceIntervalSeconds)
      : this.announceIntervalSeconds
  }

  private countAnnounce(addressClass: number): void {
    this.counts[ANNOUNCES]!++
    if (addressClass !== PUBLIC_ADDRESS) this.counts[PRIVATE_IP_ANNOUNCES]!++
  }

  private markDatagramForRetry(): number {
    if (!this.isRetryingDatagram) this.counts[SWARM_READ_CONFLICTS]!++
    this.lastDatagramNeedsRetry = true
    return 0
  }

  private dropRateLimited(): number {
    this.counts[RATE_LIMITED_DROPPED]!++
    return 0
  }

  private respondToShedJoin(outbox: Outbox, o: number, transaction: number): number {
    this.counts[RATE_LIMITED_NOT_STORED]!++
    return this.writeAnnounceHeader(
      outbox,
      o,
      transaction,
      Math.min(SHED_REANNOUNCE_SECONDS, this.announceIntervalSeconds),
    )
  }

  /** Writes the last three words of an IPv6 address into a change record. For IPv4 they are never read. */
  private writeIpv6Tail(ring: Int32Array, at: number, a1: number, a2: number, a3: number): void {
    ring[at + 2] = a1
    ring[at + 3] = a2
    ring[at + 4] = a3
  }

  private queuePeerExpiryRefresh(): void {
    this.counts[PEER_REFRESHES_QUEUED]!++
    if (this.peerRefreshRing.freeWordCount(1) > 0)
      this.peerRefreshRing.push(this.announcer.encodedPeerRefresh)
    else this.counts[PEER_REFRESHES_DROPPED]!++
  }

  /** Queues the announce for the Raft log and defers its response until it is committed. */
  private queueAnnounceForCommit(
    inbox: Inbox,
    i: number,
    outbox: Outbox,
    socket: number,
    transaction: number,
    want: number,
    families: number,
  ): number {
    if (this.isDiskFull) return this.writeError(outbox, transaction, TRY_AGAIN_MESSAGE, REJECTED_CHANGES)
    if (this.pendingCommits.isFull) {
      this.counts[DROPPED_COMMIT_QUEUE_FULL]!++
      return 0
    }
    this.counts[COMMITS_AWAITED]!++
    const sequence = this.changeRing.tail
    this.pendingCommits.add(sequence, inbox, i, socket, transaction, want, families, this.nowMs)
    this.changeRing.append(this.nowMs)
    return 0
  }

  /**
   * Writes the 20-byte header of an announce response, whose peers the Announcer has already written. Returns
   * the response length.
   */
  private writeAnnounceHeader(outbox: Outbox, o: number, transaction: number, baseInterval: number): number {
    const { announcer } = this
    let r = this.jitterRandomState
    r ^= r << 13
    r ^= r >>> 17
    r ^= r << 5
    this.jitterRandomState = r
    // Use 90 to 100 % of the interval, so that clients that arrived together do not return together.
    const interval = baseInterval - (((r >>> 16) * ((baseInterval / 10) | 0)) >>> 16)
    const out = outbox.words
    out[o] = ACTION_ANNOUNCE
    out[o + 1] = transaction | 0
    out[o + 2] = swapBytes32(interval)
    out[o + 3] = swapBytes32(announcer.leechers)
    out[o + 4] = swapBytes32(announcer.seeders)
    return 20 + announcer.ipv4PeersWritten * 6 + announcer.ipv6PeersWritten * 18
  }

  private handleScrape(
    inbox: Inbox,
    i: number,
    outbox: Outbox,
    socket: number,
    a0: number,
    a1: number,
    v6: boolean,
  ): number {
    const { words } = inbox
    const w = i * inbox.strideWords
    let n = ((inbox.lengths[i * 16 + 14]! - 16) / 20) | 0
    if (n === 0) return this.writeError(outbox, words[w + 3]!, TRUNCATED_MESSAGE, TRUNCATED_REQUESTS)
    if (n > this.maxScrapeHashes) n = this.maxScrapeHashes
    this.counts[SCRAPES]!++
    if (this.currentPasskeyMode === PASSKEYS_REQUIRED)
      return this.writeAuthError(outbox, words[w + 3]!, PASSKEY_NOT_SENT_OVER_UDP)
    if (this.isSharded) {
      const client = { address: { v6, words: [a0, a1] }, credentialNumber: 0 }
      this.counts[FORWARDED]!++
      if (!this.forwarded!.tryForwardScrape(inbox, i, n, socket, client, this.nowMs))
        this.counts[FORWARD_FAILURES]!++
      return 0
    }
    const { announcer } = this
    const out = outbox.words
    let o = outbox.queuedCount * outbox.strideWords
    out[o++] = ACTION_SCRAPE
    out[o++] = words[w + 3]!
    for (let j = 0; j < n; j++) {
      announcer.scrape(words, w + 4 + 5 * j)
      out[o++] = swapBytes32(announcer.seeders)
      out[o++] = swapBytes32(announcer.completed)
      out[o++] = swapBytes32(announcer.leechers)
    }
    return 8 + 12 * n
  }

  /**
   * Writes the error response for a rejected client address. Errors are sent only to senders with a valid
   * connection ID.
   */
  private writeAddressError(outbox: Outbox, transaction: number, reason: string): number {
    return this.writeError(outbox, transaction, encodeMessage(reason), REJECTED_ADDRESS)
  }

  private writeAuthError(outbox: Outbox, transaction: number, reason: number): number {
    // Without a lease, this replica may not know the newest passkeys.
    if (this.forwardsAllRequests) return 0
    return this.writeError(outbox, transaction, ENCODED_AUTH_FAILURE_MESSAGES[reason]!, REJECTED_PASSKEY)
  }

  private writeError(outbox: Outbox, transaction: number, text: Uint8Array, counter: number): number {
    this.counts[counter]!++
    this.counts[ERRORS]!++
    const o = outbox.queuedCount * outbox.strideWords
    outbox.words[o] = ACTION_ERROR
    outbox.words[o + 1] = transaction
    outbox.bytes.set(text, o * 4 + 8)
    return 8 + text.length
  }

  /**
   * Completes a pending announce whose commit result has arrived. Writes its response to the outbox's next
   * slot and returns the length, or 0 for no response. Frees the announce's slot, unless its swarm was being
   * modified; the slot is then queued for a retry.
   */
  respondToCommitResult(slot: number, outcome: number, outbox: Outbox): number {
    const { pendingCommits, counts } = this
    const transaction = pendingCommits.transactionIds[slot]!
    let length = 0
    if (this.nowMs - pendingCommits.arrivedMs[slot]! > this.requestTimeoutMs) counts[COMMIT_TIMEOUTS]!++
    else if (outcome === MOVED) this.forwardPendingAnnounce(slot)
    else if (outcome === APPLIED) {
      length = this.writeCommittedResponse(slot, transaction, outbox)
      const infoHashAt = this.changeRing.at(slot) + CHANGE_INFO_HASH_OFFSET
      if (this.forwarded?.queue.servesTorrent(this.changeRing.words, infoHashAt) === false)
        return this.respondToCommitResult(slot, MOVED, outbox)
      if (length === 0) {
        counts[SWARM_READ_CONFLICTS]!++
        pendingCommits.retrySlots[pendingCommits.responseRetryCount++] = slot
        return 0
      }
      counts[ANNOUNCES_COMMITTED]!++
    } else if (outcome === REFUSED)
      length = this.writeError(outbox, transaction, TRY_AGAIN_MESSAGE, REJECTED_CHANGES)
    else counts[UNKNOWN_COMMIT_RESULTS]!++
    if (length > 0)
      outbox.queueReplyToSavedAddress(
        pendingCommits.replyAddresses,
        slot * pendingCommits.wordsPerReplyAddress,
        length,
      )
    pendingCommits.freeSlot(slot)
    return length
  }

  /**
   * Builds the response to a committed announce from the swarm table and returns its length. Returns 0 if the
   * replica thread was modifying the swarm.
   */
  private writeCommittedResponse(slot: number, transaction: number, outbox: Outbox): number {
    const { pendingCommits } = this
    const o = outbox.queuedCount * outbox.strideWords
    const at = this.changeRing.at(slot)
    if (this.announcer.isTorrentDenied(this.changeRing.words, at))
      return this.writeError(outbox, transaction, NOT_ALLOWED_MESSAGE, DENIED_TORRENT_ANNOUNCES)
    this.prefetcher.passPrefetchedToAnnouncer(slot)
    const found = this.announcer.buildResponse(
      this.changeRing.words,
      at,
      pendingCommits.numwants[slot]!,
      pendingCommits.peerFamilyMasks[slot]!,
      outbox.payloadUint16,
      o * 2 + 10,
    )
    if (!found) return 0
    if (this.currentPasskeyMode !== PASSKEYS_OFF) {
      const reason = this.authenticator.resultAfterCommit(
        this.changeRing.words,
        at,
        this.announcer.isClientInSwarm,
      )
      if (reason !== AUTH_ACCEPTED) return this.writeAuthError(outbox, transaction, reason)
    }
    return this.writeAnnounceHeader(outbox, o, transaction, this.intervalFor(at))
  }
}
