// Checks each account about once per minute, and much sooner after a passkey was revoked or changed. Peers
// leave their swarms in many ways, and none of those needs to know about accounts.

import { findCredential } from '../credentials/credentials.ts'
import type { Account } from '../records/accounting.ts'
import type { CredentialRecord } from '../records/credential.ts'
import { SEEDER_FLAG } from '../table/change.ts'
import type { Store } from '../table/store.ts'
import type { AccountPeers } from './account-peers.ts'
import type { Accounts } from './accounts.ts'
import { sweepShareOf } from './capacity.ts'
import type { PeerLimit } from './peer-limit.ts'
import type { PresenceFeed } from './presence.ts'
import type { SeedTime } from './seed-time.ts'

/** Accounts checked per step after a passkey is revoked or changed, until all have been checked. */
const CHECKS_PER_REVOCATION_STEP = 65_536
/** It includes the expiries that credit seed time, so that a restore cannot flood the feed with them. */
const MAX_EVICTIONS_PER_STEP = 1024

type Parts = {
  readonly store: Store
  readonly accounts: Accounts
  readonly peers: AccountPeers
  readonly peerLimit: PeerLimit
  readonly presence: PresenceFeed
  readonly seedTime: SeedTime
}

/**
 * Notes the refreshes of seeders, and closes the accounts of departed peers and of revoked passkeys. If
 * passkeys are enabled, it evicts the peers that break their rules. `stepMs` is the cluster time since the
 * last call.
 */
export function sweepAccounts(parts: Parts, stepMs: number): void {
  const { store, accounts, peers, presence, seedTime } = parts
  const { control, accounts: table } = store
  const { highWater, count } = table.state
  if (count === 0) return
  const share = sweepShareOf(highWater, stepMs)
  const checks = control.revocationBacklog === 0 ? share : Math.max(share, CHECKS_PER_REVOCATION_STEP)
  // The faster sweep after a revocation does not look up more peers than a normal one.
  let lookupsLeft = share
  let evictionsLeft = MAX_EVICTIONS_PER_STEP
  for (let i = 0; i < Math.min(highWater, checks) && evictionsLeft > 0; i++) {
    const index = control.accountSweepCursor % highWater
    control.accountSweepCursor = (index + 1) % highWater
    if (control.revocationBacklog > 0) control.revocationBacklog--
    const account = table.read(index)
    if (account.passkey === 0) continue
    const credential = findCredential(store, account.passkey)
    if (credential !== null) accounts.updateKey(account, credential)
    const isEvicted =
      control.passkeys !== 'off' && (credential === null || breaksRules(parts, account, credential))
    if (isEvicted) {
      accounts.evict(account)
      evictionsLeft--
    }
    const looksUpPeer = lookupsLeft-- > 0 || isEvicted
    if (credential !== null && !looksUpPeer) continue
    if (credential === null) accounts.expire(account)
    else if (
      !seedTime.noteRefresh(account) &&
      !(isEvicted ? peers.isInSwarm(account) : accounts.isPresent(account))
    ) {
      if (peers.isServed(account) && accounts.expire(account) && !isEvicted) evictionsLeft--
    } else if (presence.isOn && account.lastLine === null) {
      // The peer was restored, or joined while presence was off.
      const announce = peers.lastAnnounceOf(account)
      if (announce !== null) presence.recordAnnounce(account, 'started', announce, false)
    }
  }
}

/** True if the credential has changed since the client's last announce, so that the client must leave. */
function breaksRules({ peerLimit, peers }: Parts, account: Account, credential: CredentialRecord): boolean {
  if (peerLimit.isExceededBy(account, credential) || account.resetCount !== credential.resetCount) return true
  const announce = credential.isSeedOnly ? peers.lastAnnounceOf(account) : null
  return announce !== null && (announce.header & SEEDER_FLAG) === 0
}
