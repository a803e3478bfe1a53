// Opens, renews and closes sessions. Only the state machine uses it.
//
// A swarm has one peer per address and port, but several users can have the same ones: libtorrent announces
// port 1 through a proxy. Each announce then *displaces* the previous client, which keeps its session for as
// long as its peer would have stayed.

import { StepMeter } from '@skep/wire/steps.ts'
import { peekCredential } from '../credentials/credentials.ts'
import { EXPORTED_SESSION, SESSION, type Session } from '../records/accounting.ts'
import type { CredentialRecord } from '../records/credential.ts'
import type { EditableViewOf, ReadonlyWords, RecordView, ViewOf } from '../records/record.ts'
import { isWebPeer, networkPortOf } from '../table/change.ts'
import { RECORDS_PER_ENTRY, ROAMING_CLIENTS_VERSION } from '../table/cluster-version.ts'
import { TIME_BUCKET_MS } from '../table/layout.ts'
import type { Store } from '../table/store.ts'
import type { Announce } from './announce.ts'
import { hasRoomForPasskey, recentCapacityOf } from './capacity.ts'
import type { PresenceFeed } from './presence.ts'
import { longestIntervalSecondsOf, PEER_LIFETIME_INTERVALS, type SeedTime } from './seed-time.ts'
import { idleBucketsOf, SessionFinder } from './session-finder.ts'
import type { SessionPeers } from './session-peers.ts'

/** In a step, finding a session's peer and writing its presence line counts as this many records. */
export const RECORDS_PER_ADOPTION = 8

/** Selects records by the info_hash at words[at]. */
export type InfoHashFilter = (words: ReadonlyWords, at: number) => boolean

export class Sessions {
  private readonly store: Store
  private readonly table: Store['sessions']
  private readonly finder: SessionFinder
  private readonly peers: SessionPeers
  private readonly presence: PresenceFeed
  private readonly seedTime: SeedTime
  private readonly exported = EXPORTED_SESSION.create()

  constructor(store: Store, peers: SessionPeers, presence: PresenceFeed, seedTime: SeedTime) {
    this.store = store
    this.table = store.sessions
    this.finder = new SessionFinder(store)
    this.peers = peers
    this.presence = presence
    this.seedTime = seedTime
  }

  find({ passkey, infoHash, peerIdHash }: Client): Session | null {
    const index = this.finder.findIndex(passkey, infoHash, 0, peerIdHash)
    return index < 0 ? null : this.table.read(index)
  }

  /** Returns null if the table is full, or if the passkey holds its share of all sessions. */
  open(announce: Announce, credential: CredentialRecord): Session | null {
    return hasRoomForPasskey(recentCapacityOf(this.store), this.table.state.count, credential.peers)
      ? this.insert(announce)
      : null
  }

  /** Records a committed announce. A `totalsHash` of 0 makes the front ends commit the next one too. */
  renew(session: Session, announce: Announce, credential: CredentialRecord, totalsHash: number): void {
    const renewed = this.table.edit(session)
    renewed.totalsHash = totalsHash
    renewed.renewedBucket = renewed.notedBucket = this.store.currentTimeBucket
    renewed.resetCount = credential.resetCount
    renewed.isDisplaced = false
    // A client that also announces as a browser must keep the endpoint that finds that peer.
    if (isWebPeer(announce.header)) renewed.isWebPeer = true
    else if (session.isWebPeer || this.store.clusterVersion < ROAMING_CLIENTS_VERSION) return
    announce.copyAddress(renewed.memory.words, renewed.offset + SESSION.offsets.address)
    renewed.port = networkPortOf(announce.header)
  }

  /** Keeps the session of a client whose peer goes to another client. */
  displace(session: Session): void {
    const { store } = this
    const displaced = this.table.edit(session)
    displaced.isDisplaced = true
    const silentBuckets = Math.min(this.silentBucketsOf(session), store.bucketsSince(session.notedBucket))
    displaced.notedBucket = store.currentTimeBucket - silentBuckets
  }

  /** True if the client has a peer, or was displaced and is not yet due to expire. */
  isPresent(session: Session): boolean {
    const { store, peers } = this
    if (peers.isInSwarm(session)) return true
    if (store.clusterVersion < ROAMING_CLIENTS_VERSION) return false
    // Without peer details, a peer does not lead to its session, so the displacement is noticed only now.
    if (!store.limits.details && !session.isWebPeer && peers.isEndpointTaken(session)) this.displace(session)
    const lifetimeMs = PEER_LIFETIME_INTERVALS * longestIntervalSecondsOf(store) * 1000
    return session.isDisplaced && this.silentBucketsOf(session) <= Math.ceil(lifetimeMs / TIME_BUCKET_MS)
  }

  /** Returns the number of time buckets since the client's last announce. */
  silentBucketsOf(session: Session): number {
    const ages = [false, true].flatMap((isIpv6) => this.peers.peerOf(session, isIpv6)?.ageBuckets ?? [])
    return ages.length > 0 ? Math.min(...ages) : this.store.bucketsSince(session.notedBucket)
  }

  /** Removes the peers of a client that has not announced `stopped`. */
  evict(session: Session): void {
    this.seedTime.noteRefresh(session)
    this.peers.evict(session)
  }

