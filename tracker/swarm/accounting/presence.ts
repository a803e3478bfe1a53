// Presence: which clients of passkeys are in which swarms (docs/decisions/0033-accounting-by-session.md). The
// state machine writes it, and any thread can read it. A session is live while it has an account
// (accounts.ts).
//
// `presenceFeed` is a ring of lines beside that of the transfers (feed.ts), so neither evicts the other.
// `liveSessions` has the last line of each live session, at the 0-based number of its account. Backups and
// migrations leave it out, because the stored peers have the same facts.
//
// A line has 31 words (PRESENCE_RECORD_WORDS):
//   0      checksum
//   1      index in PRESENCE_EVENTS | HAS_TRANSFER_FLAG | V2_SWARM_FLAG
//   2-3    sequence number of the next transfer, which orders the lines of both rings (float64)
//   4-5    bytes left (float64)
//   6      port and kind of address, as in word 0 of a change record
//   7-10   address
//   11     Unix time in seconds
//   12     passkey number, 0 if there is no session
//   13-17  info_hash; the v1 info_hash for a registered hybrid torrent
//   18-22  peer_id
//   23-30  name of the passkey

import { formatIPv4, formatIPv6 } from '@skep/wire/net/ip.ts'
import { decodeName, passkeyNameWordsOf } from '../credentials/credentials.ts'
import { IPV6_FLAG, isWebPeer, WEBSOCKET_PEER_FLAG } from '../table/change.ts'
import * as layout from '../table/layout.ts'
import { reportsPresence } from '../table/settings.ts'
import type { Store } from '../table/store.ts'
import { ANNOUNCE_PASSKEY_OFFSET, ANNOUNCE_PEER_ID_OFFSET, hashPeerId, readLeftBytes } from './accounts.ts'
import { HybridPairs } from './hybrid-pairs.ts'
import { checksumOf, RecordArray } from './record-array.ts'

const { PRESENCE_RECORD_WORDS, CTRL_LIVE_SESSIONS_HIGH_WATER_OFFSET, CTRL_PRESENCE_NEEDS_RESYNC_OFFSET } =
  layout

const EVENT_OFFSET = 1
const NEXT_TRANSFER_OFFSET = 2
const LEFT_OFFSET = 4
const PORT_OFFSET = 6
const ADDRESS_OFFSET = 7
const TIME_OFFSET = 11
const PASSKEY_OFFSET = 12
const INFO_HASH_OFFSET = 13
const PEER_ID_OFFSET = 18
const NAME_OFFSET = 23
const EVENT_MASK = 255
/** The next transfer comes from the same announce. */
const HAS_TRANSFER_FLAG = 256
/** The client announced the v2 info_hash of a registered hybrid torrent. */
const V2_SWARM_FLAG = 512
const NO_SESSION = new Int32Array(PRESENCE_RECORD_WORDS)

/** `resync` has no session. It says that sessions have changed without lines. */
export const PRESENCE_EVENTS = ['started', 'updated', 'completed', 'stopped', 'expired', 'resync'] as const
export type PresenceEvent = (typeof PRESENCE_EVENTS)[number]

export type Presence = {
  readonly event: PresenceEvent
  /** Unix time in seconds. */
  readonly time: number
  readonly name: string
  readonly infoHash: Uint8Array
  readonly session?: {
    readonly id: string
    /** In hex. */
    readonly peerId: string
    /** A browser has the address '' and the port 0. */
    readonly address: string
    readonly port: number
    readonly leftBytes: number
  }
}

export class PresenceFeed {
  private readonly store: Store
  private readonly hybridPairs: HybridPairs
  private readonly ring: RecordArray
  private readonly sessions: RecordArray
  private readonly record = new Int32Array(PRESENCE_RECORD_WORDS)
  private readonly recordAsFloat64 = new Float64Array(this.record.buffer, 0, PORT_OFFSET / 2)

  constructor(store: Store) {
    this.store = store
    this.hybridPairs = new HybridPairs(store)
    this.ring = new RecordArray(store, 'presenceFeed', PRESENCE_RECORD_WORDS)
    this.sessions = new RecordArray(store, 'liveSessions', PRESENCE_RECORD_WORDS)
  }

  get isOn(): boolean {
    return reportsPresence(this.store.controlWords) && this.store.supportsSiteRules
  }

  get capacity(): number {
    return layout.transferFeedCapacity(this.store.limits)
  }

  /** Number of lines ever appended, which is the sequence number of the next one. */
  get length(): number {
    return this.store.controlAsFloat64[layout.CTRL_PRESENCE_LENGTH_OFFSET / 2]!
  }

