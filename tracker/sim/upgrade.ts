// Rolling upgrades in a simulated cluster. It bootstraps on an older version, its replicas are upgraded one
// by one, and the leader raises the cluster version once all support it. Downgrades are covered by the
// end-to-end upgrade test.

import type { Random } from '@skep/testing/sim/random.ts'
import type { Directory } from '../replica/directory/directory.ts'
import type { Member } from '../replica/member.ts'
import { nextVersionUpgrade } from '../replica/membership/cluster-version.ts'
import { clusterVersionEntry } from '../swarm/entries/entry.ts'
import { MAX_CLUSTER_VERSION } from '../swarm/table/cluster-version.ts'
import type { NodeEnvironment } from './host.ts'

/** Simulation time by which all replicas have begun their upgrade to the newest version. */
const UPGRADE_START_DEADLINE_MS = 7000

/**
 * Draws a replica's upgrade time. Returns 0, the newest version from the start, for a joining replica or if
 * `upgrades` is false.
 */
export const randomUpgradeTimeMs = (random: Random, upgrades: boolean, joins: boolean): number =>
  upgrades && !joins ? random.between(0, UPGRADE_START_DEADLINE_MS) : 0

/** Returns the highest cluster version that a replica supports at `nowMs`. */
export const maxClusterVersionAt = (upgradedMs: number, nowMs: number): number =>
  nowMs >= upgradedMs ? MAX_CLUSTER_VERSION : MAX_CLUSTER_VERSION - 1

/** The leader's periodic task: proposes a higher cluster version once all members support it. */
export const proposeClusterVersionIfReady = (
  environment: NodeEnvironment,
  member: Pick<Member<unknown>, 'peers' | 'otherMemberIds' | 'propose'>,
  directory: Directory,
  deadAfterMs: number,
): void => {
  const { peers, otherMemberIds } = member
  const { store, maxClusterVersion: clusterVersion } = environment
  const known = otherMemberIds.map((id) => {
    const maxSupportedVersion = peers.maxClusterVersionOf(id)
    const contact = peers.contactOf(id)
    const msSinceContact = contact === null ? null : environment.clock.now() - contact.lastContactAtMs
    return { id, maxSupportedVersion, agreedUpgradeVersion: maxSupportedVersion, msSinceContact }
  })
  const { targetVersion } = nextVersionUpgrade(
    store.clusterVersion,
    { maxSupportedVersion: clusterVersion, agreedUpgradeVersion: clusterVersion },
    known,
    directory,
    deadAfterMs,
  )
  if (targetVersion === 0) return
  environment.recordTraceEvent('raise', targetVersion)
  void member.propose(clusterVersionEntry(targetVersion))
}
