// The UDP tracker protocol (BEP 15): handles one datagram in place in the batch buffers. This is the hot path
// and allocates nothing per packet. To prevent amplification, a sender without a valid connection ID never
// gets more bytes than it sent. The `ip` field is ignored, and BEP 41 options are read only if passkeys are
// enabled (passkeys.ts).

import { ANNOUNCE_BYTES, CONNECT_BYTES, MAX_SCRAPE_HASHES } from '@skep/wire/tracker/udp-tracker.ts'
import { RATE_LIMITED_INTERVAL_SECONDS, type RateLimiter } from '../../../ratelimit/rate-limiter.ts'
import type { ConnectionIds } from '../../../swarm/credentials/connection-id.ts'
import { PASSKEYS_OFF, PASSKEYS_REQUIRED } from '../../../swarm/credentials/credentials.ts'
import { maxPeersPerAddress } from '../../../swarm/peers/address-limit.ts'
import { type Announcer, BUSY, DENIED, NONE, REFRESH } from '../../../swarm/queries/announce.ts'
import {
  addressClass4,
  addressClass6,
  addressRejectionMessage,
  BOGON,
  PRIVATE,
  PUBLIC,
} from '../../../swarm/table/address.ts'
import * as change from '../../../swarm/table/change.ts'
import type { Store } from '../../../swarm/table/store.ts'
import { APPLIED, REFUSED } from '../../../threads/outcome.ts'
import type { ChangeRing, WordRing } from '../../../threads/ring.ts'
import { Authenticator } from '../../auth/authenticator.ts'
import { ADMITTED, MISSING_OVER_UDP } from '../../auth/rejections.ts'
import {
  ANNOUNCES,
  BAD_ACTION,
  BAD_CONNECTION_ID,
  BAD_MAGIC,
  BUSY_SWARMS,
  COMMIT_TIMEOUTS,
  COMMITS_AWAITED,
  COMMITTED,
  CONNECTS,
  type Counts,
  DENIALS,
  ERRORS,
  MALFORMED,
  NOT_STORED,
  PENDING_FULL,
  PRIVATE_ANNOUNCES,
  REFRESHES_DROPPED,
  REFRESHES_QUEUED,
  REJECTED_ADDRESS,
  REJECTED_CHANGES,
  REJECTED_PASSKEY,
  SCRAPES,
  TOO_SHORT,
  UNKNOWN_OUTCOMES,
} from '../socket/counters.ts'
import { ADDRESS_WORDS, type Inbox, type Outbox } from '../socket/slots.ts'
import * as bep15 from './constants.ts'
import { AUTH_ERRORS, UdpPasskeys } from './passkeys.ts'
import type { PendingCommits } from './pending.ts'
import { UdpPrefetcher } from './prefetch.ts'

const { COMPLETED, IPV6, LEAVE, PUT, peerTag, SEEDER, STARTED } = change
const { ANNOUNCE, CONNECT, ERROR, EVENT_COMPLETED, EVENT_STARTED, EVENT_STOPPED } = bep15
const { looksLikeConnect, MAGIC_HI, MAGIC_LO, SCRAPE, swapBytes32 } = bep15

/** Bit masks that tell the Announcer which address family of peers to return. */
const IPV4_ONLY = 1
const IPV6_ONLY = 2

const encodeMessage = (text: string): Uint8Array => new TextEncoder().encode(text)
const TRUNCATED_MESSAGE = encodeMessage('truncated announce or scrape request')
const UNKNOWN_ACTION_MESSAGE = encodeMessage('unknown action')
const NOT_ALLOWED_MESSAGE = encodeMessage('info_hash not allowed')
const TRY_AGAIN_MESSAGE = encodeMessage('tracker cannot store this now, try again')

export type PacketHandlerOptions = {
  readonly store: Store
  readonly announcer: Announcer
  readonly ids: ConnectionIds
  readonly ring: ChangeRing
  readonly refreshes: WordRing
  readonly pending: PendingCommits
  readonly counts: Counts
  /** Seed for the interval jitter. Any number works. */
  readonly seed: number
  /** Maximum response size in bytes. Must be even. */
  readonly maxResponseBytes: number
  /** A request that waits for its commit gets no response after this many milliseconds. */
  readonly requestTimeoutMs: number
  /** The rate limiter for changes. Null disables rate limiting. */
  readonly rateLimiter: RateLimiter | null
}

