// The UDP tracker protocol (BEP 15): decodes one datagram in place in the batch buffers, passes it to the
// announce pipeline, and encodes the outcome. This is the hot path and allocates nothing per packet. To
// prevent amplification, a sender without a valid connection ID never gets more bytes than it sent. The `ip`
// field is ignored, and BEP 41 options are read only if passkeys are enabled (passkeys.ts).
//
// Without a lease, announces and scrapes get no response. An error would stop libtorrent from trying the next
// address, and aria2 and rTorrent from resending.

import { SOCKADDR, SOCKADDR_WORDS } from '@skep/native/sockaddr.ts'
import * as compact from '@skep/wire/bittorrent/compact.ts'
import * as udpTracker from '@skep/wire/tracker/udp-tracker.ts'
import { AUTH_FAILURE_MESSAGES } from '../../../announce/auth/rejections.ts'
import { ANNOUNCE_REQUEST, MULTICAST, SCRAPE_REQUEST, UDP } from '../../../announce/counts.ts'
import type { Outcome } from '../../../announce/outcomes.ts'
import * as outcomes from '../../../announce/outcomes.ts'
import { AnnouncePipeline, type PipelineOptions } from '../../../announce/pipeline.ts'
import { AnnounceRequest } from '../../../announce/request.ts'
import { readAnnounceResponse, requestFlagsOf } from '../../../shard/forward/records.ts'
import { ConnectionIds } from '../../../swarm/credentials/connection-id.ts'
import { IPV4_PEERS, IPV6_PEERS } from '../../../swarm/queries/announce.ts'
import * as torrent from '../../../swarm/records/torrent.ts'
import * as change from '../../../swarm/table/change.ts'
import type { ChangeCommitResult } from '../../../threads/outcome.ts'
import type { ChangeRing } from '../../../threads/ring.ts'
import {
  BAD_ACTION,
  BAD_CONNECTION_ID,
  BAD_PROTOCOL_ID,
  CONNECTS,
  DATAGRAMS_TOO_SHORT,
  DROPPED_CONNECTS,
  ERRORS,
  FORWARDED,
  SWARM_READ_CONFLICTS,
  type UdpCounterArray,
} from '../socket/counters.ts'
import type { Inbox, Outbox } from '../socket/slots.ts'
import * as bep15 from './constants.ts'
import type { ForwardedRequests } from './forwarded.ts'
import { UrlDataReader } from './passkeys.ts'
import type { PendingCommits } from './pending.ts'
import { UdpPrefetcher } from './prefetch.ts'

const { ipv4Address: IPV4_ADDRESS, ipv6Address: IPV6_ADDRESS } = SOCKADDR

const { PEER4_BYTES, PEER6_BYTES } = compact
const { ANNOUNCE_BYTES, ANNOUNCE_RESPONSE_BYTES, CONNECT_BYTES, MAX_SCRAPE_HASHES } = udpTracker
const { SCRAPE_ENTRY_BYTES, SCRAPE_HEAD_BYTES, SCRAPE_RESPONSE_BYTES } = udpTracker
const { CHANGE_ADDRESS_OFFSET, hashPeerIdentity } = change
const CHANGE = change.CHANGE.offsets
const { REQUEST, RESPONSE } = bep15
const { INFO_HASH_WORDS, PEER_ID_WORDS, TOTALS_WORDS } = torrent
const { COMPLETED_EVENT_FLAG, IPV6_FLAG, KIND_PUT_PEER, KIND_REMOVE_PEER, SEEDER_FLAG, STARTED_EVENT_FLAG } =
  change
const { AWAIT_COMMIT, FORWARD, isSuccess, RETRY_READ } = outcomes
const { ACTION_ANNOUNCE, ACTION_CONNECT, ACTION_ERROR, EVENT_COMPLETED, EVENT_STARTED, EVENT_STOPPED } = bep15
const { looksLikeConnect, PROTOCOL_ID_WORD1, PROTOCOL_ID_WORD0, ACTION_SCRAPE, swapBytes32 } = bep15

/** qbit-manage deletes a torrent whose tracker error has the word "truncated". */
const TRUNCATED_MESSAGE = 'incomplete announce or scrape request'

export type PacketHandlerOptions = Omit<PipelineOptions, 'commitQueue'> & {
  readonly changeRing: ChangeRing
  readonly pendingCommits: PendingCommits
  readonly counts: UdpCounterArray
  /** Maximum response size in bytes. Must be even. */
  readonly maxResponseBytes: number
  /** The requests for other shards. If absent, this shard must own every torrent. */
  readonly forwarded?: ForwardedRequests | null
}

