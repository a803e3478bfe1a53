// Checks each session about once per minute, and much sooner after a passkey was revoked or changed. Peers
// leave their swarms in many ways, and none of those needs to know about sessions.

import { findCredential } from '../credentials/credentials.ts'
import type { Session } from '../records/accounting.ts'
import type { CredentialRecord } from '../records/credential.ts'
import { SEEDER_FLAG } from '../table/change.ts'
import type { Store } from '../table/store.ts'
import { sweepShareOf } from './capacity.ts'
import type { PeerLimit } from './peer-limit.ts'
import type { PresenceFeed } from './presence.ts'
import type { SeedTime } from './seed-time.ts'
import type { SessionPeers } from './session-peers.ts'
import type { Sessions } from './sessions.ts'

/** Sessions checked per step after a passkey is revoked or changed, until all have been checked. */
const CHECKS_PER_REVOCATION_STEP = 65_536
/** It includes the expiries that credit seed time, so that a restore cannot flood the feed with them. */
const MAX_EVICTIONS_PER_STEP = 1024

type Parts = {
  readonly store: Store
  readonly sessions: Sessions
  readonly peers: SessionPeers
  readonly peerLimit: PeerLimit
  readonly presence: PresenceFeed
  readonly seedTime: SeedTime
}

/**
 * Notes the refreshes of seeders, and closes the sessions of departed peers and of revoked passkeys. If
 * passkeys are enabled, it evicts the peers that break their rules. `stepMs` is the cluster time since the
 * last call.
 */
export function sweepSessions(parts: Parts, stepMs: number): void {
  const { store, sessions, peers, presence, seedTime } = parts
  const { control, sessions: table } = store
  const { highWater, count } = table.state
  if (count === 0) return
  const share = sweepShareOf(highWater, stepMs)
  const checks = control.revocationBacklog === 0 ? share : Math.max(share, CHECKS_PER_REVOCATION_STEP)
  // The faster sweep after a revocation does not look up more peers than a normal one.
  let lookupsLeft = share
  let evictionsLeft = MAX_EVICTIONS_PER_STEP
  for (let i = 0; i < Math.min(highWater, checks) && evictionsLeft > 0; i++) {
    const index = control.sessionSweepCursor % highWater
    control.sessionSweepCursor = (index + 1) % highWater
    if (control.revocationBacklog > 0) control.revocationBacklog--
    const session = table.read(index)
    if (session.passkey === 0) continue
    const credential = findCredential(store, session.passkey)
    if (credential !== null) sessions.updateKey(session, credential)
    const isEvicted =
      control.passkeys !== 'off' && (credential === null || breaksRules(parts, session, credential))
    if (isEvicted) {
      sessions.evict(session)
      evictionsLeft--
    }
    const looksUpPeer = lookupsLeft-- > 0 || isEvicted
    if (credential !== null && !looksUpPeer) continue
    if (credential === null) sessions.expire(session)
    else if (
      !seedTime.noteRefresh(session) &&
      !(isEvicted ? peers.isInSwarm(session) : sessions.isPresent(session))
    ) {
      if (peers.isServed(session) && sessions.expire(session) && !isEvicted) evictionsLeft--
    } else if (presence.isOn && session.lastLine === null) {
      // The peer was restored, or joined while presence was off.
      const announce = peers.lastAnnounceOf(session)
      if (announce !== null) presence.recordAnnounce(session, 'started', announce, false)
    }
  }
}

/** True if the credential has changed since the client's last announce, so that the client must leave. */
function breaksRules({ peerLimit, peers }: Parts, session: Session, credential: CredentialRecord): boolean {
  if (peerLimit.isExceededBy(session, credential) || session.resetCount !== credential.resetCount) return true
  const announce = credential.isSeedOnly ? peers.lastAnnounceOf(session) : null
  return announce !== null && (announce.header & SEEDER_FLAG) === 0
}
