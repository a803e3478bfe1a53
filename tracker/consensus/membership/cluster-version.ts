// Decides when the cluster version may be raised, and rejects members that do not support it. The
// state machine defines what each version means.
//
// A member agrees only after it has run for a while, so that a rollback stays possible after the last restart
// of a rollout. The raise is automatic, because fixes would stay inactive if an administrator forgot it.

import type { Directory } from '../directory/directory.ts'
import { memberDisplayName } from '../directory/directory.ts'
import type { Hello, Rejection } from '../transport/frames/frame-body.ts'

/** What the leader knows about another member's readiness for an upgrade. */
export type UpgradeReadiness = {
  readonly id: number
  /** The highest cluster version that the member supports, or 0 if it has not been heard from. */
  readonly maxSupportedVersion: number
  /** The cluster version to which the member currently agrees to upgrade. Never above what it supports. */
  readonly agreedUpgradeVersion: number
  /** Time since the last frame from the member, or null if there was none. */
  readonly msSinceContact: number | null
}

/**
 * `targetVersion` is the cluster version to upgrade to now, or 0 for none. `pendingReason` says what delays
 * the upgrade, or is '' if nothing does.
 */
export type VersionUpgrade = { readonly targetVersion: number; readonly pendingReason: string }

/**
 * Decides whether to raise the cluster version. `own` describes the leader. Versions may be skipped, because
 * each only adds features.
 */
export function nextVersionUpgrade(
  clusterVersion: number,
  own: Pick<UpgradeReadiness, 'maxSupportedVersion' | 'agreedUpgradeVersion'>,
  others: readonly UpgradeReadiness[],
  directory: Directory,
  deadAfterMs: number,
): VersionUpgrade {
  if (clusterVersion === 0 || own.maxSupportedVersion <= clusterVersion)
    return { targetVersion: 0, pendingReason: '' }
  const names = (ids: readonly UpgradeReadiness[]): string =>
    ids
      .map(({ id }) => memberDisplayName(directory, id))
      .sort()
      .join(', ')
  const silent = others.filter((m) => m.msSinceContact === null || m.msSinceContact > deadAfterMs)
  if (silent.length > 0) return { targetVersion: 0, pendingReason: `no contact with ${names(silent)}` }
  const old = others.filter((m) => m.maxSupportedVersion <= clusterVersion)
  if (old.length > 0)
    return {
      targetVersion: 0,
      pendingReason: `${names(old)} ${old.length === 1 ? 'runs' : 'run'} an older version`,
    }
  const targetVersion = Math.min(own.maxSupportedVersion, ...others.map((m) => m.maxSupportedVersion))
  const notAgreed = others.filter((m) => m.agreedUpgradeVersion < targetVersion)
  if (own.agreedUpgradeVersion < targetVersion || notAgreed.length > 0)
    return {
      targetVersion: 0,
      pendingReason: `every replica must first run for the duration of --raise-cluster-version-after${notAgreed.length > 0 ? `: ${names(notAgreed)}` : ''}`,
    }
  return { targetVersion, pendingReason: '' }
}

/**
 * Records the version that a connecting member supports, and rejects the member if that is below the
 * cluster's. Run this check last, so that a rejected copy of a member does not overwrite the recorded
 * version.
 */
export function recordVersionAndRejectIfOld(
  peers: { setMaxClusterVersion(id: number, clusterVersion: number): void },
  clusterVersion: number,
  hello: Pick<Hello, 'from' | 'name' | 'maxClusterVersion'>,
): Rejection | null {
  peers.setMaxClusterVersion(hello.from, hello.maxClusterVersion)
  return hello.maxClusterVersion >= clusterVersion
    ? null
    : { code: 'too old', message: versionTooOldMessage(clusterVersion, hello.name, hello.maxClusterVersion) }
}

export function versionTooOldMessage(clusterVersion: number, name: string, supported: number): string {
  return (
    `the cluster version is ${clusterVersion}, but "${name}" supports cluster versions up to ${supported}: ` +
    'install a release at least as new as that of the other replicas'
  )
}
