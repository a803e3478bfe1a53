// Checks that the network key exists, and rotates it without downtime. No replica ever uses a key that
// another does not accept: the new key is distributed everywhere before it is used, and the old key is kept
// until no replica uses it. Only operator-generated keys are rotated. Users rotate their own Secrets in the
// same three phases.

import { ANNOTATIONS } from '../api/labels.ts'
import { keySecretName } from '../api/names.ts'
import { type Decision, type PlannerView, waitDecision } from './view.ts'

export const waitForMissingKey = (v: PlannerView): Decision | null => {
  const { secretName, key } = v.spec.networkKey
  const observed = v.observed.key
  if (secretName === undefined || (observed !== null && observed.names.length > 0)) return null
  return waitDecision(
    'NetworkKeyMissing',
    observed === null
      ? `spec.networkKey.secretName: Secret ${secretName} not found`
      : `spec.networkKey: Secret ${secretName} has no valid network key in entry ${key} (generate one with openssl rand -hex 32)`,
  )
}

export const advanceKeyRotation = (v: PlannerView): Decision | null => {
  const key = v.observed.key
  if (key === null || !key.generated) return null
  const requested = v.observed.resource.metadata.annotations?.[ANNOTATIONS.rotateKey] ?? ''
  const step = (phase: 'add' | 'swap' | 'drop', value: string, message: string): Decision => ({
    step: { kind: 'rotate-key', phase, secretName: keySecretName(v.name), rotation: value, from: key.names },
    reason: 'RotatingKey',
    message,
  })
  switch (key.phase) {
    case 'Done':
      if (requested === '' || requested === key.rotation) return null
      return step(
        'add',
        requested,
        'distributing a new network key to all replicas; the old key is still active',
      )
    case 'Adding':
      if (!keysMatchOnAllReplicas(v, (known) => key.names.every((n) => known.includes(n)))) return null
      return step('swap', key.rotation, 'all replicas have the new network key: activating it')
    case 'Swapping':
      if (!keysMatchOnAllReplicas(v, (known) => known[0] === key.names[0])) return null
      return step('drop', key.rotation, 'all replicas use the new network key: removing the old key')
  }
}

/**
 * Returns what a rotation in progress is waiting for, or null if there is none. A rotation does not block
 * other steps.
 */
export const keyRotationWaitReason = (v: PlannerView): string | null =>
  v.observed.key === null || v.observed.key.phase === 'Done'
    ? null
    : `rotating the network key (${v.observed.key.phase}): waiting for every replica to load the updated Secret, which takes a minute or two`

const keysMatchOnAllReplicas = (v: PlannerView, fits: (known: readonly string[]) => boolean): boolean => {
  const n = v.observed.statefulSet?.replicas ?? 0
  if (n === 0) return false
  for (let i = 0; i < n; i++) {
    const report = v.reportsByOrdinal.get(i)
    if (report === undefined || !fits(report.networkKeyIds)) return false
  }
  return true
}