export class PacketHandler {
  declare private readonly store: Store
  declare private readonly announcer: Announcer
  declare private readonly ids: ConnectionIds
  declare private readonly ring: ChangeRing
  declare private readonly refreshes: WordRing
  declare private readonly pending: PendingCommits
  declare private readonly counts: Counts
  declare private readonly requestTimeoutMs: number
  declare private readonly rateLimiter: RateLimiter | null
  declare private readonly maxPeers4: number
  declare private readonly maxPeers6: number
  declare private readonly maxScrapeHashes: number
  declare private readonly authenticator: Authenticator
  declare private readonly passkeys: UdpPasskeys
  /** The passkey mode (the `passkeys` setting). */
  private currentPasskeyMode = PASSKEYS_OFF
  /** True if change records include peer_id, key and transfer totals. */
  private recordsDetails = false
  /**
   * Set by `handle` if the replica thread was modifying the requested swarm. The caller should retry the
   * datagram shortly.
   */
  postponed = false
  /** Set by the caller when it retries a postponed datagram, so that the metrics do not count it twice. */
  isRetry = false
  /**
   * Set by the caller for the last retry of a postponed announce. If the swarm is still being modified, the
   * announce goes through the Raft log.
   */
  isLastRetry = false
  declare readonly prefetcher: UdpPrefetcher
  declare private jitterRandomState: number
  private nowMs = 0
  private intervalSeconds = 1800
  private storeFull = false
  private rejectPrivate = false
  private numwantDefault = 50
  private numwantMax4 = 200
  private numwantMax6 = 200

  constructor(options: PacketHandlerOptions) {
    this.store = options.store
    this.announcer = options.announcer
    this.ids = options.ids
    this.ring = options.ring
    this.refreshes = options.refreshes
    this.pending = options.pending
    this.counts = options.counts
    this.requestTimeoutMs = options.requestTimeoutMs
    this.rateLimiter = options.rateLimiter
    this.maxPeers4 = Math.floor((options.maxResponseBytes - 20) / 6)
    this.maxPeers6 = Math.floor((options.maxResponseBytes - 20) / 18)
    this.maxScrapeHashes = Math.min(MAX_SCRAPE_HASHES, Math.floor((options.maxResponseBytes - 8) / 12))
    this.prefetcher = new UdpPrefetcher(options)
    this.authenticator = new Authenticator(options.store)
    this.passkeys = new UdpPasskeys(options.store, this.authenticator)
    this.jitterRandomState = options.seed | 0 || 88172645
    this.readSettings()
  }

  /**
   * Sets the current time and the announce interval. `storeFull` rejects all changes because nothing can be
   * stored. Call once per batch.
   */
  begin(nowMs: number, intervalSeconds: number, graceWindows: number, storeFull: boolean): void {
    this.nowMs = nowMs
    this.intervalSeconds = intervalSeconds
    this.storeFull = storeFull
    // Workers start before the cluster is bootstrapped. Until then all settings are zero and no client would
    // get peers.
    if (this.numwantMax4 === 0) this.readSettings()
    this.ids.refresh(graceWindows, nowMs)
    this.rateLimiter?.update(nowMs, this.pending.count)
  }

  /** Reloads the replicated settings. Call twice per second. */
  readSettings(): void {
    this.authenticator.refresh()
    this.currentPasskeyMode = this.authenticator.mode
    this.recordsDetails = this.currentPasskeyMode !== PASSKEYS_OFF || this.store.buffers.limits.details
    const { numwantDefault, numwantMax, allowPrivate } = this.store.settings
    this.numwantDefault = numwantDefault
    this.numwantMax4 = Math.min(numwantMax, this.maxPeers4)
    this.numwantMax6 = Math.min(numwantMax, this.maxPeers6)
    this.rejectPrivate = allowPrivate === 'off'
    if (this.rateLimiter !== null) this.rateLimiter.maxChangesPerAddress = maxPeersPerAddress(this.store)
  }

  /**
   * True if datagram `i` is a connect request that can be served. That needs only the connection ID key, and
   * no leader or lease, because an ID reveals nothing about a swarm.
   */
  isConnect(inbox: Inbox, i: number): boolean {
    return this.ids.hasKey && looksLikeConnect(inbox, i)
  }

