// Safety invariants for the operator. Each write is checked against the simulation's ground truth at that
// moment. Faults from the last few seconds are excused, because the operator cannot have observed them yet.

import type { DeleteOptions, KubeObject, MembershipRequestOutcome } from '../api/clients.ts'
import { POD_NAME_LABEL } from '../api/labels.ts'
import { parseOrdinalSuffix } from '../api/names.ts'
import type { ReconcilePlan } from '../api/steps.ts'
import type { TrackerClusterStatus } from '../api/types.ts'
import { majorityOf } from '../api/units.ts'
import type { ApiServer } from './api-server.ts'
import type { RaftGroup } from './raft-group.ts'

/**
 * Time for the operator to learn of a fault: failure detection by the leader, a status poll, and the expiry
 * of older reports.
 */
const OPERATOR_FAULT_DETECTION_MS = 15_000
/** Maximum time that a per-replica Service may select an unready pod. It allows for failed writes. */
const MAX_SERVICE_FAILOVER_MS = 20_000
/** Planner reason codes under which the operator is not expected to fail over per-replica Services. */
const REASONS_WITHOUT_FAILOVER = ['Paused', 'InvalidSpec', 'VersionSkew', 'StaleCache', 'Deleting']

export function isPodReady(pod: KubeObject): boolean {
  return (
    (pod.status as { conditions?: { type: string; status: string }[] }).conditions?.some(
      (c) => c.type === 'Ready' && c.status === 'True',
    ) ?? false
  )
}

export class InvariantChecker {
  private readonly apiServer: ApiServer
  private readonly raftGroup: RaftGroup
  private readonly nowMs: () => number
  /** Simulated time at which the last fault was injected, in milliseconds since the epoch. */
  lastFaultAtMs = Number.NEGATIVE_INFINITY
  private lastHibernatedAtMs = Number.NEGATIVE_INFINITY
  /** Time since which no majority of voters has been alive, or null if there is a quorum. */
  private quorumLostSinceMs: number | null = null
  /**
   * True once the simulation has deleted the TrackerCluster. This disables the network key and TLS checks,
   * because terminating pods may read the Secret of a recreated cluster.
   */
  wasClusterDeleted = false
  /** By per-replica Service, the time since which its target has been unready. */
  private readonly unreadySinceMsByServiceUid = new Map<string, number>()
  operatorWriteCount = 0
  readonly operatorActionCountsByKind = new Map<string, number>()
  firstViolation: string | null = null

  constructor(server: ApiServer, group: RaftGroup, now: () => number) {
    this.apiServer = server
    this.raftGroup = group
    this.nowMs = now
  }

  reportViolation(message: string): void {
    this.firstViolation ??= message
  }

  checkTickInvariants(): void {
    const { raftGroup } = this
    if (this.isHibernated) this.lastHibernatedAtMs = this.nowMs()
    const alive = raftGroup.aliveVoters(this.nowMs()).length
    const enough = alive >= majorityOf(raftGroup.voters().length)
    if (enough) this.quorumLostSinceMs = null
    else this.quorumLostSinceMs ??= this.nowMs()
    if (raftGroup.invariantViolation !== null) this.reportViolation(raftGroup.invariantViolation)
    if (this.wasClusterDeleted) return
    // Removed, draining and unreachable replicas are exempt from the network key check below. So is a
    // learner whose node has just returned, because a rotation does not wait for it.
    const communicating = [...raftGroup.processesByPodUid.values()].filter(
      (p) =>
        p.isReachable &&
        !p.isDraining &&
        !(p.hasMissedSecretReload && !raftGroup.voters().some((m) => m.name === p.podName)) &&
        !raftGroup.removedMemberIds.has(raftGroup.diskOf(p)?.memberID ?? ''),
    )
    for (const { podName, networkKeys } of communicating)
      for (const other of communicating)
        if (networkKeys.keyIds[0] !== undefined && !other.networkKeys.keyIds.includes(networkKeys.keyIds[0]))
          this.reportViolation(`${other.podName} does not know the network key that ${podName} uses`)
  }

  private get clusterStatus(): TrackerClusterStatus {
    return (this.apiServer.get('TrackerCluster', 'n', 't')?.status ?? {}) as TrackerClusterStatus
  }

  /** True if the user requested deletion or recovery, which permits destructive steps. */
  private get isDeletingOrRecovering(): boolean {
    const resource = this.apiServer.get('TrackerCluster', 'n', 't')
    const phase = this.clusterStatus.recovery?.phase
    return (
      resource?.metadata.deletionTimestamp !== undefined ||
      (phase !== undefined && phase !== 'Done' && phase !== 'Refused')
    )
  }

