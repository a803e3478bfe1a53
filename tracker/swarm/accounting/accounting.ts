// Write side of per-passkey accounting, used only by the state machine. It enforces a passkey's rules, evicts
// the peers that break them, and credits each announce to its passkey and to the feed, identically on every
// member. sessions.ts decides how many bytes an announce adds.

import {
  CREDENTIAL_ANNOUNCES_OFFSET,
  CREDENTIAL_DOWNLOADED_OFFSET,
  CREDENTIAL_KIND_OFFSET,
  CREDENTIAL_LAST_SEEN_OFFSET,
  CREDENTIAL_MAX_PEERS_OFFSET,
  CREDENTIAL_PEER_COUNT_OFFSET,
  CREDENTIAL_UPLOADED_OFFSET,
  credentialOffsetOf,
  isBarredLeecher,
  KIND_API_TOKEN,
  PASSKEYS_OFF,
  PASSKEYS_REQUIRED,
  passkeyMode,
  passkeyNameWordsOf,
  RESET_COUNT_MASK,
  SEED_ONLY_FLAG,
} from '../credentials/credentials.ts'
import {
  COMPLETED_EVENT_FLAG,
  HAS_PASSKEY_FLAG,
  HAS_PEER_DETAILS_FLAG,
  hashPeerIdentity,
  IPV6_FLAG,
  SEEDER_FLAG,
  STARTED_EVENT_FLAG,
  WEBSOCKET_PEER_FLAG,
} from '../table/change.ts'
import {
  ACCOUNT_WORDS,
  CREDENTIAL_WORDS,
  CTRL_ACCOUNTS_OFFSET,
  CTRL_REVOCATION_BACKLOG_OFFSET,
  firstAccountOffset,
  maxTrafficAccounts,
} from '../table/layout.ts'
import type { TableLimits } from '../table/limits.ts'
import { bufferIndexOf, NEARLY_FULL_FRACTION, type Store } from '../table/store.ts'
import {
  ACCOUNT_CHAIN_KEY_OFFSET,
  ACCOUNT_INFO_HASH_OFFSET,
  ACCOUNT_PASSKEY_OFFSET,
  ACCOUNT_PEER_ID_HASH_OFFSET,
  ACCOUNT_TIMESTAMP_OFFSET,
  ACCOUNT_TOTALS_HASH_OFFSET,
  ACCOUNT_WEB_KEY_END_OFFSET,
  ACCOUNT_WEB_KEY_OFFSET,
  Accounts,
  ANNOUNCE_KEY_OFFSET,
  ANNOUNCE_PASSKEY_OFFSET,
  ANNOUNCE_PEER_ID_OFFSET,
  hashAnnouncedTotals,
  hashPeerId,
  identityTagForPasskey,
  readDownloadedBytes,
  readLeftBytes,
  readUploadedBytes,
} from './accounts.ts'
import { TransferFeed } from './feed.ts'
import { growChains } from './grow-chains.ts'
import { HybridPairs } from './hybrid-pairs.ts'
import {
  type InfoHashFilter,
  roomForPasskey,
  SESSION_KEY_WORDS,
  SessionLedger,
  usableCapacityOf,
} from './ledger.ts'
import { type PresenceEvent, PresenceFeed } from './presence.ts'
import type { Credit, Report } from './sessions.ts'

/** Flag in an account's timestamp word: the account holds the key of a WebSocket peer. */
const WEB_PEER_ACCOUNT_FLAG = 1 << 17

const ACCOUNT_HIGH_WATER_OFFSET = CTRL_ACCOUNTS_OFFSET
const FREE_LIST_HEAD_OFFSET = CTRL_ACCOUNTS_OFFSET + 1
const IN_USE_COUNT_OFFSET = CTRL_ACCOUNTS_OFFSET + 2
const SWEEP_CURSOR_OFFSET = CTRL_ACCOUNTS_OFFSET + 3

/** Approximate time to check every traffic account once for expiry, in milliseconds of cluster time. */
const FULL_SWEEP_DURATION_MS = 60_000
const MIN_ACCOUNTS_CHECKED_PER_SWEEP = 1024
/** Accounts checked per second after a passkey is revoked or changed, until all have been checked. */
const REVOCATION_SWEEP_ACCOUNTS_PER_SECOND = 65_536
/** Maximum number of peers that are evicted in one step. */
const MAX_PEER_EVICTIONS_PER_SWEEP = 1024
const ACCOUNTS_BUFFER_INDEX = bufferIndexOf('trafficAccounts')
const CREDENTIALS_BUFFER_INDEX = bufferIndexOf('credentialRecords')

