// Names from version 0.4.0 that are still understood for one release. The operator, the chart's value schema
// and its upgrade notes all use these tables.

import type { TrackerClusterSpec, TrackerClusterStatus } from './types.ts'

/** Deprecated spec fields, mapped to their replacements. */
const DEPRECATED_SPEC_FIELD_NAMES = { tickets: 'passkeys' } as const

/** Deprecated chart values, mapped to their replacements. */
export const DEPRECATED_CHART_VALUE_NAMES: Readonly<Record<string, string>> = {
  ...Object.fromEntries(
    Object.entries(DEPRECATED_SPEC_FIELD_NAMES).map(([old, now]) => [`cluster.${old}`, `cluster.${now}`]),
  ),
  'tests.patienceSeconds': 'tests.timeoutSeconds',
}

/** Reasons that an older operator may have written to a status, mapped to their current names. */
const CURRENT_REASON_BY_OLD_REASON: Readonly<Record<string, string>> = {
  AsWished: 'AsExpected',
  BackHome: 'ServiceFailback',
  Birth: 'Bootstrapping',
  BirthAwaited: 'WaitingForExistingCluster',
  Born: 'Bootstrapped',
  CacheBehind: 'StaleCache',
  CannotAsk: 'ControlAPIUnreachable',
  CareForVolumes: 'AddingFinalizer',
  CertificateAwaited: 'WaitingForCertificate',
  ClientsHidden: 'ClientIPsMasked',
  DiskFails: 'DiskWriteFailed',
  GhostMember: 'OrphanedMember',
  GroupTaken: 'MulticastGroupInUse',
  Growing: 'ScalingUp',
  GrowingVolumes: 'ExpandingVolumes',
  InForce: 'Applied',
  KeepVolumes: 'RemovingFinalizer',
  LettingLearn: 'Demoting',
  LettingVote: 'Promoting',
  MemberCutOff: 'MemberPartitioned',
  MemberSilent: 'MemberUnreachable',
  MembersChanging: 'MembershipChanging',
  Moving: 'NotStalled',
  NoSpareVoter: 'NoFaultTolerance',
  NothingHappens: 'ProgressDeadlineExceeded',
  OrdinarySockets: 'SocketFallback',
  RemovedMemberCameBack: 'RemovedMemberRunning',
  ReplicasAwaited: 'WaitingForReplicas',
  SameStepAgain: 'NoProgress',
  Settled: 'Reconciled',
  Shrinking: 'ScalingDown',
  SidecarFails: 'SidecarFailed',
  Spare: 'FaultTolerant',
  Spreading: 'Propagating',
  StandingIn: 'ServiceFailover',
  StepFails: 'RepeatedStepFailure',
  VersionLacksIt: 'UnsupportedVersion',
  Waking: 'Resuming',
}

const deprecatedFieldsIn = (spec: TrackerClusterSpec): (keyof typeof DEPRECATED_SPEC_FIELD_NAMES)[] =>
  (Object.keys(DEPRECATED_SPEC_FIELD_NAMES) as (keyof typeof DEPRECATED_SPEC_FIELD_NAMES)[]).filter(
    (old) => spec[old] !== undefined,
  )

/** Returns the spec with each deprecated field copied to its replacement, unless the replacement is set. */
export const migrateDeprecatedSpecFields = (spec: TrackerClusterSpec): TrackerClusterSpec => ({
  ...Object.fromEntries(deprecatedFieldsIn(spec).map((old) => [DEPRECATED_SPEC_FIELD_NAMES[old], spec[old]])),
  ...spec,
})

/** Returns one warning for each deprecated field that the spec sets. */
export const deprecationWarnings = (spec: TrackerClusterSpec): string[] =>
  deprecatedFieldsIn(spec).map((old) => {
    const now = DEPRECATED_SPEC_FIELD_NAMES[old]
    const advice = spec[now] === undefined ? `use spec.${now}` : `it is ignored because spec.${now} is set`
    return `spec.${old} is deprecated and will be removed in the next release: ${advice}`
  })

/** Returns the status with the field names and reason codes of an older operator updated to current ones. */
export const migrateOldStatusNames = (status: TrackerClusterStatus): TrackerClusterStatus => {
  const { conditions, waiting, desiredReplicas = status.wishedReplicas } = status
  return {
    ...status,
    ...(desiredReplicas === undefined ? {} : { desiredReplicas }),
    ...(conditions === undefined ? {} : { conditions: conditions.map(withCurrentReasonName) }),
    ...(waiting === undefined ? {} : { waiting: withCurrentReasonName(waiting) }),
  }
}

const withCurrentReasonName = <T extends { readonly reason: string }>(item: T): T => ({
  ...item,
  reason: CURRENT_REASON_BY_OLD_REASON[item.reason] ?? item.reason,
})
