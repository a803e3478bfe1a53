// The two releases of an upgrade test. By default, this tree upgrades to its build as the next release. With
// --from, an earlier release upgrades to this tree, which also tests that they understand each other.

import { NEXT_CLUSTER_VERSION, NEXT_NUMWANT_MAX } from '@skep/tracker/sim/next-version.ts'
import { MAX_CLUSTER_VERSION } from '@skep/tracker/swarm/table/cluster-version.ts'

/** The flags and the description of the suites' option. */
export const FROM_OPTION = [
  '--from <directory>',
  'Upgrade to this tree from a checkout of an earlier release, in which `npm ci` has run.',
] as const

/** Returns the cluster version at the end of the upgrade, for a value of --from. */
export function finalClusterVersion(from: string | undefined): number {
  return from === undefined ? NEXT_CLUSTER_VERSION : MAX_CLUSTER_VERSION
}

/** Throws unless a replica with this setting applies the next release's rule exactly with its version. */
export function assertRuleOfVersion(clusterVersion: number, { numwantMax }: { numwantMax: number }): void {
  if ((numwantMax === NEXT_NUMWANT_MAX) !== (clusterVersion === NEXT_CLUSTER_VERSION))
    throw new Error(`numwantMax is ${numwantMax} at cluster version ${clusterVersion}`)
}