/** Whether an announce comes from a stored peer's address and port, or only from its address (IPv6: /64). */
export type EndpointMatch = 'endpoint' | 'address' | 'none'

/**
 * Access to the stored peers of a passkey's client. `infoHash` has five words, and `tag` is an identity tag.
 */
export type PasskeyPeers = {
  hasPeer(infoHash: Int32Array, tag: number): boolean
  /** `key` holds the last 18 bytes of the peer_id. */
  hasWebPeer(infoHash: Int32Array, key: readonly number[]): boolean
  /** Compares the stored peer with the sender of the change record at words[at]. */
  matchEndpoint(infoHash: Int32Array, tag: number, words: Int32Array, at: number): EndpointMatch
  evict(infoHash: Int32Array, tag: number): void
  /** Returns the stored peer as a logged change record, or null. It prefers an address that seeds. */
  changeRecordOf(infoHash: Int32Array, tag: number, passkey: number): Int32Array | null
}

/** True if the accounts or the sessions are nearly used up. Any thread may call it. */
export function isAccountingNearlyFull(store: Store): boolean {
  const used = Math.max(store.controlWords[IN_USE_COUNT_OFFSET]!, new SessionLedger(store).table.count)
  return used > usableCapacityOf(store) * NEARLY_FULL_FRACTION
}

export class Accounting extends Accounts {
  readonly hybridPairs: HybridPairs
  private readonly peers: PasskeyPeers
  readonly ledger: SessionLedger
  readonly feed: TransferFeed
  readonly presence: PresenceFeed
  private readonly credentialsAsFloat64: Float64Array<SharedArrayBuffer>
  private readonly sessionKey = new Int32Array(SESSION_KEY_WORDS)

  constructor(store: Store, peers: PasskeyPeers) {
    super(store)
    this.peers = peers
    this.hybridPairs = new HybridPairs(store)
    this.ledger = new SessionLedger(store)
    this.feed = new TransferFeed(store)
    this.presence = new PresenceFeed(store)
    this.credentialsAsFloat64 = new Float64Array(store.buffers.credentialRecords)
  }

  /**
   * True if the passkey rules let the peer of the change record at words[at] join or stay in its swarm.
   * Called only when passkeys are enabled. `hash` is the offset of the record's info_hash.
   */
  doesPasskeyAdmitPeer(words: Int32Array, at: number, hash: number): boolean {
    if ((words[at]! & HAS_PASSKEY_FLAG) === 0) return passkeyMode(this.store) !== PASSKEYS_REQUIRED
    const r = this.credentialOffsetOfAnnounce(words, at, hash)
    if (r < 0) return false
    const C = this.store.credentialRecords
    const maxPeers = C[r + CREDENTIAL_MAX_PEERS_OFFSET]!
    // Fast path: admit the peer if the passkey has no limit, or if its peers in all torrents together are
    // fewer than the per-torrent limit.
    if (maxPeers === 0 || C[r + CREDENTIAL_PEER_COUNT_OFFSET]! < maxPeers) return true
    return (
      this.findAccount(words, hash, hashPeerId(words, hash + ANNOUNCE_PEER_ID_OFFSET)) >= 0 ||
      this.makeRoomUnderPeerLimit(words, at, hash, maxPeers)
    )
  }

  /**
   * True if a passkey limited to `maxPeers` clients per torrent can admit one more. At the limit, a client
   * that has restarted without announcing `stopped` replaces its old self.
   */
  private makeRoomUnderPeerLimit(words: Int32Array, at: number, hash: number, maxPeers: number): boolean {
    const passkey = words[hash + ANNOUNCE_PASSKEY_OFFSET]!
    const clients = this.clientsAfter(
      this.hashChainHeadOffset(words, hash, passkey, 0),
      passkey,
      words[hash]!,
    )
    if (clients.length < maxPeers) return true
    const replaced = this.findReplaceableAccount(clients, words, at)
    if (replaced === undefined) return false
    this.peers.evict(this.infoHashOf(replaced), this.identityTagOf(replaced))
    this.closeAccount(replaced)
    return true
  }