  get idsKnown(): boolean {
    return this.ids.hasKey
  }

  /** Records that connection IDs are being issued while this replica has no read lease. */
  noteUnleasedConnects(): void {
    this.ids.markProvisional()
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
      // A negative length means that tracker/frontend/udp/filter/sender-filter.ts has removed and counted the
      // datagram.
      if (length >= 0) this.counts[TOO_SHORT]!++
      return 0
    }
    const f = i * ADDRESS_WORDS
    let a0 = inbox.from[f + 1]!
    let a1 = 0
    let a2 = 0
    let a3 = 0
    let v6 = false
    if (inbox.family === 6) {
      a0 = inbox.from[f + 2]!
      a1 = inbox.from[f + 3]!
      a2 = inbox.from[f + 4]!
      a3 = inbox.from[f + 5]!
      v6 = true
      if ((a0 | a1) === 0 && a2 === -65536) {
        // ::ffff:0:0/96 is an IPv4 client on a dual-stack socket. Treat it as the same IPv4 peer.
        a0 = a3
        a2 = a3 = 0
        v6 = false
      }
    }
    const action = words[w + 2]!
    if (action === CONNECT) {
      if (words[w] !== MAGIC_LO || words[w + 1] !== MAGIC_HI) {
        this.counts[BAD_MAGIC]!++
        return 0
      }
      this.counts[CONNECTS]!++
      const ids = this.ids
      ids.generate(a0, a1, a2, a3)
      const o = outbox.count * outbox.strideWords
      outbox.words[o] = CONNECT
      outbox.words[o + 1] = words[w + 3]!
      outbox.words[o + 2] = ids.lo
      outbox.words[o + 3] = ids.hi
      return CONNECT_BYTES
    }
    if (!this.ids.check(words[w]!, words[w + 1]!, a0, a1, a2, a3)) {
      this.counts[BAD_CONNECTION_ID]!++
      return 0
    }
    if (action === ANNOUNCE) {
      this.prefetcher.applyHints(i)
      if (length < ANNOUNCE_BYTES) return this.writeError(outbox, words[w + 3]!, TRUNCATED_MESSAGE, MALFORMED)
      if (this.currentPasskeyMode !== PASSKEYS_OFF) {
        const reason = this.passkeys.authenticate(inbox, i)
        if (reason !== ADMITTED) return this.writeAuthError(outbox, words[w + 3]!, reason)
      }
      return this.announce(inbox, i, outbox, socket, a0, a1, a2, a3, v6)
    }
    if (action === SCRAPE) return this.scrape(words, w, length, outbox)
    return this.writeError(outbox, words[w + 3]!, UNKNOWN_ACTION_MESSAGE, BAD_ACTION)
  }

  private announce(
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
    const port = inbox.halves[w * 2 + 48]!
    const kind = v6 ? addressClass6(a0, a1, a2, a3) : addressClass4(a0)
    if (!this.isRetry) this.countAnnounce(kind)
    if (kind === BOGON || (kind === PRIVATE && this.rejectPrivate))
      return this.writeAddressError(outbox, transaction, addressRejectionMessage(kind, v6, [a0, a1, a2, a3]))

    const maxPeers = v6 ? this.numwantMax6 : this.numwantMax4
    const numwant = swapBytes32(words[w + 23]!)
    let want = numwant < 0 ? this.numwantDefault : numwant
    if (want > maxPeers) want = maxPeers
    const event = words[w + 20]!
    let word0 = (port << 16) | (event === EVENT_STOPPED ? LEAVE : PUT)
    if ((words[w + 16]! | words[w + 17]!) === 0) word0 |= SEEDER
    if (event === EVENT_COMPLETED) word0 |= COMPLETED
    else if (event === EVENT_STARTED) word0 |= STARTED
    if (v6) word0 |= IPV6

    // Build the change record directly in the next slot of the ring to the replica thread. If the announce
    // changes nothing, the next request overwrites it.
    const ring = this.ring.words
    const at = this.ring.at(this.ring.tail)
    ring[at + 1] = a0 | 0
    if (v6) this.writeIpv6Tail(ring, at, a1, a2, a3)
    ring[at + 5] = words[w + 4]!
    ring[at + 6] = words[w + 5]!
    ring[at + 7] = words[w + 6]!
    ring[at + 8] = words[w + 7]!
    ring[at + 9] = words[w + 8]!
    const key = words[w + 22]!
    ring[at + 10] = peerTag(
      words[w + 9]!,
      words[w + 10]!,
      words[w + 11]!,
      words[w + 12]!,
      words[w + 13]!,
      key,
    )
    if (this.recordsDetails) word0 |= this.passkeys.writeDetails(ring, at, words, w)
    ring[at] = word0

    const families = v6 ? IPV6_ONLY : IPV4_ONLY
    const o = outbox.count * outbox.strideWords
    const decision = this.announcer.announce(ring, at, want, families, outbox.halves, o * 2 + 10)
    if (decision === REFRESH) this.queueRefresh()
    else if (decision === DENIED) return this.writeError(outbox, transaction, NOT_ALLOWED_MESSAGE, DENIALS)
    else if (decision !== NONE) {
      if (decision === BUSY && !this.isLastRetry) return this.postpone()
      if (port !== 0 && this.rateLimitAllowsChange(a0, a1, v6, words[w + 5]!))
        return this.awaitCommit(inbox, i, outbox, socket, transaction, want, families)
      // Clients with port 0 and rate-limited clients are not stored, but still get peers.
      if (!this.announcer.buildResponse(ring, at, want, families, outbox.halves, o * 2 + 10))
        return this.isLastRetry ? 0 : this.postpone()
      if (port !== 0) return this.respondRateLimited(outbox, o, transaction)
    }
    return this.writeAnnounceHeader(outbox, o, transaction)
  }

  private countAnnounce(addressClass: number): void {
    this.counts[ANNOUNCES]!++
    if (addressClass !== PUBLIC) this.counts[PRIVATE_ANNOUNCES]!++
  }

  private postpone(): number {
    if (!this.isRetry) this.counts[BUSY_SWARMS]!++
    this.postponed = true
    return 0
  }

  private rateLimitAllowsChange(a0: number, a1: number, v6: boolean, torrent: number): boolean {
    return this.rateLimiter === null || this.rateLimiter.admit(a0, a1, v6, torrent, this.isRetry ? 0 : 1)
  }

  private respondRateLimited(outbox: Outbox, o: number, transaction: number): number {
    this.counts[NOT_STORED]!++
    return this.writeAnnounceHeader(
      outbox,
      o,
      transaction,
      Math.min(RATE_LIMITED_INTERVAL_SECONDS, this.intervalSeconds),
    )
  }

  /** Writes the last three words of an IPv6 address into a change record. For IPv4 they are never read. */
  private writeIpv6Tail(ring: Int32Array, at: number, a1: number, a2: number, a3: number): void {
    ring[at + 2] = a1
    ring[at + 3] = a2
    ring[at + 4] = a3
  }

  private queueRefresh(): void {
    this.counts[REFRESHES_QUEUED]!++
    if (this.refreshes.freeWords(1) > 0) this.refreshes.push(this.announcer.refreshWord)
    else this.counts[REFRESHES_DROPPED]!++
  }

  /**
   * Queues the announce's change record for the replica thread and defers the response until it is committed.
   */
  private awaitCommit(
    inbox: Inbox,
    i: number,
    outbox: Outbox,
    socket: number,
    transaction: number,
    want: number,
    families: number,
  ): number {
    if (this.storeFull) return this.writeError(outbox, transaction, TRY_AGAIN_MESSAGE, REJECTED_CHANGES)
    if (this.pending.full) {
      this.counts[PENDING_FULL]!++
      return 0
    }
    this.counts[COMMITS_AWAITED]!++
    const sequence = this.ring.tail
    this.pending.add(sequence, inbox, i, socket, transaction, want, families, this.nowMs)
    this.ring.tail = (sequence + 1) | 0
    return 0
  }

  /**
   * Writes the 20-byte header of an announce response, whose peers the Announcer has already written. Returns
   * the response length.
   */
  private writeAnnounceHeader(
    outbox: Outbox,
    o: number,
    transaction: number,
    baseInterval = this.intervalSeconds,
  ): number {
    const { announcer } = this
    let r = this.jitterRandomState
    r ^= r << 13
    r ^= r >>> 17
    r ^= r << 5
    this.jitterRandomState = r
    // Use 90 to 100 % of the interval, so that clients that arrived together do not return together.
    const interval = baseInterval - (((r >>> 16) * ((baseInterval / 10) | 0)) >>> 16)
    const out = outbox.words
    out[o] = ANNOUNCE
    out[o + 1] = transaction | 0
    out[o + 2] = swapBytes32(interval)
    out[o + 3] = swapBytes32(announcer.leechers)
    out[o + 4] = swapBytes32(announcer.seeders)
    return 20 + announcer.count4 * 6 + announcer.count6 * 18
  }

  private scrape(words: Int32Array, w: number, length: number, outbox: Outbox): number {
    let n = ((length - 16) / 20) | 0
    if (n === 0) return this.writeError(outbox, words[w + 3]!, TRUNCATED_MESSAGE, MALFORMED)
    if (n > this.maxScrapeHashes) n = this.maxScrapeHashes
    this.counts[SCRAPES]!++
    if (this.currentPasskeyMode === PASSKEYS_REQUIRED)
      return this.writeAuthError(outbox, words[w + 3]!, MISSING_OVER_UDP)
    const { announcer } = this
    const out = outbox.words
    let o = outbox.count * outbox.strideWords
    out[o++] = SCRAPE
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
    return this.writeError(outbox, transaction, AUTH_ERRORS[reason]!, REJECTED_PASSKEY)
  }

  private writeError(outbox: Outbox, transaction: number, text: Uint8Array, counter: number): number {
    this.counts[counter]!++
    this.counts[ERRORS]!++
    const o = outbox.count * outbox.strideWords
    outbox.words[o] = ERROR
    outbox.words[o + 1] = transaction
    outbox.bytes.set(text, o * 4 + 8)
    return 8 + text.length
  }

  /**
   * Completes a pending announce whose commit result has arrived. Writes its response to the outbox's next
   * slot and returns the length, or 0 for no response. Frees the slot, unless the swarm could not be read; it
   * is then queued in `pending.retrySlots` for a retry.
   */
  completePending(slot: number, outcome: number, outbox: Outbox): number {
    const { pending, counts } = this
    const transaction = pending.transactions[slot]!
    let length = 0
    if (this.nowMs - pending.arrivedMs[slot]! > this.requestTimeoutMs) counts[COMMIT_TIMEOUTS]!++
    else if (outcome === APPLIED) {
      length = this.respondAfterCommit(slot, transaction, outbox)
      if (length === 0) {
        counts[BUSY_SWARMS]!++
        pending.retrySlots[pending.retryCount++] = slot
        return 0
      }
      counts[COMMITTED]!++
    } else if (outcome === REFUSED)
      length = this.writeError(outbox, transaction, TRY_AGAIN_MESSAGE, REJECTED_CHANGES)
    else counts[UNKNOWN_OUTCOMES]!++
    if (length > 0) outbox.replyTo(pending.endpoints, slot * pending.endpointWords, length)
    pending.free(slot)
    return length
  }

  /**
   * Builds the response from the table after the change was applied. The record is still in the ring. Returns
   * 0 if the replica thread was modifying the swarm.
   */
  private respondAfterCommit(slot: number, transaction: number, outbox: Outbox): number {
    const { pending } = this
    const o = outbox.count * outbox.strideWords
    const at = this.ring.at(slot)
    if (this.announcer.isDenied(this.ring.words, at))
      return this.writeError(outbox, transaction, NOT_ALLOWED_MESSAGE, DENIALS)
    this.prefetcher.applyHints(slot)
    const found = this.announcer.buildResponse(
      this.ring.words,
      at,
      pending.wants[slot]!,
      pending.families[slot]!,
      outbox.halves,
      o * 2 + 10,
    )
    if (!found) return 0
    if (this.currentPasskeyMode !== PASSKEYS_OFF) {
      const reason = this.authenticator.checkAfterCommit(this.ring.words, at, this.announcer.isKnown)
      if (reason !== ADMITTED) return this.writeAuthError(outbox, transaction, reason)
    }
    return this.writeAnnounceHeader(outbox, o, transaction)
  }
}
