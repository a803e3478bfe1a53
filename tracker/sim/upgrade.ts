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
const UPGRADED_BY_MS = 7000

/**
 * Draws a replica's upgrade time. Returns 0, the newest version from the start, for a joining replica or if
 * `upgrades` is false.
 */
export const drawUpgradeTimeMs = (random: Random, upgrades: boolean, joins: boolean): number =>
  upgrades && !joins ? random.between(0, UPGRADED_BY_MS) : 0

/** Returns the highest cluster version that a replica supports at `nowMs`. */
export const maxClusterVersionAt = (upgradedMs: number, nowMs: number): number =>
  nowMs >= upgradedMs ? MAX_CLUSTER_VERSION : 1

/** The leader's periodic task: proposes a higher cluster version once all members support it. */
export const raiseClusterVersion = (
  environment: NodeEnvironment,
  member: Pick<Member<unknown>, 'peers' | 'others' | 'propose'>,
  directory: Directory,
  deadAfterMs: number,
): void => {
  const { peers, others } = member
  const { random, store, maxClusterVersion: clusterVersion } = environment
  const known = others.map((id) => {
    const supportedVersion = peers.maxClusterVersionOf(id)
    const contact = peers.contactOf(id)
    const msSinceContact = contact === null ? null : environment.clock.now() - contact.lastContactMs
    return { id, supportedVersion, agreedVersion: supportedVersion, msSinceContact }
  })
  const { to } = nextVersionUpgrade(
    store.clusterVersion,
    { supportedVersion: clusterVersion, agreedVersion: clusterVersion },
    known,
    directory,
    deadAfterMs,
  )
  if (to === 0) return
  const key = [
    random.nextUint32() | 0,
    random.nextUint32() | 0,
    random.nextUint32() | 0,
    random.nextUint32() | 0,
  ] as const
  environment.note('raise', to)
  void member.propose(clusterVersionEntry(to, key))
}