  /**
   * Returns the accounts of a passkey in one torrent that follow a chain head or an account, newest first.
   * `torrent` is the first word of the info_hash.
   */
  private clientsAfter(link: number, passkey: number, torrent: number): number[] {
    const A = this.accountWords
    const clients: number[] = []
    for (let a = this.nextAccountOffsetInChain(link); a >= 0; a = this.nextAccountOffsetInChain(a))
      if (A[a + ACCOUNT_PASSKEY_OFFSET] === passkey && A[a + ACCOUNT_INFO_HASH_OFFSET] === torrent)
        clients.push(a)
    return clients
  }

  /**
   * Returns the account that the announcing client may take over: one whose peer has left the swarm, or is at
   * the client's endpoint. A `started` also replaces the least recently updated client at the same address,
   * because a client may choose a new port after a crash.
   */
  private findReplaceableAccount(accounts: number[], words: Int32Array, at: number): number | undefined {
    const matchOf = (a: number): EndpointMatch =>
      (words[at]! & WEBSOCKET_PEER_FLAG) !== 0
        ? 'none'
        : this.peers.matchEndpoint(this.infoHashOf(a), this.identityTagOf(a), words, at)
    const vacant = accounts.find((a) => this.hasLeftSwarm(a) || matchOf(a) === 'endpoint')
    if (vacant !== undefined || (words[at]! & STARTED_EVENT_FLAG) === 0) return vacant
    const sameAddress = accounts.filter((a) => matchOf(a) === 'address').reverse()
    return sameAddress.sort((a, b) => this.idleBucketsOf(b) - this.idleBucketsOf(a))[0]
  }

  /**
   * True if the account's client is no longer in its swarm, for example after a `stopped` without the
   * passkey.
   */
  private hasLeftSwarm(a: number): boolean {
    const A = this.accountWords
    const flags = A[a + ACCOUNT_TIMESTAMP_OFFSET]!
    const infoHash = this.infoHashOf(a)
    if (this.peers.hasPeer(infoHash, this.identityTagOf(a))) return false
    if ((flags & WEB_PEER_ACCOUNT_FLAG) === 0) return true
    const address = A.subarray(a + ACCOUNT_WEB_KEY_OFFSET, a + ACCOUNT_WEB_KEY_OFFSET + 4)
    return !this.peers.hasWebPeer(infoHash, [...address, A[a + ACCOUNT_WEB_KEY_END_OFFSET]!])
  }

  private infoHashOf(a: number): Int32Array {
    return this.accountWords.subarray(a + ACCOUNT_INFO_HASH_OFFSET, a + ACCOUNT_PEER_ID_HASH_OFFSET)
  }

  private identityTagOf(a: number): number {
    const A = this.accountWords
    return identityTagForPasskey(A[a + ACCOUNT_PEER_ID_HASH_OFFSET]!, A[a + ACCOUNT_PASSKEY_OFFSET]!)
  }

  private storedPeerOf(a: number): Int32Array | null {
    const passkey = this.accountWords[a + ACCOUNT_PASSKEY_OFFSET]!
    return this.peers.changeRecordOf(this.infoHashOf(a), this.identityTagOf(a), passkey)
  }

  /** Returns the number of 16-second time buckets since the account was last updated. */
  private idleBucketsOf(a: number): number {
    return (this.store.currentTimeBucket - this.accountWords[a + ACCOUNT_TIMESTAMP_OFFSET]!) & 0xffff
  }

  /**
   * Returns the word offset of the passkey or client key that an announce's change record refers to, or -1 if
   * it has none or it was revoked.
   */
  private credentialOffsetOfAnnounce(words: Int32Array, at: number, hash: number): number {
    if (
      (words[at]! & (HAS_PASSKEY_FLAG | HAS_PEER_DETAILS_FLAG)) !==
      (HAS_PASSKEY_FLAG | HAS_PEER_DETAILS_FLAG)
    )
      return -1
    const r = credentialOffsetOf(this.store, words[hash + ANNOUNCE_PASSKEY_OFFSET]!)
    return r >= 0 && (this.store.credentialRecords[r + CREDENTIAL_KIND_OFFSET]! & 0xff) !== KIND_API_TOKEN
      ? r
      : -1
  }

