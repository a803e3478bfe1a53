// Names from version 0.4.0 that are still understood for one release. The operator, the chart's value schema
// and its upgrade notes all use these tables.

import type { TrackerClusterSpec, TrackerClusterStatus } from './types.ts'

/** Deprecated spec fields, mapped to their replacements. */
const SPEC_ALIASES = { tickets: 'passkeys' } as const

/** Deprecated chart values, mapped to their replacements. */
export const VALUE_ALIASES: Readonly<Record<string, string>> = {
  ...Object.fromEntries(
    Object.entries(SPEC_ALIASES).map(([old, now]) => [`cluster.${old}`, `cluster.${now}`]),
  ),
  'tests.patienceSeconds': 'tests.timeoutSeconds',
}

/** Reasons that an older operator may have written to a status, mapped to their current names. */
const REASON_ALIASES: Readonly<Record<string, string>> = {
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

const deprecatedFieldsIn = (spec: TrackerClusterSpec): (keyof typeof SPEC_ALIASES)[] =>
  (Object.keys(SPEC_ALIASES) as (keyof typeof SPEC_ALIASES)[]).filter((old) => spec[old] !== undefined)

/** Returns the spec with each deprecated field copied to its replacement, unless that is also set. */
export const upgradeSpec = (spec: TrackerClusterSpec): TrackerClusterSpec => ({
  ...Object.fromEntries(deprecatedFieldsIn(spec).map((old) => [SPEC_ALIASES[old], spec[old]])),
  ...spec,
})

/** Returns one warning for each deprecated field that the spec sets. */
export const deprecationWarnings = (spec: TrackerClusterSpec): string[] =>
  deprecatedFieldsIn(spec).map((old) => {
    const now = SPEC_ALIASES[old]
    const advice = spec[now] === undefined ? `use spec.${now}` : `it is ignored because spec.${now} is set`
    return `spec.${old} is deprecated and will be removed in the next release: ${advice}`
  })

/** Translates a status that an older operator wrote to the current names. */
export const upgradeStatus = (status: TrackerClusterStatus): TrackerClusterStatus => {
  const { conditions, waiting, desiredReplicas = status.wishedReplicas } = status
  return {
    ...status,
    ...(desiredReplicas === undefined ? {} : { desiredReplicas }),
    ...(conditions === undefined ? {} : { conditions: conditions.map(withCurrentReason) }),
    ...(waiting === undefined ? {} : { waiting: withCurrentReason(waiting) }),
  }
}

const withCurrentReason = <T extends { readonly reason: string }>(item: T): T => ({
  ...item,
  reason: REASON_ALIASES[item.reason] ?? item.reason,
})
