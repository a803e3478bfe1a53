// Schema of the TrackerCluster status, and the status fields that all resources share.

import * as v from 'valibot'
import { BOOLEAN, INT64, keyedList, optional, required, STRING } from './schema.ts'

const GENERATION_DESCRIPTION = 'The metadata.generation that this status is based on.'
const REASON_FIELD = required(STRING, 'Machine-readable reason in CamelCase.')
const MESSAGE_FIELD = required(STRING, 'Human-readable details.')
const PHASE_DESCRIPTION = 'Current phase.'

export const CONDITION = v.object({
  type: required(STRING, 'Type of the condition.'),
  status: required(v.picklist(['True', 'False', 'Unknown']), 'True, False or Unknown.'),
  reason: required(STRING, 'Machine-readable reason for the condition, in CamelCase.'),
  message: required(STRING, 'Human-readable details about the condition.'),
  lastTransitionTime: required(
    STRING,
    "Time at which the condition's status last changed, in RFC 3339 format.",
  ),
  observedGeneration: required(INT64, GENERATION_DESCRIPTION),
})

export const OBSERVED_GENERATION = optional(INT64, GENERATION_DESCRIPTION)
export const CONDITIONS = optional(keyedList(CONDITION, 'type'), 'Current conditions of the resource.')

const MEMBER_STATUS = v.object({
  name: required(STRING, 'Name of the member, which is also the name of its pod.'),
  id: optional(
    STRING,
    'Raft member ID. It is a decimal string because it may exceed the precision of a JSON number.',
  ),
  role: required(
    v.picklist(['Leader', 'Voter', 'Learner', 'Joining', 'Removed', 'Unreachable', 'Silent', 'Stopped']),
    'Role of the replica in the Raft group. Silent is the deprecated name of Unreachable.',
  ),
  ready: required(BOOLEAN, 'True if the replica is ready to serve clients.'),
  lag: optional(INT64, 'Number of log entries that the member is behind the leader. Absent if unknown.'),
  version: optional(STRING, 'Skep version that the replica runs.'),
  node: optional(STRING, 'Node of the pod.'),
  silentSince: optional(
    STRING,
    'Time since which neither the operator nor the leader has heard from the member, in RFC 3339 format.',
  ),
  detail: optional(STRING, 'Explanation of why the member is not healthy.'),
})

const LAST_STEP = v.object({
  kind: required(STRING, 'Kind of the step.'),
  reason: REASON_FIELD,
  message: MESSAGE_FIELD,
  fingerprint: required(STRING, 'Hash of the step and of the observed state in which it was chosen.'),
  count: required(
    INT64,
    'Number of consecutive times that the step was chosen without any observable change.',
  ),
  at: required(STRING, 'Time of the step, in RFC 3339 format.'),
})

const AUTOSCALING_STATUS = v.object({
  highSince: optional(
    STRING,
    'Time since which the load has been above the scale-up threshold, in RFC 3339 format. Absent if ' +
      'it is not.',
  ),
  lowSince: optional(
    STRING,
    'Time since which the load has been below the scale-down threshold (RFC 3339). Absent if it is not.',
  ),
  lastChange: optional(STRING, 'Time at which the autoscaler last changed the replica count (RFC 3339).'),
})

const KEY_ROTATION = v.object({
  rotation: optional(STRING, 'Value of the skep.dev/rotate-key annotation for the current or last rotation.'),
  phase: optional(v.picklist(['Adding', 'Swapping', 'Dropping', 'Done']), PHASE_DESCRIPTION),
})

const RECOVERY_STATUS = v.object({
  phase: required(
    v.picklist(['Stopping', 'Rewriting', 'Wiping', 'Starting', 'Done', 'Refused']),
    PHASE_DESCRIPTION,
  ),
  accepted: required(STRING, 'Value of the skep.dev/recover annotation that requested the recovery.'),
  survivor: optional(
    INT64,
    'Ordinal of the replica that the cluster is recovered from. Absent if no replica has data, in ' +
      'which case an empty cluster is bootstrapped.',
  ),
  size: required(INT64, 'Number of pods before the recovery.'),
  message: MESSAGE_FIELD,
})

export const CLUSTER_STATUS = v.object({
  observedGeneration: OBSERVED_GENERATION,
  conditions: CONDITIONS,
  clusterID: optional(
    STRING,
    'Cluster ID of 32 hexadecimal digits, assigned at bootstrap. While it is set, no pod can ' +
      'bootstrap a new cluster.',
  ),
  leader: optional(STRING, 'Name of the pod that is the Raft leader. Absent if no leader is known.'),
  term: optional(INT64, 'Current Raft term.'),
  replicas: optional(INT64, 'Current number of pods. Used by the scale subresource.'),
  readyReplicas: optional(INT64, 'Number of pods that are ready to serve clients.'),
  voters: optional(INT64, 'Number of Raft voters. A majority of them forms a quorum.'),
  desiredReplicas: optional(INT64, 'Desired number of replicas. With autoscaling, the operator chooses it.'),
  wishedReplicas: optional(INT64, 'Deprecated: use desiredReplicas, which has the same value.'),
  selector: optional(STRING, 'Label selector for the pods. Used by the scale subresource.'),
  announcesPerSecond: optional(v.number(), 'Recent announces per second, summed over all replicas.'),
  torrents: optional(INT64, 'Number of torrents in the swarm table.'),
  peers: optional(INT64, 'Number of peers in the swarm table.'),
  version: optional(STRING, 'Oldest version among the running replicas.'),
  members: optional(keyedList(MEMBER_STATUS, 'name'), 'State of each replica and its Raft membership.'),
  lastStep: optional(LAST_STEP, "The operator's most recent step and its reason."),
  autoscaling: optional(AUTOSCALING_STATUS, 'State of the autoscaler.'),
  networkKey: optional(KEY_ROTATION, 'Progress of the network key rotation.'),
  recovery: optional(RECOVERY_STATUS, 'Progress of the recovery from quorum loss.'),
  surge: optional(BOOLEAN, 'True while an extra replica is running for a rolling update.'),
  waiting: optional(
    v.object({ reason: REASON_FIELD, since: required(STRING, 'Start time (RFC 3339).') }),
    'What the operator is waiting for, and since when. Waiting too long for the same reason sets the ' +
      'Stalled condition.',
  ),
})