  get oldestSequence(): number {
    return Math.max(
      this.length - this.capacity,
      this.store.controlAsFloat64[layout.CTRL_PRESENCE_START_OFFSET / 2]!,
    )
  }

  /** No account with this or a higher number has a session. */
  get highWaterMark(): number {
    return this.store.controlWords[CTRL_LIVE_SESSIONS_HIGH_WATER_OFFSET]!
  }

  hasSession(account: number): boolean {
    return (
      account < this.highWaterMark &&
      this.sessions.words[account * PRESENCE_RECORD_WORDS + PASSKEY_OFFSET] !== 0
    )
  }

  /** Returns a line and its place among the transfers, or null if it is not readable. */
  readLine(sequence: number): { presence: Presence; nextTransfer: number; hasTransfer: boolean } | null {
    if (sequence >= this.length || !this.load(this.ring.get(sequence % this.capacity), sequence)) return null
    return {
      presence: this.decode(),
      nextTransfer: this.recordAsFloat64[NEXT_TRANSFER_OFFSET / 2]!,
      hasTransfer: (this.record[EVENT_OFFSET]! & HAS_TRANSFER_FLAG) !== 0,
    }
  }

  /** Returns the last line of an account's session. Returns null if it has none, or is getting a new line. */
  readSession(account: number): Presence | null {
    return this.hasSession(account) && this.load(this.sessions.get(account), account) ? this.decode() : null
  }

  /**
   * Records the logged change record at words[at]. If `hasTransfer` is true, the caller appends the
   * announce's transfer next. An update that changes nothing gets no line.
   */
  recordAnnounce(
    account: number,
    event: PresenceEvent,
    words: Int32Array,
    at: number,
    hasTransfer: boolean,
  ): void {
    if (!this.isOn) return void this.forgetSession(account)
    const isKnown = this.hasSession(account)
    if (!this.encodeAnnounce(account, words, at, event === 'stopped')) return
    if (
      event === 'updated' &&
      !hasTransfer &&
      this.sessions.get(account).every((word, i) => word === this.record[i])
    )
      return
    const hasEnded = event === 'stopped' || event === 'expired'
    this.stamp(isKnown || hasEnded ? event : 'started', hasTransfer)
    // Store the session first, so that a listing has everything before its cursor.
    if (!hasEnded) this.storeSession(account)
    else if (isKnown) this.sessions.set(account, NO_SESSION)
    this.append()
  }

  /** Ends the session of an account, if it has one, without an announce. */
  expireSession(account: number): void {
    if (!this.isOn) this.forgetSession(account)
    if (!this.hasSession(account)) return
    this.record.set(this.sessions.get(account))
    this.stamp('expired', false)
    this.sessions.set(account, NO_SESSION)
    this.append()
  }

  /** Stores a session from another shard or a backup, without a line. `peer` is a logged change record. */
  importSession(account: number, peer: Int32Array): void {
    if (!this.encodeAnnounce(account, peer, 0, false)) return
    this.stamp('updated', false)
    this.storeSession(account)
    this.requestResync()
  }

  /** Removes the session of an account without a line. */
  forgetSession(account: number): void {
    if (!this.hasSession(account)) return
    this.sessions.set(account, NO_SESSION)
    this.requestResync()
  }

  requestResync(): void {
    if (this.isOn || this.highWaterMark > 0) this.store.controlWords[CTRL_PRESENCE_NEEDS_RESYNC_OFFSET] = 1
  }

  /** Call once per second, so that many requests share one line. */
  appendRequestedResync(): void {
    const c = this.store.controlWords
    if (c[CTRL_PRESENCE_NEEDS_RESYNC_OFFSET] === 0 || !this.isOn) return
    c[CTRL_PRESENCE_NEEDS_RESYNC_OFFSET] = 0
    this.record.fill(0)
    this.stamp('resync', false)
    this.append()
  }

  prepareGrowth(newCapacity: number): void {
    this.ring.growRing(this, newCapacity)
    this.store.controlAsFloat64[layout.CTRL_PRESENCE_START_OFFSET / 2] = this.oldestSequence
  }

