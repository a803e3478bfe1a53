// Opens, renews and closes accounts. Only the state machine uses it.
//
// A swarm has one peer per address and port, but several users can have the same ones: libtorrent announces
// port 1 through a proxy. Each announce then *displaces* the previous client, which keeps its account for as
// long as its peer would have stayed.

import { peekCredential } from '../credentials/credentials.ts'
import { ACCOUNT, type Account, EXPORTED_ACCOUNT } from '../records/accounting.ts'
import type { CredentialRecord } from '../records/credential.ts'
import { type EditableViewOf, type ReadonlyWords, type ViewOf, wordsOf } from '../records/record.ts'
import { isWebPeer, networkPortOf } from '../table/change.ts'
import { ROAMING_CLIENTS_VERSION } from '../table/cluster-version.ts'
import { TIME_BUCKET_MS } from '../table/layout.ts'
import type { Store } from '../table/store.ts'
import { AccountFinder, idleBucketsOf } from './account-finder.ts'
import type { AccountPeers } from './account-peers.ts'
import type { Announce } from './announce.ts'
import { hasRoomForPasskey, recentCapacityOf } from './capacity.ts'
import type { PresenceFeed } from './presence.ts'
import { longestIntervalSecondsOf, PEER_LIFETIME_INTERVALS, type SeedTime } from './seed-time.ts'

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
    renewed.isDisplaced = false
    // A client that also announces as a browser must keep the endpoint that finds that peer.
    if (isWebPeer(announce.header)) renewed.isWebPeer = true
    else if (account.isWebPeer || this.store.clusterVersion < ROAMING_CLIENTS_VERSION) return
    announce.copyAddress(renewed.memory.words, renewed.offset + ACCOUNT.offsets.address)
    renewed.port = networkPortOf(announce.header)
  }

  /** Keeps the account of a client whose peer goes to another client. */
  displace(account: Account): void {
    const { store } = this
    const displaced = this.table.edit(account)
    displaced.isDisplaced = true
    const silentBuckets = Math.min(this.silentBucketsOf(account), store.bucketsSince(account.notedBucket))
    displaced.notedBucket = store.currentTimeBucket - silentBuckets
  }

  /** True if the client has a peer, or was displaced and is not yet due to expire. */
  isPresent(account: Account): boolean {
    const { store, peers } = this
    if (peers.isInSwarm(account)) return true
    if (store.clusterVersion < ROAMING_CLIENTS_VERSION) return false
    // Without peer details, a peer does not lead to its account, so the displacement is noticed only now.
    if (!store.limits.details && !account.isWebPeer && peers.isEndpointTaken(account)) this.displace(account)
    const lifetimeMs = PEER_LIFETIME_INTERVALS * longestIntervalSecondsOf(store) * 1000
    return account.isDisplaced && this.silentBucketsOf(account) <= Math.ceil(lifetimeMs / TIME_BUCKET_MS)
  }

  /** Returns the number of time buckets since the client's last announce. */
  silentBucketsOf(account: Account): number {
    const ages = [false, true].flatMap((isIpv6) => this.peers.peerOf(account, isIpv6)?.ageBuckets ?? [])
    return ages.length > 0 ? Math.min(...ages) : this.store.bucketsSince(account.notedBucket)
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

  /** Gives an account the key that suits its passkey's current peer limit. */
  updateKey(account: Account, { maxPeers }: CredentialRecord): void {
    const peerIdHashOrZero = maxPeers === 0 ? account.peerIdHash : 0
    if (account.peerIdHashOrZero !== peerIdHashOrZero)
      this.table.changeKey(account, (changed) => (changed.peerIdHashOrZero = peerIdHashOrZero))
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
    exported.isDisplaced = account.isDisplaced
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
      account.isDisplaced = exported.isDisplaced && this.store.clusterVersion >= ROAMING_CLIENTS_VERSION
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
      // A restore keeps the connected browsers and the displaced clients.
      if (announce === null && this.isPresent(account)) continue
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
export type Client = Pick<Account, 'passkey' | 'infoHash' | 'peerIdHash'>

const EXPORTED_FIELDS = [
  'passkey',
  'infoHash',
  'peerIdHash',
  'totalsHash',
  'isWebPeer',
  'address',
  'port',
  'resetCount',
] as const
type ExportedFields = Pick<EditableViewOf<typeof EXPORTED_ACCOUNT>, (typeof EXPORTED_FIELDS)[number]>

function copyExportedFields(from: Readonly<ExportedFields>, to: ExportedFields): void {
  for (const name of EXPORTED_FIELDS) Reflect.set(to, name, from[name])
}
