// Opens, renews and closes accounts, and enforces the peer limit of a passkey. Only the state machine uses
// it.

import { peekCredential } from '../credentials/credentials.ts'
import { type Account, EXPORTED_ACCOUNT } from '../records/accounting.ts'
import type { CredentialRecord } from '../records/credential.ts'
import { type EditableViewOf, type ReadonlyWords, type ViewOf, wordsOf } from '../records/record.ts'
import { isWebPeer } from '../table/change.ts'
import type { Store } from '../table/store.ts'
import { AccountFinder, idleBucketsOf } from './account-finder.ts'
import type { AccountPeers } from './account-peers.ts'
import type { Announce } from './announce.ts'
import { hasRoomForPasskey, recentCapacityOf } from './capacity.ts'
import type { PresenceFeed } from './presence.ts'
import type { SeedTime } from './seed-time.ts'

/** Selects records by the info_hash at words[at]. */
export type InfoHashFilter = (words: ReadonlyWords, at: number) => boolean

export class Accounts {
  private readonly store: Store
  private readonly table: Store['accounts']
  private readonly finder: AccountFinder
  private readonly peers: AccountPeers
  private readonly presence: PresenceFeed
  private readonly seedTime: SeedTime
  private readonly exported = EXPORTED_ACCOUNT.create()

  constructor(store: Store, peers: AccountPeers, presence: PresenceFeed, seedTime: SeedTime) {
    this.store = store
    this.table = store.accounts
    this.finder = new AccountFinder(store)
    this.peers = peers
    this.presence = presence
    this.seedTime = seedTime
  }

  find({ passkey, infoHash, peerIdHash }: Client): Account | null {
    const index = this.finder.findIndex(passkey, infoHash, 0, peerIdHash)
    return index < 0 ? null : this.table.read(index)
  }

  /** Returns null if the table is full, or if the passkey holds its share of all accounts. */
  open(announce: Announce, credential: CredentialRecord): Account | null {
    return hasRoomForPasskey(recentCapacityOf(this.store), this.table.state.count, credential.peers)
      ? this.insert(announce)
      : null
  }

  /** Records a committed announce. A `totalsHash` of 0 makes the front ends commit the next one too. */
  renew(account: Account, announce: Announce, credential: CredentialRecord, totalsHash: number): void {
    const renewed = this.table.edit(account)
    renewed.totalsHash = totalsHash
    renewed.renewedBucket = renewed.notedBucket = this.store.currentTimeBucket
    renewed.resetCount = credential.resetCount
    if (!isWebPeer(announce.header)) return
    renewed.isWebPeer = true
    renewed.webKeyStart = announce.address
    renewed.webKeyEnd = announce.header >>> 16
  }

  /** Removes the peers of a client that has not announced `stopped`. */
  evict(account: Account): void {
    this.seedTime.noteRefresh(account)
    this.peers.evict(account)
  }

  /** Closes the account of a client that has left without an announce. Returns true if it had seed time. */
  expire(account: Account): boolean {
    const seedSeconds = this.seedTime.end(account)
    this.presence.recordExpiry(account, seedSeconds > 0)
    this.seedTime.appendTransfer(account, seedSeconds)
    this.close(account)
    return seedSeconds > 0
  }

  close(account: Account): void {
    this.addToPeerCount(account.passkey, -1)
    this.table.remove(account)
  }

  /**
   * Makes room for a client that has no account in the torrent, and returns false if there is none. At the
   * passkey's peer limit, a client that has restarted without announcing `stopped` evicts its old self.
   */
  makeRoomUnderPeerLimit(announce: Announce, { maxPeers, peers }: CredentialRecord): boolean {
    // `peers` counts all torrents together, so it can only be higher than the count in this one.
    if (maxPeers === 0 || peers < maxPeers) return true
    const { passkey, infoHash, peerIdHash } = announce
    const others = this.table.findAll(this.finder.keyFor(passkey, infoHash, 0, peerIdHash))
    if (others.length < maxPeers) return true
    const replaced = this.findReplaceable(others, announce)
    if (replaced === undefined) return false
    this.evict(replaced)
    this.expire(replaced)
    return true
  }

  /**
   * Returns the account that the announcing client may take over: one whose peer has left the swarm, or is at
   * the client's endpoint. A `started` also replaces the least recently renewed client at the same address,
   * because a client may choose a new port after a crash.
   */
  private findReplaceable(oldestFirst: Account[], announce: Announce): Account | undefined {
    const { peers, store } = this
    const matchOf = (account: Account) =>
      isWebPeer(announce.header) ? 'none' : peers.matchEndpoint(account, announce)
    const vacant = oldestFirst.findLast(
      (account) => !peers.isInSwarm(account) || matchOf(account) === 'endpoint',
    )
    if (vacant !== undefined || announce.event !== 'started') return vacant
    const sameAddress = oldestFirst.filter((account) => matchOf(account) === 'address')
    return sameAddress.sort((a, b) => idleBucketsOf(store, b) - idleBucketsOf(store, a))[0]
  }