  /**
   * Credits the traffic of the applied announce at words[at] to its passkey. `leaving` is true if the peer
   * stopped. A leecher that may not download is evicted.
   */
  recordAnnounce(words: Int32Array, at: number, hash: number, leaving: boolean): void {
    const r = this.credentialOffsetOfAnnounce(words, at, hash)
    if (r < 0) return
    const client = hashPeerId(words, hash + ANNOUNCE_PEER_ID_OFFSET)
    let a = this.findAccount(words, hash, client)
    const credit = this.creditSession(words, at, hash, r, a, leaving)
    const stays = !leaving && !isBarredLeecher(this.store, words[at]!, words[hash + ANNOUNCE_PASSKEY_OFFSET]!)
    if (stays && a < 0) a = this.openAccount(words, hash, client, r)
    if (a >= 0) {
      // Totals that were ignored must be committed again.
      this.renewAccount(
        a,
        r,
        words,
        at,
        stays && credit.ignoredBecause === null ? hashAnnouncedTotals(words, hash) : 0,
      )
      // This also evicts the client's peer in the other address family.
      if (!stays && (words[at]! & WEBSOCKET_PEER_FLAG) === 0)
        this.peers.evict(this.infoHashOf(a), this.identityTagOf(a))
      const hasEnded = !stays && this.hasLeftSwarm(a)
      let event: PresenceEvent = credit.completed ? 'completed' : 'updated'
      if (hasEnded) event = leaving ? 'stopped' : 'expired'
      this.presence.recordAnnounce(this.accountNumberOf(a) - 1, event, words, at, isTransfer(credit))
      if (hasEnded) this.closeAccount(a)
    } else if (stays) this.store.incrementCounter('accounts_refused_full')
    // The transfer comes last, so that a reader never finds it without its presence line.
    this.appendTransfer(credit)
  }

  /** Credits the announce of a client with port 0, which has no peer and no account. */
  recordAnnounceWithoutPeer(words: Int32Array, at: number, hash: number): void {
    const r = this.credentialOffsetOfAnnounce(words, at, hash)
    if (r >= 0) this.appendTransfer(this.creditSession(words, at, hash, r, -1, false))
  }

  /** Credits an announce to the credential at offset `r`. `a` is the client's account, or -1. */
  private creditSession(
    words: Int32Array,
    at: number,
    hash: number,
    r: number,
    a: number,
    leaving: boolean,
  ): Credit {
    const { store, sessionKey } = this
    this.loadSessionKey(words, hash)
    const report = reportOf(words, at, hash, leaving, Math.floor(store.timeMs / 1000))
    const credit = this.ledger.record(sessionKey, report, a >= 0)
    if (credit.ignoredBecause === 'full') store.incrementCounter('accounts_refused_full')
    if (credit.ignoredBecause === 'implausible') store.incrementCounter('implausible_byte_counts')
    const isRepeat =
      a < 0
        ? leaving
        : this.accountWords[a + ACCOUNT_TOTALS_HASH_OFFSET] === hashAnnouncedTotals(words, hash) &&
          this.idleBucketsOf(a) === 0
    if (hasCredit(credit) || !isRepeat) this.addTrafficToPasskey(r, credit.downloaded, credit.uploaded)
    return credit
  }

  /** Appends the result of the last `creditSession` to the feed, unless it is empty or of a client key. */
  private appendTransfer(credit: Credit): void {
    const passkey = this.sessionKey[0]!
    const name = isTransfer(credit) ? passkeyNameWordsOf(this.store, passkey) : null
    if (name === null) return
    this.feed.append(name, this.sessionKey.subarray(1, 6), credit)
    this.ledger.countFeedLine(passkey)
  }

  /**
   * True if the completion of the announce at words[at] counts in its scrape. With a passkey, it counts once,
   * even if the client leaves the swarm and repeats it. Call after `recordAnnounce`.
   */
  claimCompletion(words: Int32Array, at: number, hash: number): boolean {
    if (this.store.clusterVersion < 8 || this.credentialOffsetOfAnnounce(words, at, hash) < 0) return true
    this.loadSessionKey(words, hash)
    return this.ledger.claimCompletion(this.sessionKey, this.hybridPairs.v1HashOf(words, hash) !== null)
  }

