// Decides when the cluster version (`level`) may be raised, and rejects members that do not support it. The
// state machine defines what each version means.

import type { Hello, Rejection } from '../transport/frames/frame-body.ts'
import type { Directory } from '../directory/directory.ts'
import { nameOf } from '../directory/directory.ts'

/** What the leader knows about another member's readiness for an upgrade. */
export type Readiness = {
  readonly id: number
  /** The highest version that the member supports, or 0 if it has not been heard from. */
  readonly supports: number
  /** The version that the member currently agrees to upgrade to. Never above `supports`. */
  readonly agrees: number
  /** Time since its last frame, or null if there was none. */
  readonly heardMsAgo: number | null
}

/**
 * `to` is the version to upgrade to now, or 0 for none. `waits` then gives the reason, or is '' if there is
 * no higher version.
 */
export type VersionUpgrade = { readonly to: number; readonly waits: string }

/**
 * Decides whether to raise the cluster version. `own` describes the leader. Versions may be skipped, because
 * each only adds features.
 */
export const nextVersionUpgrade = (
  level: number,
  own: Pick<Readiness, 'supports' | 'agrees'>,
  others: readonly Readiness[],
  directory: Directory,
  deadAfterMs: number,
): VersionUpgrade => {
  if (level === 0 || own.supports <= level) return { to: 0, waits: '' }
  const names = (ids: readonly Readiness[]): string =>
    ids
      .map(({ id }) => nameOf(directory, id))
      .sort()
      .join(', ')
  const silent = others.filter((m) => m.heardMsAgo === null || m.heardMsAgo > deadAfterMs)
  if (silent.length > 0) return { to: 0, waits: `no contact with ${names(silent)}` }
  const old = others.filter((m) => m.supports <= level)
  if (old.length > 0)
    return { to: 0, waits: `${names(old)} ${old.length === 1 ? 'runs' : 'run'} an older version` }
  const to = Math.min(own.supports, ...others.map((m) => m.supports))
  const notAgreed = others.filter((m) => m.agrees < to)
  if (own.agrees < to || notAgreed.length > 0)
    return {
      to: 0,
      waits: `every replica must first run for the duration of --raise-cluster-version-after${notAgreed.length > 0 ? `: ${names(notAgreed)}` : ''}`,
    }
  return { to, waits: '' }
}

/**
 * Records the version that a connecting member supports, and rejects the member if that is below the
 * cluster's. Run this check last, so that a rejected copy of a member does not overwrite the recorded
 * version.
 */
export const admitClusterVersion = (
  peers: { speaks(id: number, level: number): void },
  level: number,
  hello: Pick<Hello, 'from' | 'name' | 'level'>,
): Rejection | null => {
  peers.speaks(hello.from, hello.level)
  return versionRejection(level, hello)
}

const versionRejection = (level: number, hello: Pick<Hello, 'from' | 'name' | 'level'>): Rejection | null =>
  hello.level >= level ? null : { code: 'too old', sentence: tooOldMessage(level, hello.name, hello.level) }

export const tooOldMessage = (level: number, name: string, supported: number): string =>
  `the cluster version is ${level}, but "${name}" supports cluster versions up to ${supported}: ` +
  'install a release at least as new as that of the other replicas'