  /** Gives an account the key that suits its passkey's current peer limit. */
  updateKey(account: Account, { maxPeers }: CredentialRecord): void {
    const peerIdHashOrZero = maxPeers === 0 ? account.peerIdHash : 0
    if (account.peerIdHashOrZero !== peerIdHashOrZero)
      this.table.changeKey(account, (changed) => (changed.peerIdHashOrZero = peerIdHashOrZero))
  }

  /** True if older clients fill the passkey's peer limit in the account's torrent. */
  exceedsPeerLimit(account: Account, { maxPeers }: CredentialRecord): boolean {
    const { table } = this
    if (maxPeers === 0 || account.next === 0) return false
    const older = table.findAll(table.keyOf(account), account)
    return older.length >= maxPeers && older.filter((other) => this.peers.isInSwarm(other)).length >= maxPeers
  }

  /**
   * Returns the account with this index as an EXPORTED_ACCOUNT, which is valid until the next call. Returns
   * null if the account is free or not selected.
   */
  exportAccount(index: number, isSelected: InfoHashFilter): Int32Array | null {
    const { exported } = this
    const account = this.table.read(index)
    if (!this.table.isInUse(account) || !isSelected(account.infoHash, 0)) return null
    copyExportedFields(account, exported)
    exported.idleBuckets = idleBucketsOf(this.store, account)
    exported.notedAge = this.store.bucketsSince(account.notedBucket)
    return wordsOf(exported)
  }

  /** Stores exported accounts, except for clients that have one. Returns false if they do not fit. */
  importAccounts(accounts: readonly ViewOf<typeof EXPORTED_ACCOUNT>[]): boolean {
    for (const exported of accounts) {
      const known = this.find(exported)
      const account = known === null ? this.insert(exported) : this.table.edit(known)
      if (account === null) return false
      // An imported peer keeps its age too, so the sweep still notes a refresh from around the export.
      account.notedBucket = this.store.currentTimeBucket - exported.notedAge
      if (known !== null) continue
      copyExportedFields(exported, account)
      account.renewedBucket = this.store.currentTimeBucket - exported.idleBuckets
      const announce = this.presence.isOn ? this.peers.lastAnnounceOf(account) : null
      if (announce !== null) this.presence.adopt(account, announce)
    }
    return true
  }

  /** Closes the selected accounts with an index from `first` up to `end`. They go on at another shard. */
  deleteAccounts(first: number, end: number, isSelected: InfoHashFilter): void {
    for (const account of this.table.recordsInUse(first, end)) {
      if (!isSelected(account.infoHash, 0)) continue
      this.presence.forget(account)
      this.close(account)
    }
  }

  /** Brings the accounts in line with the stored peers, after a restore has replaced those. */
  adoptRestoredPeers(): void {
    const { presence, peers } = this
    for (const account of this.table.recordsInUse()) {
      // A restored peer keeps its age and not its time, so its time bucket is later than its last announce.
      this.table.edit(account).notedBucket = this.store.currentTimeBucket
      if (!presence.isOn && account.lastLine === null) continue
      const announce = peers.lastAnnounceOf(account)
      // A restore keeps the connected browsers.
      if (announce === null && peers.isInSwarm(account)) continue
      if (announce !== null && presence.isOn) presence.adopt(account, announce)
      else presence.forget(account)
    }
    presence.requestResync()
  }

  private insert({ passkey, infoHash, peerIdHash }: Client) {
    const account = this.table.insert(this.finder.keyFor(passkey, infoHash, 0, peerIdHash))
    if (account === null) return null
    account.peerIdHash = peerIdHash
    account.notedBucket = this.store.currentTimeBucket
    this.addToPeerCount(passkey, 1)
    return account
  }

  private addToPeerCount(passkey: number, change: number): void {
    const credential = peekCredential(this.store, passkey)
    if (credential !== null) this.store.credentials.edit(credential).peers += change
  }
}

/** What identifies an account. */
type Client = Pick<Account, 'passkey' | 'infoHash' | 'peerIdHash'>

const EXPORTED_FIELDS = [
  'passkey',
  'infoHash',
  'peerIdHash',
  'totalsHash',
  'isWebPeer',
  'webKeyStart',
  'webKeyEnd',
  'resetCount',
] as const
type ExportedFields = Pick<EditableViewOf<typeof EXPORTED_ACCOUNT>, (typeof EXPORTED_FIELDS)[number]>

function copyExportedFields(from: Readonly<ExportedFields>, to: ExportedFields): void {
  for (const name of EXPORTED_FIELDS) Reflect.set(to, name, from[name])
}