  /** Sets `sessionKey` for the announce whose info_hash is at words[hash]. */
  private loadSessionKey(words: Int32Array, hash: number): void {
    const { sessionKey } = this
    const infoHash = this.hybridPairs.v1HashOf(words, hash) ?? words.subarray(hash, hash + 5)
    sessionKey[0] = words[hash + ANNOUNCE_PASSKEY_OFFSET]!
    sessionKey.set(infoHash, 1)
    sessionKey[6] = hashPeerId(words, hash + ANNOUNCE_PEER_ID_OFFSET)
  }

  /** Records an announce in the account `a` of the credential at offset `r`. */
  private renewAccount(a: number, r: number, words: Int32Array, at: number, totalsHash: number): void {
    const A = this.accountWords
    this.copyAccountBeforeWrite(a)
    let flags = A[a + ACCOUNT_TIMESTAMP_OFFSET]! & WEB_PEER_ACCOUNT_FLAG
    if (this.store.supportsSiteRules)
      flags |= this.store.credentialRecords[r + CREDENTIAL_KIND_OFFSET]! & RESET_COUNT_MASK
    if ((words[at]! & WEBSOCKET_PEER_FLAG) !== 0) {
      flags |= WEB_PEER_ACCOUNT_FLAG
      A.set(words.subarray(at + 1, at + 5), a + ACCOUNT_WEB_KEY_OFFSET)
      A[a + ACCOUNT_WEB_KEY_END_OFFSET] = words[at]! >>> 16
    }
    A[a + ACCOUNT_TIMESTAMP_OFFSET] = this.store.currentTimeBucket | flags
    A[a + ACCOUNT_TOTALS_HASH_OFFSET] = totalsHash
  }

  private addTrafficToPasskey(r: number, down: number, up: number): void {
    const { store, credentialsAsFloat64: sums } = this
    const C = store.credentialRecords
    this.copyCredentialBeforeWrite(r)
    Atomics.add(C, r, 1)
    sums[(r + CREDENTIAL_DOWNLOADED_OFFSET) / 2]! += down
    sums[(r + CREDENTIAL_UPLOADED_OFFSET) / 2]! += up
    C[r + CREDENTIAL_ANNOUNCES_OFFSET]!++
    C[r + CREDENTIAL_LAST_SEEN_OFFSET] = Math.floor(store.timeMs / 1000) + 1
    Atomics.add(C, r, 1)
  }

  private adjustPasskeyPeerCount(r: number, by: number): void {
    this.copyCredentialBeforeWrite(r)
    this.store.credentialRecords[r + CREDENTIAL_PEER_COUNT_OFFSET]! += by
  }

  /**
   * Creates an empty traffic account for a client in a torrent and returns its offset. Returns -1 if the
   * table is full or the passkey already holds its maximum share of all accounts.
   */
  private openAccount(words: Int32Array, hash: number, client: number, r: number): number {
    const ownCount = this.store.credentialRecords[r + CREDENTIAL_PEER_COUNT_OFFSET]!
    const isWithinShare =
      roomForPasskey(this.store, this.store.controlWords[IN_USE_COUNT_OFFSET]!, ownCount) > 0
    const a = isWithinShare ? this.allocateAccount() : -1
    if (a < 0) return -1
    const A = this.accountWords
    const passkey = words[hash + ANNOUNCE_PASSKEY_OFFSET]!
    A[a + ACCOUNT_PASSKEY_OFFSET] = passkey
    for (let i = 0; i < 5; i++) A[a + ACCOUNT_INFO_HASH_OFFSET + i] = words[hash + i]!
    A[a + ACCOUNT_PEER_ID_HASH_OFFSET] = client
    this.linkIntoHashChain(a)
    this.adjustPasskeyPeerCount(r, 1)
    return a
  }

  private linkIntoHashChain(a: number): void {
    const A = this.accountWords
    A[a + ACCOUNT_CHAIN_KEY_OFFSET] = this.hashChainKeyOf(
      A[a + ACCOUNT_PASSKEY_OFFSET]!,
      A[a + ACCOUNT_PEER_ID_HASH_OFFSET]!,
    )
    const head = this.headOffsetOfAccount(a)
    this.copyWordsBeforeWrite(head, 1)
    A[a] = A[head]!
    A[head] = this.accountNumberOf(a)
    this.store.controlWords[IN_USE_COUNT_OFFSET]!++
  }