  private get isHibernated(): boolean {
    return (
      (this.apiServer.get('TrackerCluster', 'n', 't')?.spec as { hibernated?: boolean } | undefined)
        ?.hibernated === true
    )
  }

  private countOperatorAction(what: string): void {
    this.operatorActionCountsByKind.set(what, (this.operatorActionCountsByKind.get(what) ?? 0) + 1)
  }

  /** Reports a violation if the operator takes the disruptive action `what` long after quorum was lost. */
  private checkActionHasQuorum(what: string): void {
    if (
      this.quorumLostSinceMs !== null &&
      this.nowMs() - this.quorumLostSinceMs > OPERATOR_FAULT_DETECTION_MS &&
      !this.isDeletingOrRecovering &&
      !this.isHibernated
    )
      this.reportViolation(`${what} although the cluster has had no quorum since ${this.quorumLostSinceMs}`)
  }

  /**
   * Checks that the Services of an unready replica fail over. Skipped if the operator is down (`plan` is
   * null), may not change anything, or has no ready pod to choose.
   */
  checkServicesFailOver(pods: readonly KubeObject[], plan: ReconcilePlan | null): void {
    const ready = pods.filter((p) => isPodReady(p) && p.metadata.deletionTimestamp === undefined)
    const exempt = plan === null || ready.length === 0 || REASONS_WITHOUT_FAILOVER.includes(plan.reason)
    for (const service of this.apiServer.list('Service')) {
      const { [POD_NAME_LABEL]: target } = (service.spec as { selector: Record<string, string> }).selector
      const { name, uid } = service.metadata
      if (exempt || target === undefined || ready.some((p) => p.metadata.name === target))
        this.unreadySinceMsByServiceUid.delete(uid!)
      else if (
        this.nowMs() - (this.unreadySinceMsByServiceUid.get(uid!) ?? this.nowMs()) >
        MAX_SERVICE_FAILOVER_MS
      )
        this.reportViolation(
          `${name} selected the unready pod ${target} for ${MAX_SERVICE_FAILOVER_MS / 1000} seconds`,
        )
      else if (!this.unreadySinceMsByServiceUid.has(uid!))
        this.unreadySinceMsByServiceUid.set(uid!, this.nowMs())
    }
  }

  /** Checks that a converged cluster is FaultTolerant exactly if it survives the loss of any node. */
  checkReportedFaultTolerance(): void {
    const nodes = this.raftGroup.voters().map((m) => this.apiServer.get('Pod', 'n', m.name)?.spec?.nodeName)
    const isTolerant = nodes.every(
      (lost) => nodes.filter((n) => n !== lost).length >= majorityOf(nodes.length),
    )
    const reason = this.clusterStatus.conditions?.find((c) => c.type === 'QuorumAtRisk')?.reason
    if (!this.isHibernated && isTolerant !== (reason === 'FaultTolerant'))
      this.reportViolation(`the status says ${reason} with voters on ${nodes.join(', ')}`)
  }

  checkBeforeApply(object: KubeObject): void {
    this.countOperatorAction(`apply ${object.kind}`)
    if (object.kind !== 'StatefulSet') return
    const before = this.apiServer.get('StatefulSet', 'n', object.metadata.name)?.spec as
      | { replicas: number }
      | undefined
    const after = (object.spec as { replicas: number }).replicas
    if (before === undefined || after === before.replicas) return
    this.countOperatorAction('set size')
    if (after > before.replicas || this.isDeletingOrRecovering || this.isHibernated) return
    // The operator's cache may not show yet that a hibernation has ended.
    if (after === 0 && this.nowMs() - this.lastHibernatedAtMs < OPERATOR_FAULT_DETECTION_MS) return
    this.checkActionHasQuorum('the StatefulSet shrinks')
    if (after < before.replicas - 1)
      this.reportViolation(`the StatefulSet shrinks from ${before.replicas} to ${after} in one step`)
    const gone = this.raftGroup
      .voters()
      .find(
        (m) =>
          (parseOrdinalSuffix('t', m.name) ?? 0) >= after &&
          parseOrdinalSuffix('t', m.name)! < before.replicas,
      )
    if (gone !== undefined)
      this.reportViolation(`the StatefulSet shrinks to ${after} while ${gone.name} (${gone.id}) is a voter`)
  }

