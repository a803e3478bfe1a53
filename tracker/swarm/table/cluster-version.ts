// The cluster version (`level` in stored JSON) selects the rules by which the state machine applies the log.
// It is replicated, never decreases, and is raised only once all members support the next one
// (docs/decisions/0009-cluster-versions.md). Members that run different releases therefore build identical
// tables from the same log.
//
//   1  release 0.1.0
//   2  tables hash all key bytes with a cluster secret (hashing.ts); a client that keeps its address
//      and changes its port counts as moved (tracker/swarm/peers/table.ts)
//   3  publications (publications.ts); restore into a running cluster (../snapshot/replace.ts);
//      WebSocket peers (../peers/web-peers.ts)
//   4  credentials and their accounting (../credentials/); denied networks
//   5  accounting by session, and the transfer feed (../accounting/); imported passkeys (../credentials/)
//   6  shards (tracker/shard/)

/** The highest cluster version that this release supports. */
export const MAX_CLUSTER_VERSION = 6

/** First cluster version with accounting by session, the transfer feed and imported passkeys. */
export const PRIVATE_SITE_MIN_VERSION = 5

/** First cluster version that other shards can join. */
export const SHARDING_MIN_VERSION = 6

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