  private unlinkFromHashChain(a: number): void {
    const A = this.accountWords
    const number = this.accountNumberOf(a)
    let from = this.headOffsetOfAccount(a)
    while (A[from] !== number) from = this.nextAccountOffsetInChain(from)
    this.copyWordsBeforeWrite(from, 1)
    this.copyAccountBeforeWrite(a)
    A[from] = A[a]!
    this.store.controlWords[IN_USE_COUNT_OFFSET]!--
  }

  /** Allocates a zeroed account and returns its word offset, or -1 if none is free. */
  private allocateAccount(): number {
    const c = this.store.controlWords
    let number = c[FREE_LIST_HEAD_OFFSET]!
    if (number === 0 && c[ACCOUNT_HIGH_WATER_OFFSET]! >= this.hashChainCount) return -1
    if (number === 0) number = ++c[ACCOUNT_HIGH_WATER_OFFSET]!
    else c[FREE_LIST_HEAD_OFFSET] = this.accountWords[this.accountOffsetOf(number)]!
    const a = this.accountOffsetOf(number)
    this.copyAccountBeforeWrite(a)
    this.accountWords.fill(0, a, a + ACCOUNT_WORDS)
    return a
  }

  /** Frees the account of a peer that has left. */
  private closeAccount(a: number): void {
    const A = this.accountWords
    const c = this.store.controlWords
    const number = this.accountNumberOf(a)
    this.presence.expireSession(number - 1)
    this.unlinkFromHashChain(a)
    const r = credentialOffsetOf(this.store, A[a + ACCOUNT_PASSKEY_OFFSET]!)
    if (r >= 0) this.adjustPasskeyPeerCount(r, -1)
    A.fill(0, a, a + ACCOUNT_WORDS)
    A[a] = c[FREE_LIST_HEAD_OFFSET]!
    c[FREE_LIST_HEAD_OFFSET] = number
  }

  /**
   * Closes the accounts of departed peers and of revoked passkeys, and drops expired sessions. If passkeys
   * are enabled, it evicts the peers of revoked passkeys, and those that break a changed rule.
   */
  closeStaleAccounts(stepMs: number): void {
    this.ledger.dropExpiredSessions(stepMs)
    this.presence.appendRequestedResync()
    const A = this.accountWords
    const c = this.store.controlWords
    const top = c[ACCOUNT_HIGH_WATER_OFFSET]!
    if (c[IN_USE_COUNT_OFFSET] === 0) return
    const share = Math.max(MIN_ACCOUNTS_CHECKED_PER_SWEEP, Math.ceil((top * stepMs) / FULL_SWEEP_DURATION_MS))
    const passkeysEnabled = passkeyMode(this.store) !== PASSKEYS_OFF
    let remaining = Math.min(
      top,
      c[CTRL_REVOCATION_BACKLOG_OFFSET] === 0 ? share : Math.max(share, REVOCATION_SWEEP_ACCOUNTS_PER_SECOND),
    )
    let evictionsLeft = MAX_PEER_EVICTIONS_PER_SWEEP
    // The faster sweep after a revocation does not look up more peers than a normal one.
    let lookupsLeft = share
    let at = c[SWEEP_CURSOR_OFFSET]! % top
    for (; remaining > 0 && evictionsLeft > 0; remaining--, at = (at + 1) % top) {
      if (c[CTRL_REVOCATION_BACKLOG_OFFSET]! > 0) c[CTRL_REVOCATION_BACKLOG_OFFSET]!--
      const a = this.accountOffsetOf(at + 1)
      const passkey = A[a + ACCOUNT_PASSKEY_OFFSET]!
      if (passkey === 0) continue
      const r = credentialOffsetOf(this.store, passkey)
      const isEvicted =
        passkeysEnabled && (r < 0 || (this.store.supportsSiteRules && !this.reviewAccount(a, r)))
      if (isEvicted) {
        this.peers.evict(this.infoHashOf(a), this.identityTagOf(a))
        evictionsLeft--
      }
      const looksUpPeer = lookupsLeft-- > 0 || isEvicted
      if (r < 0 || (looksUpPeer && this.hasLeftSwarm(a))) this.closeAccount(a)
      else if (looksUpPeer && this.presence.isOn && !this.presence.hasSession(at)) {
        // The peer was restored, or joined while presence was off.
        const peer = this.storedPeerOf(a)
        if (peer !== null) this.presence.recordAnnounce(at, 'started', peer, 0, false)
      }
    }
    c[SWEEP_CURSOR_OFFSET] = at
  }

