// Decides when the cluster version may be raised, and rejects members that do not support it. The
// state machine defines what each version means.

import type { Directory } from '../directory/directory.ts'
import { nameOf } from '../directory/directory.ts'
import type { Hello, Rejection } from '../transport/frames/frame-body.ts'

/** What the leader knows about another member's readiness for an upgrade. */
export type UpgradeReadiness = {
  readonly id: number
  /** The highest cluster version that the member supports, or 0 if it has not been heard from. */
  readonly supportedVersion: number
  /** The cluster version that the member currently agrees to upgrade to. Never above `supportedVersion`. */
  readonly agreedVersion: number
  /** Time since the last frame from the member, or null if there was none. */
  readonly msSinceContact: number | null
}

/**
 * `to` is the cluster version to upgrade to now, or 0 for none. `pendingReason` then gives the reason, or is
 * '' if there is no higher version.
 */
export type VersionUpgrade = { readonly to: number; readonly pendingReason: string }

/**
 * Decides whether to raise the cluster version. `own` describes the leader. Versions may be skipped, because
 * each only adds features.
 */
export const nextVersionUpgrade = (
  clusterVersion: number,
  own: Pick<UpgradeReadiness, 'supportedVersion' | 'agreedVersion'>,
  others: readonly UpgradeReadiness[],
  directory: Directory,
  deadAfterMs: number,
): VersionUpgrade => {
  if (clusterVersion === 0 || own.supportedVersion <= clusterVersion) return { to: 0, pendingReason: '' }
  const names = (ids: readonly UpgradeReadiness[]): string =>
    ids
      .map(({ id }) => nameOf(directory, id))
      .sort()
      .join(', ')
  const silent = others.filter((m) => m.msSinceContact === null || m.msSinceContact > deadAfterMs)
  if (silent.length > 0) return { to: 0, pendingReason: `no contact with ${names(silent)}` }
  const old = others.filter((m) => m.supportedVersion <= clusterVersion)
  if (old.length > 0)
    return { to: 0, pendingReason: `${names(old)} ${old.length === 1 ? 'runs' : 'run'} an older version` }
  const to = Math.min(own.supportedVersion, ...others.map((m) => m.supportedVersion))
  const notAgreed = others.filter((m) => m.agreedVersion < to)
  if (own.agreedVersion < to || notAgreed.length > 0)
    return {
      to: 0,
      pendingReason: `every replica must first run for the duration of --raise-cluster-version-after${notAgreed.length > 0 ? `: ${names(notAgreed)}` : ''}`,
    }
  return { to, pendingReason: '' }
}

/**
 * Records the version that a connecting member supports, and rejects the member if that is below the
 * cluster's. Run this check last, so that a rejected copy of a member does not overwrite the recorded
 * version.
 */
export const admitClusterVersion = (
  peers: { setMaxClusterVersion(id: number, clusterVersion: number): void },
  clusterVersion: number,
  hello: Pick<Hello, 'from' | 'name' | 'level'>,
): Rejection | null => {
  peers.setMaxClusterVersion(hello.from, hello.level)
  return versionRejection(clusterVersion, hello)
}

const versionRejection = (
  clusterVersion: number,
  hello: Pick<Hello, 'from' | 'name' | 'level'>,
): Rejection | null =>
  hello.level >= clusterVersion
    ? null
    : { code: 'too old', message: tooOldMessage(clusterVersion, hello.name, hello.level) }

export const tooOldMessage = (clusterVersion: number, name: string, supported: number): string =>
  `the cluster version is ${clusterVersion}, but "${name}" supports cluster versions up to ${supported}: ` +
  'install a release at least as new as that of the other replicas'
