// Checks that the network key exists, and rotates it without downtime. No replica ever uses a key that
// another does not accept: the new key is distributed everywhere before it is used, and the old key is kept
// until no replica uses it. An unreachable optional replica loads the keys when it returns. Only
// operator-generated keys are rotated. Users rotate their own Secrets in the same three phases.

import { USER_ACTION_ANNOTATIONS } from '../api/labels.ts'
import { networkKeySecretName } from '../api/names.ts'
import { isUnavailableOptionalReplica, type PlannerDecision, type PlannerView, waitDecision } from './view.ts'

export function waitIfNetworkKeyMissing(v: PlannerView): PlannerDecision | null {
  const { secretName, key } = v.spec.networkKey
  const observed = v.observed.networkKey
  if (secretName === undefined || (observed !== null && observed.keyIds.length > 0)) return null
  return waitDecision(
    'NetworkKeyMissing',
    observed === null || observed.refusal !== undefined
      ? `spec.networkKey.secretName: Secret ${secretName} ${observed ? `cannot be read (${observed.refusal})` : 'not found'}`
      : `spec.networkKey: Secret ${secretName} has no valid network key in entry ${key} (generate one with openssl rand -hex 32)`,
  )
}

export function planNextKeyRotationStep(v: PlannerView): PlannerDecision | null {
  const key = v.observed.networkKey
  if (key === null || !key.isOperatorGenerated) return null
  const requested =
    v.observed.trackerCluster.metadata.annotations?.[USER_ACTION_ANNOTATIONS.rotateNetworkKey] ?? ''
  const step = (phase: 'add' | 'swap' | 'drop', value: string, message: string): PlannerDecision => ({
    step: {
      kind: 'rotate-key',
      phase,
      secretName: networkKeySecretName(v.clusterName),
      rotationId: value,
      expectedKeyIds: key.keyIds,
    },
    reason: 'RotatingKey',
    message,
  })
  switch (key.phase) {
    case 'Done':
      if (requested === '' || requested === key.rotationId) return null
      return step(
        'add',
        requested,
        'distributing a new network key to all replicas; the old key is still active',
      )
    case 'Adding':
      if (!keysMatchOnAllReplicas(v, (known) => key.keyIds.every((n) => known.includes(n)))) return null
      return step('swap', key.rotationId, 'all replicas have the new network key: activating it')
    case 'Swapping':
      if (!keysMatchOnAllReplicas(v, (known) => known[0] === key.keyIds[0])) return null
      return step('drop', key.rotationId, 'all replicas use the new network key: removing the old key')
  }
}

/**
 * Returns what a rotation in progress is waiting for, or null if there is none. A rotation does not block
 * other steps.
 */
export function keyRotationWaitReason(v: PlannerView): string | null {
  return v.observed.networkKey === null || v.observed.networkKey.phase === 'Done'
    ? null
    : `rotating the network key (${v.observed.networkKey.phase}): waiting for every replica to load the updated Secret, which takes a minute or two`
}

function keysMatchOnAllReplicas(v: PlannerView, fits: (known: readonly string[]) => boolean): boolean {
  const n = v.observed.statefulSet?.replicas ?? 0
  if (n === 0) return false
  for (let i = 0; i < n; i++) {
    const report = v.reports.get(i)
    if (!(report ? fits(report.networkKeyIds) : isUnavailableOptionalReplica(v, i))) return false
  }
  return v.observed.sharding?.replicaKeyIds.every(fits) ?? true
}
