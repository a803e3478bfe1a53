// Enforces a passkey's limit on its clients per torrent. Only the state machine uses it.
//
// A client that crashes sends no `stopped`, and returns with a new peer ID. Its `started` therefore replaces
// another client of its passkey. Users who share a passkey could take turns that way, so replacements from
// another address are limited.

import type { Session } from '../records/accounting.ts'
import type { CredentialRecord } from '../records/credential.ts'
import { areWordsEqual } from '../records/record.ts'
import { isWebPeer, networkPortOf } from '../table/change.ts'
import { ROAMING_CLIENTS_VERSION } from '../table/cluster-version.ts'
import type { Store } from '../table/store.ts'
import type { Announce } from './announce.ts'
import type { RunLedger } from './ledger.ts'
import { idleBucketsOf, SessionFinder } from './session-finder.ts'
import type { Endpoint, SessionPeers } from './session-peers.ts'
import type { Sessions } from './sessions.ts'

/** Maximum number of replacements from another address, per passkey and torrent, in any hour. */
const MAX_REPLACEMENTS_PER_HOUR = 3
/** Length of an IPv6 /64 prefix. A host may change its address within that prefix. */
const IPV6_PREFIX_WORDS = 2

export class PeerLimit {
  private readonly store: Store
  private readonly sessions: Sessions
  private readonly peers: SessionPeers
  private readonly ledger: RunLedger
  private readonly finder: SessionFinder

  constructor(store: Store, sessions: Sessions, peers: SessionPeers, ledger: RunLedger) {
    this.store = store
    this.sessions = sessions
    this.peers = peers
    this.ledger = ledger
    this.finder = new SessionFinder(store)
  }

  /** Makes room for a client that has no session in the torrent, and returns false if there is none. */
  makeRoom(announce: Announce, { maxPeers, peers }: CredentialRecord): boolean {
    // `peers` counts all torrents together, so it can only be higher than the count in this one.
    if (maxPeers === 0 || peers < maxPeers) return true
    const { passkey, infoHash, peerIdHash } = announce
    const others = this.store.sessions.findAll(this.finder.keyFor(passkey, infoHash, 0, peerIdHash))
    if (others.length < maxPeers) return true
    const replaced =
      this.store.clusterVersion < ROAMING_CLIENTS_VERSION
        ? this.chooseReplacedInVersion10(others, announce)
        : this.chooseReplaced(others, announce)
    if (replaced === undefined) return false
    this.sessions.evict(replaced)
    this.sessions.expire(replaced)
    return true
  }

  /** True if older clients fill the passkey's peer limit in the session's torrent. */
  isExceededBy(session: Session, { maxPeers }: CredentialRecord): boolean {
    const table = this.store.sessions
    if (maxPeers === 0 || session.next === 0) return false
    const older = table.findAll(table.keyOf(session), session)
    return (
      older.length >= maxPeers && older.filter((other) => this.sessions.isPresent(other)).length >= maxPeers
    )
  }

  /**
   * Returns the session that the announcing client takes over. That is one whose client has left. Otherwise
   * it is the longest-silent one at the client's endpoint, or else at its address, or else anywhere.
   */
  private chooseReplaced(others: Session[], announce: Announce): Session | undefined {
    const { sessions, ledger } = this
    const vacant = others.find((session) => !sessions.isPresent(session))
    if (vacant !== undefined) return vacant
    // A browser leaves with its connection, and only its replica can remove it.
    const candidates = others
      .filter((session) => !session.isWebPeer)
      .map((session) => ({
        session,
        silence: sessions.silentBucketsOf(session),
        match: this.matchOf(session, announce),
      }))
      .sort((a, b) => b.silence - a.silence)
    const atEndpoint = candidates.find(({ match }) => match === 'endpoint')
    if (announce.event !== 'started')
      return atEndpoint && this.isSuccessorOf(atEndpoint.session, announce) ? atEndpoint.session : undefined
    const nearby = atEndpoint ?? candidates.find(({ match }) => match === 'address')
    if (nearby !== undefined || candidates.length === 0) return nearby?.session
    return ledger.claimReplacement(announce, MAX_REPLACEMENTS_PER_HOUR) ? candidates[0]!.session : undefined
  }

  /**
   * True if the announcing client came after the session's, although it has no session. A restore has then
   * undone its `started`. A client that was replaced came before.
   */
  private isSuccessorOf(session: Session, announce: Announce): boolean {
    const seenAt = this.ledger.lastSeenOf(announce, announce.peerIdHash)
    const otherSeenAt = this.ledger.lastSeenOf(announce, session.peerIdHash)
    return seenAt === null || otherSeenAt === null || seenAt > otherSeenAt
  }

  private chooseReplacedInVersion10(oldestFirst: Session[], announce: Announce): Session | undefined {
    const { peers, store } = this
    const vacant = oldestFirst.findLast(
      (session) => !peers.isInSwarm(session) || this.matchOf(session, announce) === 'endpoint',
    )
    if (vacant !== undefined || announce.event !== 'started') return vacant
    const sameAddress = oldestFirst.filter((session) => this.matchOf(session, announce) === 'address')
    return sameAddress.sort((a, b) => idleBucketsOf(store, b) - idleBucketsOf(store, a))[0]
  }

  /** Tells whether an announce comes from a client's endpoint, or only from its address (IPv6: /64). */
  private matchOf(session: Session, { header, address, isIpv6 }: Announce): 'endpoint' | 'address' | 'none' {
    const known: Endpoint | null =
      this.peers.peerOf(session, isIpv6) ?? (session.isDisplaced ? session : null)
    if (known === null || isWebPeer(header)) return 'none'
    const startsAlike = (wordCount: number): boolean => areWordsEqual(known.address, 0, address, 0, wordCount)
    if (known.port === networkPortOf(header) && startsAlike(address.length)) return 'endpoint'
    return startsAlike(Math.min(address.length, IPV6_PREFIX_WORDS)) ? 'address' : 'none'
  }
}