  /** Checks that no running voter is removed. Load balancers would go on sending it clients. */
  checkBeforeMemberRemoval(id: string): void {
    const voter = this.raftGroup.aliveVoters(this.nowMs()).find((m) => m.id === id)
    if (voter !== undefined && this.nowMs() - this.lastFaultAtMs > OPERATOR_FAULT_DETECTION_MS)
      this.reportViolation(`the voter ${voter.name} is removed while it serves clients`)
  }

  checkBeforeDelete(kind: string, name: string, options: DeleteOptions): void {
    this.countOperatorAction(`delete ${kind}`)
    if (kind === 'StatefulSet' && options.orphan !== true)
      this.reportViolation('the StatefulSet is deleted with its pods')
    if (kind === 'PersistentVolumeClaim') this.checkOnlyVoterKeepsVolume(name, options.uid)
    if (this.isDeletingOrRecovering) return
    if (kind === 'Pod') this.checkPodDeletion(name, options.uid)
    if (kind === 'PersistentVolumeClaim') this.checkClaimDeletion(name, options.uid)
  }

  /**
   * Checks that the only voter's volume is not deleted, even during a recovery, unless the cluster itself is
   * being deleted.
   */
  private checkOnlyVoterKeepsVolume(name: string, uid: string | undefined): void {
    if (this.apiServer.get('TrackerCluster', 'n', 't')?.metadata.deletionTimestamp !== undefined) return
    const disk = uid === undefined ? null : (this.raftGroup.disksByClaimUid.get(uid) ?? null)
    const voters = this.raftGroup.voters()
    if (
      voters.length === 1 &&
      disk?.memberID === voters[0]!.id &&
      this.nowMs() - this.lastFaultAtMs > OPERATOR_FAULT_DETECTION_MS
    )
      this.reportViolation(`claim ${name} of the only voter is deleted`)
  }

  private checkPodDeletion(name: string, uid: string | undefined): void {
    const { raftGroup } = this
    const process = uid === undefined ? undefined : raftGroup.processesByPodUid.get(uid)
    const id = process === undefined ? undefined : raftGroup.diskOf(process)?.memberID
    const voters = raftGroup.voters()
    const alive = raftGroup.aliveVoters(this.nowMs())
    if (!alive.some((m) => m.id === id)) return
    this.checkActionHasQuorum(`pod ${name} is deleted`)
    if (voters.length === 1 || this.nowMs() - this.lastFaultAtMs < OPERATOR_FAULT_DETECTION_MS) return
    if (alive.length - 1 < majorityOf(voters.length))
      this.reportViolation(`pod ${name} is deleted: ${alive.length - 1} of ${voters.length} voters are left`)
    const lagging = alive.find(
      (m) => m.id !== id && raftGroup.lastLogIndex - raftGroup.matchIndexOf(m.id, this.nowMs()) > 2000,
    )
    if (lagging !== undefined)
      this.reportViolation(
        `pod ${name} is deleted while voter ${lagging.name} is over 2000 log entries behind`,
      )
  }

  /**
   * Checks that a member's volume is deleted only if the member is dead and a majority of voters keep their
   * volumes.
   */
  private checkClaimDeletion(name: string, uid: string | undefined): void {
    const { raftGroup } = this
    const disk = uid === undefined ? null : (raftGroup.disksByClaimUid.get(uid) ?? null)
    if (disk === null || !raftGroup.members.some((m) => m.id === disk.memberID)) return
    this.checkActionHasQuorum(`claim ${name} is deleted`)
    if (this.nowMs() - this.lastFaultAtMs < OPERATOR_FAULT_DETECTION_MS) return
    const member = raftGroup.members.find((m) => m.id === disk.memberID)!
    if (raftGroup.liveProcessOfMember(member.id, this.nowMs()) !== null)
      this.reportViolation(`claim ${name} of the live member ${member.id} is deleted`)
    if (!member.isVoter) return
    const kept = raftGroup
      .voters()
      .filter((m) => m.id !== member.id && this.anyVolumeHoldsMember(m.id)).length
    if (kept < majorityOf(raftGroup.voters().length))
      this.reportViolation(
        `claim ${name} is deleted: ${kept} of ${raftGroup.voters().length} voters still have a volume`,
      )
  }

  private anyVolumeHoldsMember(id: string): boolean {
    return this.apiServer
      .list('PersistentVolumeClaim')
      .some(
        (c) =>
          c.metadata.deletionTimestamp === undefined &&
          this.raftGroup.disksByClaimUid.get(c.metadata.uid!)?.memberID === id,
      )
  }

  countMembershipRequest(kind: string, response: MembershipRequestOutcome): void {
    this.countOperatorAction(`${kind} ${response.kind}`)
  }
}
