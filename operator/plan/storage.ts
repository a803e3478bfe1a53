// Applies a changed `spec.storage` to the volume claim template and to claims that were never bound, so that
// a mistyped StorageClass or size can be corrected. Bound claims, and claims of other origin, stay.

import { describeStorage } from '../resources/statefulset.ts'
import { replaceMemberDecision } from './membership.ts'
import { type PlannerDecision, type PlannerView, waitDecision } from './view.ts'

export function planStorageChange(v: PlannerView): PlannerDecision | null {
  const { statefulSet, volumeClaims, jobs } = v.observed
  const [storage, reason] = [describeStorage(v.spec.storage), 'ChangingStorage']
  if (statefulSet !== null && statefulSet.storage !== storage)
    return {
      step: { kind: 'orphan-pods', uid: statefulSet.uid },
      reason,
      message: `recreating the StatefulSet, so that new claims request ${storage}; its pods keep running`,
    }
  const claim = volumeClaims.find((c) => c.neverBound !== undefined && c.neverBound.storage !== storage)
  if (claim === undefined) return null
  if (claim.isTerminating)
    return v.clusterID === null ? waitDecision(reason, `waiting for ${claim.name} to be deleted`) : null
  const message = `${claim.name} requests ${claim.neverBound!.storage} and was never bound`
  // The restore Job is created together with its claim, so it must start over.
  const job = jobs.find((j) => j.ordinal === claim.ordinal)
  if (job !== undefined) return { step: { kind: 'delete-job', jobName: job.name }, reason, message }
  return replaceMemberDecision(v, claim.ordinal, reason, message)
}