  /** Sets `record` to the account's session after an announce. Returns false without a valid passkey. */
  private encodeAnnounce(account: number, words: Int32Array, at: number, isStop: boolean): boolean {
    const { record, recordAsFloat64 } = this
    const word0 = words[at]!
    const hash = at + ((word0 & IPV6_FLAG) !== 0 ? 5 : 2)
    const isKnown = this.hasSession(account)
    record.set(this.sessions.get(account))
    if (!isKnown) {
      record[PASSKEY_OFFSET] = words[hash + ANNOUNCE_PASSKEY_OFFSET]!
      const name = passkeyNameWordsOf(this.store, record[PASSKEY_OFFSET])
      if (name === null) return false
      record.set(name, NAME_OFFSET)
      const v1Hash = this.hybridPairs.v1HashOf(words, hash)
      if (v1Hash !== null) record[EVENT_OFFSET] = V2_SWARM_FLAG
      record.set(v1Hash ?? words.subarray(hash, hash + 5), INFO_HASH_OFFSET)
      record.set(
        words.subarray(hash + ANNOUNCE_PEER_ID_OFFSET, hash + ANNOUNCE_PEER_ID_OFFSET + 5),
        PEER_ID_OFFSET,
      )
    }
    // rain 2.3.1 sends the torrent's full size with `stopped`, even as a seeder.
    const maxLeft = isStop && isKnown ? recordAsFloat64[LEFT_OFFSET / 2]! : Number.MAX_SAFE_INTEGER
    recordAsFloat64[LEFT_OFFSET / 2] = Math.min(maxLeft, readLeftBytes(words, at, hash))
    record[PORT_OFFSET] = word0 & (isWebPeer(word0) ? WEBSOCKET_PEER_FLAG : 0xffff0000 | IPV6_FLAG)
    record.set(words.subarray(at + 1, hash), ADDRESS_OFFSET)
    return true
  }

  private stamp(event: PresenceEvent, hasTransfer: boolean): void {
    const { record, recordAsFloat64, store } = this
    record[EVENT_OFFSET] =
      (record[EVENT_OFFSET]! & V2_SWARM_FLAG) |
      PRESENCE_EVENTS.indexOf(event) |
      (hasTransfer ? HAS_TRANSFER_FLAG : 0)
    record[TIME_OFFSET] = store.unixSeconds
    recordAsFloat64[NEXT_TRANSFER_OFFSET / 2] =
      store.controlAsFloat64[layout.CTRL_TRANSFER_FEED_LENGTH_OFFSET / 2]!
  }

  private storeSession(account: number): void {
    this.record[0] = checksumOf(this.record, account)
    this.sessions.set(account, this.record)
    this.store.controlWords[CTRL_LIVE_SESSIONS_HIGH_WATER_OFFSET] = Math.max(this.highWaterMark, account + 1)
  }

  private append(): void {
    const { record, length } = this
    record[0] = checksumOf(record, length)
    this.ring.set(length % this.capacity, record)
    this.store.controlAsFloat64[layout.CTRL_PRESENCE_LENGTH_OFFSET / 2] = length + 1
  }

  private load(stored: Int32Array, sequence: number): boolean {
    this.record.set(stored)
    return this.record[0] === checksumOf(this.record, sequence)
  }

  private decode(): Presence {
    const { record } = this
    const event = PRESENCE_EVENTS[record[EVENT_OFFSET]! & EVENT_MASK]!
    const time = record[TIME_OFFSET]! >>> 0
    if (event === 'resync') return resyncAt(time)
    const bytes = Buffer.from(record.buffer)
    const flags = record[PORT_OFFSET]!
    const formatAddress = (flags & IPV6_FLAG) !== 0 ? formatIPv6 : formatIPv4
    // A client can leave one swarm of a hybrid torrent and stay in the other, so their IDs must differ.
    const swarm = record[EVENT_OFFSET]! & V2_SWARM_FLAG
    const client = ((hashPeerId(record, PEER_ID_OFFSET) ^ swarm) >>> 0).toString(16).padStart(8, '0')
    return {
      event,
      time,
      name: decodeName(record, NAME_OFFSET),
      infoHash: new Uint8Array(bytes.subarray(INFO_HASH_OFFSET * 4, PEER_ID_OFFSET * 4)),
      session: {
        // The passkey number, the start of the info_hash and the client, which are the same on every shard.
        id: bytes.toString('hex', PASSKEY_OFFSET * 4, (INFO_HASH_OFFSET + 2) * 4) + client,
        peerId: bytes.toString('hex', PEER_ID_OFFSET * 4, NAME_OFFSET * 4),
        address: isWebPeer(flags) ? '' : formatAddress(bytes, ADDRESS_OFFSET * 4),
        port: bytes.readUInt16BE(PORT_OFFSET * 4 + 2),
        leftBytes: this.recordAsFloat64[LEFT_OFFSET / 2]!,
      },
    }
  }
}

export function resyncAt(time: number): Presence {
  return { event: 'resync', time, name: '', infoHash: new Uint8Array(0) }
}