export class PacketHandler {
  declare readonly pipeline: AnnouncePipeline
  declare readonly forwarded: ForwardedRequests | null
  declare readonly prefetcher: UdpPrefetcher
  declare private readonly connectionIds: ConnectionIds
  declare private readonly changeRing: ChangeRing
  declare private readonly pendingCommits: PendingCommits
  declare private readonly counts: UdpCounterArray
  declare private readonly maxIpv4Peers: number
  declare private readonly maxIpv6Peers: number
  declare private readonly maxScrapeHashes: number
  declare private readonly request: AnnounceRequest
  private readonly urlData = new UrlDataReader()
  /** The index of the socket that carries multicast requests, or -1. */
  multicastSocket = -1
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
  private nowMs = 0

  constructor(options: PacketHandlerOptions) {
    const { store, changeRing, pendingCommits, maxResponseBytes } = options
    this.pipeline = new AnnouncePipeline({ ...options, commitQueue: pendingCommits })
    this.forwarded = options.forwarded ?? null
    this.prefetcher = new UdpPrefetcher({ store, changeRing, announcer: this.pipeline.announcer })
    this.connectionIds = new ConnectionIds(store)
    this.changeRing = changeRing
    this.pendingCommits = pendingCommits
    this.counts = options.counts
    this.maxIpv4Peers = Math.floor((maxResponseBytes - ANNOUNCE_RESPONSE_BYTES) / PEER4_BYTES)
    this.maxIpv6Peers = Math.floor((maxResponseBytes - ANNOUNCE_RESPONSE_BYTES) / PEER6_BYTES)
    const maxScrapeEntries = Math.floor((maxResponseBytes - SCRAPE_RESPONSE_BYTES) / SCRAPE_ENTRY_BYTES)
    this.maxScrapeHashes = Math.min(MAX_SCRAPE_HASHES, maxScrapeEntries)
    this.request = new AnnounceRequest(changeRing.words, new Uint16Array(0), 0)
    this.request.credential = this.urlData.credential
  }

  /** Sets the current time and reads the replica's state. Call once per batch. */
  beginBatch(nowMs: number): void {
    this.nowMs = nowMs
    this.pipeline.beginBatch(nowMs)
    this.connectionIds.reloadKeysAndTime(nowMs)
  }