  /** Closes the session of a client that has left without an announce. Returns true if it had seed time. */
  expire(session: Session): boolean {
    const seedSeconds = this.seedTime.end(session)
    this.presence.recordExpiry(session, seedSeconds > 0)
    this.seedTime.appendTransfer(session, seedSeconds)
    this.close(session)
    return seedSeconds > 0
  }

  close(session: Session): void {
    this.addToPeerCount(session.passkey, -1)
    this.table.remove(session)
  }

  /** Gives a session the key that suits its passkey's current peer limit. */
  updateKey(session: Session, { maxPeers }: CredentialRecord): void {
    const peerIdHashOrZero = maxPeers === 0 ? session.peerIdHash : 0
    if (session.peerIdHashOrZero !== peerIdHashOrZero)
      this.table.changeKey(session, (changed) => (changed.peerIdHashOrZero = peerIdHashOrZero))
  }

  /** Passes the session at `index` to `write` as an EXPORTED_SESSION, if it is in use and selected. */
  exportSession(index: number, isSelected: InfoHashFilter, write: (record: RecordView) => void): void {
    const { exported } = this
    const session = this.table.read(index)
    if (
      !this.table.isInUse(session) ||
      !isSelected(session.memory.words, session.offset + SESSION.offsets.infoHash)
    )
      return
    copyExportedFields(session, exported)
    exported.isDisplaced = session.isDisplaced
    exported.idleBuckets = idleBucketsOf(this.store, session)
    exported.notedAge = this.store.bucketsSince(session.notedBucket)
    write(exported)
  }

  /** Stores exported sessions, except for clients that have one. Returns false if they do not fit. */
  importSessions(sessions: readonly ViewOf<typeof EXPORTED_SESSION>[]): boolean {
    for (const exported of sessions) {
      const known = this.find(exported)
      const session = known === null ? this.insert(exported) : this.table.edit(known)
      if (session === null) return false
      // An imported peer keeps its age too, so the sweep still notes a refresh from around the export.
      session.notedBucket = this.store.currentTimeBucket - exported.notedAge
      if (known !== null) continue
      copyExportedFields(exported, session)
      session.isDisplaced = exported.isDisplaced && this.store.clusterVersion >= ROAMING_CLIENTS_VERSION
      session.renewedBucket = this.store.currentTimeBucket - exported.idleBuckets
      const announce = this.presence.isOn ? this.peers.lastAnnounceOf(session) : null
      if (announce !== null) this.presence.adopt(session, announce)
    }
    return true
  }

  /** Closes the selected sessions with an index from `first` up to `end`. They go on at another shard. */
  deleteSessions(first: number, end: number, isSelected: InfoHashFilter): void {
    for (const session of this.table.recordsInUse(first, end)) {
      if (!isSelected(session.infoHash, 0)) continue
      this.presence.forget(session)
      this.close(session)
    }
  }

  /** Brings the sessions in line with the stored peers, after a restore has replaced those, in steps. */
  *adoptRestoredPeers(): Generator<void> {
    const { presence, peers } = this
    const meter = new StepMeter(RECORDS_PER_ENTRY)
    for (let index = 0; index < this.table.state.highWater; index++) {
      if (meter.isDue(presence.isOn ? RECORDS_PER_ADOPTION : 1)) yield
      const session = this.table.read(index)
      if (!this.table.isInUse(session)) continue
      // A restored peer keeps its age and not its time, so its time bucket is later than its last announce.
      this.table.edit(session).notedBucket = this.store.currentTimeBucket
      if (!presence.isOn && session.lastLine === null) continue
      const announce = peers.lastAnnounceOf(session)
      // A restore keeps the connected browsers and the displaced clients.
      if (announce === null && this.isPresent(session)) continue
      if (announce !== null && presence.isOn) presence.adopt(session, announce)
      else presence.forget(session)
    }
    presence.requestResync()
  }

  private insert({ passkey, infoHash, peerIdHash }: Client) {
    const session = this.table.insert(this.finder.keyFor(passkey, infoHash, 0, peerIdHash))
    if (session === null) return null
    session.peerIdHash = peerIdHash
    session.notedBucket = this.store.currentTimeBucket
    this.addToPeerCount(passkey, 1)
    return session
  }

  private addToPeerCount(passkey: number, change: number): void {
    const credential = peekCredential(this.store, passkey)
    if (credential !== null) this.store.credentials.edit(credential).peers += change
  }
}

/** What identifies a session. */
export type Client = Pick<Session, 'passkey' | 'infoHash' | 'peerIdHash'>

type ExportedFields = Pick<
  EditableViewOf<typeof EXPORTED_SESSION>,
  'passkey' | 'infoHash' | 'peerIdHash' | 'totalsHash' | 'isWebPeer' | 'address' | 'port' | 'resetCount'
>

function copyExportedFields(from: Readonly<ExportedFields>, to: ExportedFields): void {
  to.passkey = from.passkey
  to.infoHash = from.infoHash
  to.peerIdHash = from.peerIdHash
  to.totalsHash = from.totalsHash
  to.isWebPeer = from.isWebPeer
  to.address = from.address
  to.port = from.port
  to.resetCount = from.resetCount
}