  /**
   * Brings an account in line with the credential at offset `r`, which may have changed since the client's
   * last announce. Returns false if the client must leave its swarm.
   */
  private reviewAccount(a: number, r: number): boolean {
    const A = this.accountWords
    const flags = this.store.credentialRecords[r + CREDENTIAL_KIND_OFFSET]!
    const maxPeers = this.store.credentialRecords[r + CREDENTIAL_MAX_PEERS_OFFSET]!
    if ((maxPeers !== 0) !== (A[a + ACCOUNT_CHAIN_KEY_OFFSET] === 0)) {
      this.unlinkFromHashChain(a)
      this.linkIntoHashChain(a)
    }
    if (((flags ^ A[a + ACCOUNT_TIMESTAMP_OFFSET]!) & RESET_COUNT_MASK) !== 0) return false
    if ((flags & SEED_ONLY_FLAG) !== 0 && ((this.storedPeerOf(a)?.[0] ?? SEEDER_FLAG) & SEEDER_FLAG) === 0)
      return false
    if (maxPeers === 0 || A[a] === 0) return true
    const older = this.clientsAfter(a, A[a + ACCOUNT_PASSKEY_OFFSET]!, A[a + ACCOUNT_INFO_HASH_OFFSET]!)
    return older.length < maxPeers || older.filter((other) => !this.hasLeftSwarm(other)).length < maxPeers
  }

  /** Number of accounts that have ever been used. */
  get accountHighWaterMark(): number {
    return this.store.controlWords[ACCOUNT_HIGH_WATER_OFFSET]!
  }

  /**
   * Returns a copy of the account with this 0-based number for another shard, with its age in word 0. Returns
   * null if it is free or `isSelected` rejects its info_hash.
   */
  exportAccount(number: number, isSelected: InfoHashFilter): Int32Array | null {
    const A = this.accountWords
    const a = this.accountOffsetOf(number + 1)
    if (A[a + ACCOUNT_PASSKEY_OFFSET] === 0 || !isSelected(A, a + ACCOUNT_INFO_HASH_OFFSET)) return null
    return A.slice(a, a + ACCOUNT_WORDS).fill(this.idleBucketsOf(a), 0, 1)
  }

  /**
   * Stores accounts from `exportAccount`, except for clients that have one. Returns false if they do not fit.
   */
  importAccounts(accounts: Int32Array): boolean {
    const A = this.accountWords
    const announce = new Int32Array(ANNOUNCE_PASSKEY_OFFSET + 1)
    for (let at = 0; at < accounts.length; at += ACCOUNT_WORDS) {
      announce.set(accounts.subarray(at + ACCOUNT_INFO_HASH_OFFSET, at + ACCOUNT_PEER_ID_HASH_OFFSET))
      announce[ANNOUNCE_PASSKEY_OFFSET] = accounts[at + ACCOUNT_PASSKEY_OFFSET]!
      if (this.findAccount(announce, 0, accounts[at + ACCOUNT_PEER_ID_HASH_OFFSET]!) >= 0) continue
      const a = this.allocateAccount()
      if (a < 0) return false
      A.set(accounts.subarray(at + 1, at + ACCOUNT_WORDS), a + 1)
      const timestamp = (this.store.currentTimeBucket - accounts[at]!) & 0xffff
      A[a + ACCOUNT_TIMESTAMP_OFFSET] = (A[a + ACCOUNT_TIMESTAMP_OFFSET]! & ~0xffff) | timestamp
      this.linkIntoHashChain(a)
      const r = credentialOffsetOf(this.store, A[a + ACCOUNT_PASSKEY_OFFSET]!)
      if (r >= 0) this.adjustPasskeyPeerCount(r, 1)
      const peer = this.presence.isOn ? this.storedPeerOf(a) : null
      if (peer !== null) this.presence.importSession(this.accountNumberOf(a) - 1, peer)
    }
    return true
  }

  /** Brings the live sessions in line with the stored peers, after a restore has replaced those. */
  rebuildLiveSessions(): void {
    const { presence } = this
    const end = presence.isOn ? this.accountHighWaterMark : presence.highWaterMark
    for (let number = 0; number < end; number++) {
      const a = this.accountOffsetOf(number + 1)
      if (this.accountWords[a + ACCOUNT_PASSKEY_OFFSET] === 0) continue
      const peer = this.storedPeerOf(a)
      // A restore keeps the connected browsers.
      if (peer === null && !this.hasLeftSwarm(a)) continue
      if (peer !== null && presence.isOn) presence.importSession(number, peer)
      else presence.forgetSession(number)
    }
    presence.requestResync()
  }

