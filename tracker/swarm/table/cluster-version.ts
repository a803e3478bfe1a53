// The cluster version selects the rules by which the state machine applies the log.
// It is replicated, never decreases, and is raised only once all members support the next one.
// Members that run different releases therefore build identical tables from the same log.
//
// Version 7 is the first. Version 8 counts a passkey's completion and its announces without `key` once,
// accepts a passkey's peer that lost its details, moves hybrid torrents between shards, and lets a shard
// import from several others. Version 9 lets the table grow, counts the `completed` of a peer that joined as
// a seeder, and adds the rules and the presence of private sites.
// To change a rule, raise the maximum and apply the new rule only if `store.clusterVersion` has reached it.

/** The highest cluster version that this release supports. */
export const MAX_CLUSTER_VERSION = 9
/** The first cluster version with changeable passkeys, client lists, presence and times in the feed. */
export const MIN_CLUSTER_VERSION_FOR_SITE_RULES = 9

/** The log or a snapshot needs a cluster version that this release does not support. */
export class ClusterVersionUnsupported extends Error {
  override readonly name = 'ClusterVersionUnsupported'
  constructor(clusterVersion: number) {
    super(
      `the cluster version is ${clusterVersion}, but this release supports cluster versions up to ${MAX_CLUSTER_VERSION}: ` +
        'install a release at least as new as that of the other replicas',
    )
  }
}