  /**
   * True if datagram `i` is a connect request that can be served. That needs only the connection ID key, and
   * no leader or lease, because an ID reveals nothing about a swarm.
   */
  canServeAsConnectRequest(inbox: Inbox, i: number): boolean {
    return this.connectionIds.hasKey && looksLikeConnect(inbox, i)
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
    const length = inbox.lengthOf(i)
    const words = inbox.words
    const w = i * inbox.strideWords
    if (length < CONNECT_BYTES) {
      // A negative length marks a datagram that was already dropped or deferred (filter/sender-filter.ts), so
      // it does not count as too short.
      if (length >= 0) this.counts[DATAGRAMS_TOO_SHORT]!++
      return 0
    }
    // a0 to a3 are the words of the sender's address. An IPv4 address needs only a0.
    const f = i * SOCKADDR_WORDS
    let a0 = inbox.senders[f + IPV4_ADDRESS]!
    let a1 = 0
    let a2 = 0
    let a3 = 0
    let v6 = false
    if (inbox.family === 6) {
      a0 = inbox.senders[f + IPV6_ADDRESS]!
      a1 = inbox.senders[f + IPV6_ADDRESS + 1]!
      a2 = inbox.senders[f + IPV6_ADDRESS + 2]!
      a3 = inbox.senders[f + IPV6_ADDRESS + 3]!
      v6 = true
      if ((a0 | a1) === 0 && a2 === -65536) {
        // ::ffff:0:0/96 is an IPv4 client on a dual-stack socket. Treat it as the same IPv4 peer.
        a0 = a3
        a2 = a3 = 0
        v6 = false
      }
    }
    const action = words[w + REQUEST.action]!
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
      outbox.words[o + RESPONSE.transactionId] = words[w + REQUEST.transactionId]!
      outbox.words[o + RESPONSE.connectionId] = ids.idLowWord
      outbox.words[o + RESPONSE.connectionId + 1] = ids.idHighWord
      return CONNECT_BYTES
    }
    if (!this.connectionIds.isValidForAddress(words[w]!, words[w + 1]!, a0, a1, a2, a3)) {
      this.counts[BAD_CONNECTION_ID]!++
      return 0
    }
    if (action !== ACTION_ANNOUNCE && action !== ACTION_SCRAPE) {
      this.counts[BAD_ACTION]!++
      return this.writeError(outbox, words[w + REQUEST.transactionId]!, 'unknown action')
    }
    // Decode the request directly into the next slot of the ring buffer to the replica thread. If it changes
    // nothing, the next request overwrites that slot.
    const ring = this.changeRing.words
    const at = this.changeRing.at(this.changeRing.tail)
    ring[at] = v6 ? IPV6_FLAG : 0
    const address = at + CHANGE_ADDRESS_OFFSET
    ring[address] = a0
    ring[address + 1] = a1
    ring[address + 2] = a2
    ring[address + 3] = a3
    return action === ACTION_ANNOUNCE
      ? this.handleAnnounce(inbox, i, outbox, socket, at)
      : this.handleScrape(inbox, i, outbox, socket, at)
  }

  /** The change record at word `at` of the ring already has the sender's address. */
  private handleAnnounce(inbox: Inbox, i: number, outbox: Outbox, socket: number, at: number): number {
    const { pipeline, request, changeRing } = this
    const { words } = inbox
    const w = i * inbox.strideWords
    const transaction = words[w + REQUEST.transactionId]!
    this.prefetcher.passPrefetchedToAnnouncer(i)
    if (inbox.lengthOf(i) < ANNOUNCE_BYTES)
      return this.encodeAnnounce(outcomes.INVALID, outbox, socket, transaction)
    decodeAnnounce(words, w, changeRing.words, at)
    this.prepareRequest(at, swapBytes32(words[w + REQUEST.numwant]!), this.nowMs, outbox)
    const hasUrlData = pipeline.checksCredentials && this.urlData.read(inbox, i)

    const result = pipeline.announce(request)
    if (result === AWAIT_COMMIT) {
      this.pendingCommits.add(changeRing.tail, inbox, i, socket, transaction, request.numwant, this.nowMs)
      changeRing.append(this.nowMs)
    } else if (result === FORWARD) {
      const entry = this.tryForwardAnnounce(socket)
      if (entry >= 0) this.forwarded!.setRecipient(entry, inbox, i, socket)
    } else if (result === RETRY_READ) {
      if (!this.isRetryingDatagram) this.counts[SWARM_READ_CONFLICTS]!++
      this.lastDatagramNeedsRetry = true
    } else if (result !== outcomes.AWAIT_LEASE)
      return this.encodeAnnounce(result, outbox, socket, transaction, hasUrlData)
    return 0
  }

  /** Points `request` at the change record at word `at` of the ring, and at the outbox's next slot. */
  private prepareRequest(at: number, numwant: number, arrivedMs: number, outbox: Outbox): void {
    const { request } = this
    const word0 = request.words[at]!
    const v6 = (word0 & IPV6_FLAG) !== 0
    request.at = at
    request.addressAt = at + CHANGE_ADDRESS_OFFSET
    request.isIpv6 = v6
    request.arrivedMs = arrivedMs
    request.mayLeaveWithoutPasskey = change.isLeave(word0)
    request.mayRetryRead = !this.isLastSwarmReadAttempt
    request.numwant = numwant
    request.maxPeers = v6 ? this.maxIpv6Peers : this.maxIpv4Peers
    request.families = v6 ? IPV6_PEERS : IPV4_PEERS
    request.peers = outbox.payloadUint16
    request.peersAt = (outbox.queuedCount * outbox.strideWords + RESPONSE.peers) * 2
  }

  /** Queues `request` for the shard that owns its torrent. Returns its entry, or -1 if it is dropped. */
  private tryForwardAnnounce(socket: number): number {
    const { request } = this
    const { words, at, arrivedMs } = request
    const entry = this.forwarded?.queue.tryQueueAnnounce(words, at, requestFlagsOf(request), arrivedMs) ?? -1
    if (entry < 0) this.count(ANNOUNCE_REQUEST, socket, outcomes.BUSY)
    else this.counts[FORWARDED]!++
    return entry
  }

  /** Queues the response that `forwarded.readNextResponse` has read, unless the client gets none. */
  respondToForwardedRequest(outbox: Outbox, socket: number): void {
    const forwarded = this.forwarded!
    let length: number
    if (forwarded.completedScrape === null) {
      const peersAt = outbox.queuedCount * outbox.strideWords + RESPONSE.peers
      const outcome = readAnnounceResponse(forwarded.queue.response, this.pipeline, outbox.words, peersAt)
      length = this.encodeAnnounce(outcome, outbox, socket, forwarded.transactionId)
    } else {
      length = forwarded.writeScrapeResponse(outbox)
      this.count(SCRAPE_REQUEST, socket, length > 0 ? outcomes.SERVED : outcomes.SHARD_UNAVAILABLE)
    }
    if (length > 0) forwarded.queueResponse(outbox, length)
  }

  /**
   * Completes a pending announce whose commit result has arrived. Queues its response in the outbox and
   * returns the length, or 0 for no response. Frees the announce's slot, unless its swarm was being modified;
   * the slot is then queued for a retry.
   */
  respondToCommitResult(slot: number, commitResult: ChangeCommitResult, outbox: Outbox): number {
    const { pendingCommits } = this
    const socket = pendingCommits.socketIndexes[slot]!
    this.prepareRequest(
      this.changeRing.at(slot),
      pendingCommits.numwants[slot]!,
      pendingCommits.arrivedMs[slot]!,
      outbox,
    )
    this.prefetcher.passPrefetchedToAnnouncer(slot)
    const result = this.pipeline.afterCommit(this.request, commitResult)
    let length = 0
    if (result === RETRY_READ) {
      this.counts[SWARM_READ_CONFLICTS]!++
      pendingCommits.retrySlots[pendingCommits.responseRetryCount++] = slot
      return 0
    }
    if (result === FORWARD) {
      const entry = this.tryForwardAnnounce(socket)
      if (entry >= 0) this.forwarded!.setRecipientOfCommit(entry, pendingCommits, slot)
    } else length = this.encodeAnnounce(result, outbox, socket, pendingCommits.transactionIds[slot]!)
    const { replyAddresses, wordsPerReplyAddress } = pendingCommits
    if (length > 0) outbox.queueReplyToSavedAddress(replyAddresses, slot * wordsPerReplyAddress, length)
    pendingCommits.freeSlot(slot)
    return length
  }

  /** Counts an outcome and writes its response, whose peers are already in place. Returns the length. */
  private encodeAnnounce(
    outcome: Outcome,
    outbox: Outbox,
    socket: number,
    transaction: number,
    hasUrlData = false,
  ): number {
    this.count(ANNOUNCE_REQUEST, socket, outcome)
    if (!isSuccess(outcome)) return this.encodeFailure(outcome, outbox, transaction, hasUrlData)
    const { announcer, intervalSeconds } = this.pipeline
    const out = outbox.words
    const o = outbox.queuedCount * outbox.strideWords
    out[o] = ACTION_ANNOUNCE
    out[o + RESPONSE.transactionId] = transaction
    out[o + RESPONSE.interval] = swapBytes32(intervalSeconds)
    out[o + RESPONSE.leechers] = swapBytes32(announcer.leechers)
    out[o + RESPONSE.seeders] = swapBytes32(announcer.seeders)
    const peerBytes = announcer.ipv4PeersWritten * PEER4_BYTES + announcer.ipv6PeersWritten * PEER6_BYTES
    return ANNOUNCE_RESPONSE_BYTES + peerBytes
  }

  private handleScrape(inbox: Inbox, i: number, outbox: Outbox, socket: number, at: number): number {
    const { pipeline, request } = this
    const { words } = inbox
    const w = i * inbox.strideWords
    const hashBytes = inbox.lengthOf(i) - SCRAPE_HEAD_BYTES
    const count = Math.min((hashBytes / (4 * INFO_HASH_WORDS)) | 0, this.maxScrapeHashes)
    this.prepareRequest(at, 0, this.nowMs, outbox)
    // BEP 41 does not cover scrapes, so they cannot carry a passkey.
    this.urlData.credential.clear()
    const result =
      count === 0 ? outcomes.INVALID : pipeline.admit(request, words, w + REQUEST.infoHash, count)
    if (result === outcomes.AWAIT_LEASE) return 0
    if (result !== outcomes.ADMITTED) {
      this.count(SCRAPE_REQUEST, socket, result)
      return this.encodeFailure(result, outbox, words[w + REQUEST.transactionId]!, false)
    }
    if (pipeline.routes.isSharded) {
      const address = {
        v6: request.isIpv6,
        words: request.words.subarray(request.addressAt, request.addressAt + 2),
      }
      if (
        this.forwarded!.tryForwardScrape(
          inbox,
          i,
          count,
          socket,
          { address, credentialNumber: 0 },
          this.nowMs,
        )
      )
        this.counts[FORWARDED]!++
      else this.count(SCRAPE_REQUEST, socket, outcomes.BUSY)
      return 0
    }
    this.count(SCRAPE_REQUEST, socket, outcomes.SERVED)
    const { announcer } = pipeline
    const out = outbox.words
    let o = outbox.queuedCount * outbox.strideWords
    out[o++] = ACTION_SCRAPE
    out[o++] = words[w + REQUEST.transactionId]!
    for (let j = 0; j < count; j++) {
      announcer.scrape(words, w + REQUEST.infoHash + INFO_HASH_WORDS * j)
      out[o++] = swapBytes32(announcer.seeders)
      out[o++] = swapBytes32(announcer.completed)
      out[o++] = swapBytes32(announcer.leechers)
    }
    return SCRAPE_RESPONSE_BYTES + SCRAPE_ENTRY_BYTES * count
  }

  /** Counts datagram `i`, which the caller drops with this outcome. */
  countDropped(inbox: Inbox, i: number, socket: number, outcome: Outcome): void {
    const action = inbox.words[i * inbox.strideWords + REQUEST.action]
    if (action === ACTION_ANNOUNCE) this.count(ANNOUNCE_REQUEST, socket, outcome)
    else if (action === ACTION_SCRAPE) this.count(SCRAPE_REQUEST, socket, outcome)
    else this.counts[DROPPED_CONNECTS]!++
  }

  private count(kind: number, socket: number, outcome: Outcome): void {
    this.pipeline.requestCounts.add(kind, socket === this.multicastSocket ? MULTICAST : UDP, outcome)
  }

  /**
   * Writes the error response for a failure and returns its length. A brief failure gets no response, because
   * clients retransmit within seconds but wait for minutes after an error.
   */
  private encodeFailure(outcome: Outcome, outbox: Outbox, transaction: number, hasUrlData: boolean): number {
    const { pipeline } = this
    if (outcomes.isBriefFailure(outcome)) return 0
    if (outcome === outcomes.INVALID) return this.writeError(outbox, transaction, TRUNCATED_MESSAGE)
    if (outcome === outcomes.UNAUTHORIZED && pipeline.authFailure === 'missing credential' && !hasUrlData)
      return this.writeError(outbox, transaction, AUTH_FAILURE_MESSAGES['no passkey over UDP']!)
    return this.writeError(outbox, transaction, pipeline.failureMessage(this.request, outcome))
  }

  /** Errors are sent only to senders with a valid connection ID. `text` must be ASCII. */
  private writeError(outbox: Outbox, transaction: number, text: string): number {
    this.counts[ERRORS]!++
    const o = outbox.queuedCount * outbox.strideWords
    outbox.words[o] = ACTION_ERROR
    outbox.words[o + RESPONSE.transactionId] = transaction
    for (let j = 0; j < text.length; j++) outbox.bytes[(o + RESPONSE.message) * 4 + j] = text.charCodeAt(j)
    return RESPONSE.message * 4 + text.length
  }
}

