// The cluster version selects the rules by which the state machine applies the log.
// It is replicated, never decreases, and is raised only once all members support the next one.
// Members that run different releases therefore build identical tables from the same log.
//
// To change a rule, raise the maximum and apply the new rule only if `store.clusterVersion` has reached it.

/** The lowest and the highest cluster version that this release supports. */
export const MIN_CLUSTER_VERSION = 10
export const MAX_CLUSTER_VERSION = 12

/**
 * From this version on, a passkey's client keeps its place and its seed time if it shares an endpoint or
 * moves, its restart may replace a client at another address, and presence has both of its addresses.
 */
export const ROAMING_CLIENTS_VERSION = 11
/** From this version on, the log has the amounts of anonymous refreshes (peers/amounts.ts). */
export const LAZY_AMOUNTS_VERSION = 11
/** From this version on, a revoked import leaves a record, so that a later import can skip it. */
export const REVOKED_PASSKEYS_VERSION = 12
/** From this version on, all members exchange audit events, so the leader does not propose them. */
export const AUDIT_EXCHANGE_VERSION = 12
/** From this version on, completed counts are kept (peers/idle-torrents.ts) and can be imported. */
export const KEPT_COMPLETIONS_VERSION = 12
/** From this version on, each log entry applies only one step of a restore (snapshot/replace.ts). */
export const STEPWISE_RESTORE_VERSION = 12

/** The size of a step (lib/wire/steps.ts) that a log entry applies. Another value needs a new version. */
export const RECORDS_PER_ENTRY = 16_384
/** From this version on, each log entry applies only some of an import's changes (passkey-import.ts). */
export const STEPWISE_IMPORT_VERSION = 12

/** The log or a snapshot needs a cluster version that this release does not support. */
export class ClusterVersionUnsupported extends Error {
  override readonly name = 'ClusterVersionUnsupported'

  /** Throws unless this release supports `clusterVersion`. */
  static check(clusterVersion: number): void {
    if (clusterVersion > MAX_CLUSTER_VERSION)
      throw new ClusterVersionUnsupported(
        `the cluster version is ${clusterVersion}, but this release supports cluster versions up to ${MAX_CLUSTER_VERSION}: ` +
          'install a release at least as new as that of the other replicas',
      )
    if (clusterVersion < MIN_CLUSTER_VERSION)
      throw new ClusterVersionUnsupported(
        `the cluster version is ${clusterVersion}, but this release supports cluster versions from ${MIN_CLUSTER_VERSION}: ` +
          'save a backup with credentials, and restore it into a new cluster; see docs/operations/backup-restore.md',
      )
  }
}
