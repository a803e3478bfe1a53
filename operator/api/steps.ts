// The steps that the operator can take on a cluster, and the plan that a reconcile produces: one step plus
// status and events. Every step is safe to repeat. It carries its preconditions (UID, member ID, previous
// size), and controller/act.ts does not execute it if they no longer hold.

import type { BootstrapMode, JobPurpose, ObjectKind } from './observed.ts'
import type { Condition, TlsMode, TrackerClusterStatus } from './types.ts'

/** The planner's decisions about owned objects. resources/ builds the objects from these and the resource. */
export type OwnedObjectDecisions = {
  readonly bootstrap: BootstrapMode
  readonly clusterID: string | null
  /** The StatefulSet's current replica count. An `apply` step never resizes. */
  readonly replicas: number
  /**
   * The replica count when the cluster is not hibernated, stored in the skep.dev/size annotation. The
   * ConfigMap lists the addresses of this many replicas for new pods to join.
   */
  readonly size: number
  /**
   * For each replica, the ordinal of the pod that its per-replica Services route to: its own pod, or another
   * during a failover. Empty if per-replica Services are disabled.
   */
  readonly targets: readonly number[]
  /** True if pods get the multicast sidecar, because it is requested and can work. */
  readonly multicast: boolean
  /** True if replicas use AF_XDP, because it is requested and the image supports it. */
  readonly xdp: boolean
  /** TLS mode for client connections: the one in the spec, or `off` until a certificate exists. */
  readonly tls: TlsMode
  /** TLS mode between replicas. A change between `off` and `required` first passes through `optional`. */
  readonly replicaTls: TlsMode
  /** Name of the replica TLS Secret, or '' if there is none. */
  readonly replicaSecret: string
  /** False until the certificates exist and any restore of pod 0's volume has finished. */
  readonly startPods: boolean
}

export type Step =
  | { readonly kind: 'none' }
  | { readonly kind: 'add-finalizer' }
  | { readonly kind: 'remove-finalizer' }
  /** Applies these owned objects with server-side apply, ConfigMap first and StatefulSet last. */
  | {
      readonly kind: 'apply'
      readonly objects: readonly { readonly kind: ObjectKind; readonly name: string }[]
      readonly decisions: OwnedObjectDecisions
    }
  /** This step changes no owned object. It records the ID of the newly bootstrapped cluster in the status. */
  | { readonly kind: 'record-bootstrap'; readonly clusterID: string }
  /** This step changes no owned object. It records the phase of a quorum loss recovery in the status. */
  | { readonly kind: 'record-recovery'; readonly phase: string }
  /**
   * Resizes the StatefulSet. When growing, the ConfigMap is written first so that new pods find their join
   * addresses.
   */
  | {
      readonly kind: 'set-size'
      /** The StatefulSet's current replica count, which is a precondition. */
      readonly from: number
      /** The StatefulSet's new replica count. */
      readonly to: number
      readonly decisions: OwnedObjectDecisions
      /**
       * The reason for the resize. `wake` ends hibernation, and `surge` adds the extra pod of a rolling
       * update.
       */
      readonly why: 'grow' | 'shrink' | 'hibernate' | 'wake' | 'delete' | 'recover' | 'surge'
    }
  | {
      readonly kind: 'delete-pod'
      readonly pod: string
      readonly uid: string
      /** Delete without a grace period, because the pod's node is gone. */
      readonly force: boolean
      /** The reason for deleting the pod. */
      readonly why: 'rollout' | 'cannot start' | 'recover'
    }
  /** Deletes a PersistentVolumeClaim whose Raft member was removed or whose cluster is being deleted. */
  | { readonly kind: 'delete-claim'; readonly claim: string; readonly uid: string }
  /**
   * Raises a claim's requested size to the quantity `size`. The storage class must allow volume expansion.
   */
  | { readonly kind: 'grow-claim'; readonly claim: string; readonly uid: string; readonly size: string }
  /**
   * Gives a lost replica an empty volume. Deletes the claim first (its finalizer waits for the pod), then
   * force-deletes the pod. The new pod joins as a new member, which the leader swaps for the lost one.
   */
  | {
      readonly kind: 'replace-member'
      readonly ordinal: number
      readonly pod: string
      readonly podUid: string | null
      readonly claim: string
      readonly claimUid: string | null
      /** Raft ID of the lost replica, or null if it is not a member. */
      readonly memberID: string | null
    }
  /** Promotes learners to voters. `at` names the leader's pod, and `members` holds Raft member IDs. */
  | { readonly kind: 'promote'; readonly at: string; readonly members: readonly string[] }
  | { readonly kind: 'demote'; readonly at: string; readonly members: readonly string[] }
  | {
      readonly kind: 'remove-member'
      readonly at: string
      readonly member: string
      readonly name: string
    }
  | { readonly kind: 'transfer'; readonly at: string; readonly to: string; readonly name: string }
  /**
   * Drains the replica in pod `at`. The replica then fails its readiness probe, which removes it from the
   * Services, but keeps serving. `undo` reverses this.
   */
  | { readonly kind: 'drain'; readonly at: string; readonly undo: boolean }
  /**
   * One phase of key rotation: `add` appends a new key, `swap` makes it the active key, and `drop` removes
   * the old key.
   */
  | {
      readonly kind: 'rotate-key'
      readonly phase: 'add' | 'swap' | 'drop'
      readonly secretName: string
      /** Value of the skep.dev/rotate-key annotation that requested this rotation. */
      readonly rotation: string
      /** IDs (hashes) of the network keys that the Secret must currently hold. */
      readonly from: readonly string[]
    }
  /**
   * Runs a Job on an ordinal's volume while the pods are stopped. A failed Job with the same purpose must be
   * deleted first.
   */
  | { readonly kind: 'run-job'; readonly purpose: JobPurpose; readonly ordinal: number }
  | { readonly kind: 'delete-job'; readonly job: string }
  /** Deletes a per-replica Service that is no longer desired. */
  | { readonly kind: 'delete-service'; readonly service: string; readonly uid: string }
  /** Removes the skep.dev/recover annotation after a recovery, so that it cannot trigger another. */
  | { readonly kind: 'clear-recover'; readonly value: string }

export type PlanEvent = {
  readonly type: 'Normal' | 'Warning'
  readonly reason: string
  readonly message: string
}

export type Plan = {
  readonly step: Step
  /** Why the planner chose the step or is waiting, as a CamelCase code. `message` explains it to users. */
  readonly reason: string
  readonly message: string
  readonly conditions: readonly Condition[]
  readonly events: readonly PlanEvent[]
  /** Delay until the next reconcile if no event triggers one earlier. */
  readonly requeueAfterMs: number
  /** The complete new status, including conditions. It is written only if it changed. */
  readonly status: TrackerClusterStatus
}