/**
 * Copies the announce at words[w] into the change record at ring[at] (swarm/table/change.ts), which already
 * has the address and its flag.
 */
function decodeAnnounce(words: Int32Array, w: number, ring: Int32Array, at: number): void {
  const event = words[w + REQUEST.event]!
  const key = words[w + REQUEST.key]!
  let word0 = (words[w + REQUEST.port]! << 16) | (event === EVENT_STOPPED ? KIND_REMOVE_PEER : KIND_PUT_PEER)
  if ((words[w + REQUEST.left]! | words[w + REQUEST.left + 1]!) === 0) word0 |= SEEDER_FLAG
  if (event === EVENT_COMPLETED) word0 |= COMPLETED_EVENT_FLAG
  else if (event === EVENT_STARTED) word0 |= STARTED_EVENT_FLAG
  ring[at]! |= word0
  const id = w + REQUEST.peerId
  for (let j = 0; j < INFO_HASH_WORDS; j++) ring[at + CHANGE.infoHash + j] = words[w + REQUEST.infoHash + j]!
  ring[at + CHANGE.identityTag] = hashPeerIdentity(
    words[id]!,
    words[id + 1]!,
    words[id + 2]!,
    words[id + 3]!,
    words[id + 4]!,
    key,
  )
  for (let j = 0; j < PEER_ID_WORDS; j++) ring[at + CHANGE.peerId + j] = words[id + j]!
  ring[at + CHANGE.key] = key
  for (let j = 0; j < TOTALS_WORDS; j++) ring[at + CHANGE.downloaded + j] = words[w + REQUEST.downloaded + j]!
}