  /** Closes the selected accounts with 0-based numbers from `first` up to, but not including, `end`. */
  deleteAccounts(first: number, end: number, isSelected: InfoHashFilter): void {
    for (let number = first; number < Math.min(end, this.accountHighWaterMark); number++) {
      if (this.exportAccount(number, isSelected) === null) continue
      // The session goes on at another shard.
      this.presence.forgetSession(number)
      this.closeAccount(this.accountOffsetOf(number + 1))
    }
  }

  /** Converts the accounts from the layout for `oldLimits` to the current one. */
  growAccountsFrom(oldLimits: TableLimits): void {
    const chainCount = maxTrafficAccounts(oldLimits)
    growChains(
      {
        words: this.accountWords,
        recordWords: ACCOUNT_WORDS,
        highWaterMark: this.accountHighWaterMark,
        headOffsetOf: (a) => this.headOffsetOfAccount(a),
        copyBeforeWrite: (from, count) => this.copyWordsBeforeWrite(from, count),
      },
      { chainCount, firstRecordOffset: firstAccountOffset(chainCount) },
      firstAccountOffset(this.hashChainCount),
    )
  }

  private headOffsetOfAccount(a: number): number {
    const A = this.accountWords
    return this.hashChainHeadOffset(
      A,
      a + ACCOUNT_INFO_HASH_OFFSET,
      A[a + ACCOUNT_PASSKEY_OFFSET]!,
      A[a + ACCOUNT_CHAIN_KEY_OFFSET]!,
    )
  }

  private accountNumberOf(a: number): number {
    return (a - firstAccountOffset(this.hashChainCount)) / ACCOUNT_WORDS + 1
  }

  private copyAccountBeforeWrite(a: number): void {
    this.copyWordsBeforeWrite(a, ACCOUNT_WORDS)
  }

  private copyWordsBeforeWrite(from: number, count: number): void {
    const { cow } = this.store
    if (cow.isSnapshotActive) cow.copyBeforeWrite(ACCOUNTS_BUFFER_INDEX, from * 4, (from + count) * 4)
  }

  private copyCredentialBeforeWrite(r: number): void {
    const { cow } = this.store
    if (cow.isSnapshotActive) cow.copyBeforeWrite(CREDENTIALS_BUFFER_INDEX, r * 4, (r + CREDENTIAL_WORDS) * 4)
  }
}

function hasCredit({ downloaded, uploaded, seedSeconds, completed }: Credit): boolean {
  return downloaded + uploaded + seedSeconds > 0 || completed
}

/** True if a passkey's credit belongs in the feed. */
function isTransfer(credit: Credit): boolean {
  return hasCredit(credit) && !credit.mayBeDelivered
}

/** Decodes the change record at words[at], whose info_hash is at words[hash]. `now` is in seconds. */
function reportOf(words: Int32Array, at: number, hash: number, leaving: boolean, now: number): Report {
  const word0 = words[at]!
  const otherEvent = (word0 & COMPLETED_EVENT_FLAG) !== 0 ? 'completed' : 'none'
  return {
    event: leaving ? 'stopped' : (word0 & STARTED_EVENT_FLAG) !== 0 ? 'started' : otherEvent,
    downloaded: readDownloadedBytes(words, hash),
    uploaded: readUploadedBytes(words, hash),
    left: readLeftBytes(words, at, hash),
    key: words[hash + ANNOUNCE_KEY_OFFSET]!,
    endpoint: endpointHashOf(words, at),
    family: (word0 & IPV6_FLAG) !== 0 ? 1 : 0,
    now,
  }
}

/** Hashes the endpoint of a logged record: address and port, or a browser's peer_id. */
function endpointHashOf(words: Int32Array, at: number): number {
  const v6 = (words[at]! & IPV6_FLAG) !== 0
  const [b, c, d] = v6 ? [words[at + 2]!, words[at + 3]!, words[at + 4]!] : [0, 0, 0]
  return hashPeerIdentity(words[at]! >>> 16, words[at + 1]!, b, c, d, 1)
}
