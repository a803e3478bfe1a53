// Safety invariants for the operator. Each write is checked against the simulation's ground truth at that
// moment. Faults from the last few seconds are excused, because the operator cannot have observed them yet.

import type { KubeObject, MemberResponse } from '../api/clients.ts'
import { POD_LABEL } from '../api/labels.ts'
import { ordinalOf } from '../api/names.ts'
import type { Plan } from '../api/steps.ts'
import type { TlsMode, TrackerClusterStatus } from '../api/types.ts'
import { majority } from '../api/units.ts'
import { tlsModesOf } from '../resources/certificates.ts'
import type { ApiServer } from './api-server.ts'
import type { RaftGroup } from './raft-group.ts'

/**
 * Time for the operator to learn of a fault: failure detection by the leader, a status poll, and the expiry
 * of older reports.
 */
const DETECTION_MS = 15_000
/** Maximum time that a per-replica Service may select an unready pod. It allows for failed writes. */
const MAX_FAILOVER_MS = 20_000
/** Planner reason codes under which the operator is not expected to fail over per-replica Services. */
const INACTIVE_REASONS = ['Paused', 'InvalidSpec', 'VersionSkew', 'StaleCache', 'Deleting']

export const isReady = (pod: KubeObject): boolean =>
  (pod.status as { conditions?: { type: string; status: string }[] }).conditions?.some(
    (c) => c.type === 'Ready' && c.status === 'True',
  ) ?? false

export class Invariants {
  private readonly server: ApiServer
  private readonly raftGroup: RaftGroup
  private readonly nowMs: () => number
  /** Simulated time at which the last fault was injected, in milliseconds since the epoch. */
  lastFaultAtMs = Number.NEGATIVE_INFINITY
  /** Time since which no majority of voters has been alive, or null if there is a quorum. */
  private quorumLostSinceMs: number | null = null
  /**
   * True once the simulation has deleted the TrackerCluster. This disables the network key and TLS checks,
   * because terminating pods may read the Secret of a recreated cluster.
   */
  wasClusterDeleted = false
  /** By per-replica Service, the time since which its target has been unready. */
  private readonly targetUnreadySinceMs = new Map<string, number>()
  operatorWriteCount = 0
  readonly actionCounts = new Map<string, number>()
  firstViolation: string | null = null

  constructor(server: ApiServer, group: RaftGroup, now: () => number) {
    this.server = server
    this.raftGroup = group
    this.nowMs = now
  }

  reportViolation(message: string): void {
    this.firstViolation ??= message
  }

  tick(): void {
    const { raftGroup } = this
    const alive = raftGroup.aliveVoters(this.nowMs()).length
    const enough = alive >= majority(raftGroup.voters().length)
    if (enough) this.quorumLostSinceMs = null
    else this.quorumLostSinceMs ??= this.nowMs()
    if (raftGroup.invariantViolation !== null) this.reportViolation(raftGroup.invariantViolation)
    if (this.wasClusterDeleted) return
    // Removed, draining and unreachable replicas are exempt from the network key and TLS compatibility checks
    // below.
    const communicating = [...raftGroup.processesByPodUid.values()].filter(
      (p) => p.reachable && !p.draining && !raftGroup.removed.has(raftGroup.diskOf(p)?.memberID ?? ''),
    )
    const modes = new Map(communicating.map(({ pod }) => [this.tlsModeOf(pod), pod]))
    const [key, certificate] = [modes.get('off'), modes.get('required')]
    if (key !== undefined && certificate !== undefined)
      this.reportViolation(`${key} has only the network key, but ${certificate} accepts only certificates`)
    for (const { pod, networkKeys } of communicating)
      for (const other of communicating)
        if (networkKeys.names[0] !== undefined && !other.networkKeys.names.includes(networkKeys.names[0]))
          this.reportViolation(`${other.pod} does not know the network key that ${pod} uses`)
  }

  private tlsModeOf(pod: string): TlsMode {
    const { args = [] } = (this.server.get('Pod', 'n', pod)?.spec ?? {}) as { args?: readonly string[] }
    return tlsModesOf(args).replicaTls
  }

  private get status(): TrackerClusterStatus {
    return (this.server.get('TrackerCluster', 'n', 't')?.status ?? {}) as TrackerClusterStatus
  }

  /** True if the user requested deletion or recovery, which permits destructive steps. */
  private get destructionAllowed(): boolean {
    const resource = this.server.get('TrackerCluster', 'n', 't')
    const phase = this.status.recovery?.phase
    return (
      resource?.metadata.deletionTimestamp !== undefined ||
      (phase !== undefined && phase !== 'Done' && phase !== 'Refused')
    )
  }

  private get hibernated(): boolean {
    return (
      (this.server.get('TrackerCluster', 'n', 't')?.spec as { hibernated?: boolean } | undefined)
        ?.hibernated === true
    )
  }

  private countAction(what: string): void {
    this.actionCounts.set(what, (this.actionCounts.get(what) ?? 0) + 1)
  }

  /** Checks that a disruptive action is not taken without a quorum. */
  private checkQuorum(what: string): void {
    if (
      this.quorumLostSinceMs !== null &&
      this.nowMs() - this.quorumLostSinceMs > DETECTION_MS &&
      !this.destructionAllowed &&
      !this.hibernated
    )
      this.reportViolation(`${what} although there has been no majority since ${this.quorumLostSinceMs}`)
  }

  /**
   * Checks that the Services of an unready replica fail over. Skipped if the operator is down (`plan` is
   * null), may not change anything, or has no ready pod to choose.
   */
  checkServiceTargets(pods: readonly KubeObject[], plan: Plan | null): void {
    const ready = pods.filter((p) => isReady(p) && p.metadata.deletionTimestamp === undefined)
    const exempt = plan === null || ready.length === 0 || INACTIVE_REASONS.includes(plan.reason)
    for (const service of this.server.list('Service')) {
      const { [POD_LABEL]: target } = (service.spec as { selector: Record<string, string> }).selector
      const { name } = service.metadata
      if (exempt || target === undefined || ready.some((p) => p.metadata.name === target))
        this.targetUnreadySinceMs.delete(name)
      else if (this.nowMs() - (this.targetUnreadySinceMs.get(name) ?? this.nowMs()) > MAX_FAILOVER_MS)
        this.reportViolation(
          `${name} selected the unready pod ${target} for ${MAX_FAILOVER_MS / 1000} seconds`,
        )
      else if (!this.targetUnreadySinceMs.has(name)) this.targetUnreadySinceMs.set(name, this.nowMs())
    }
  }

  beforeApply(object: KubeObject): void {
    this.countAction(`apply ${object.kind}`)
    if (object.kind !== 'StatefulSet') return
    const before = this.server.get('StatefulSet', 'n', object.metadata.name)?.spec as
      | { replicas: number }
      | undefined
    const after = (object.spec as { replicas: number }).replicas
    if (before === undefined || after === before.replicas) return
    this.countAction('set size')
    if (after > before.replicas || this.destructionAllowed || this.hibernated) return
    this.checkQuorum('the StatefulSet shrinks')
    if (after < before.replicas - 1)
      this.reportViolation(`the StatefulSet shrinks from ${before.replicas} to ${after} in one step`)
    const gone = this.raftGroup.members.find(
      (m) => (ordinalOf('t', m.name) ?? 0) >= after && ordinalOf('t', m.name)! < before.replicas,
    )
    if (gone !== undefined)
      this.reportViolation(`the StatefulSet shrinks to ${after} while ${gone.name} (${gone.id}) is a member`)
  }

  beforeDelete(kind: string, name: string, options: { uid?: string; force?: boolean }): void {
    this.countAction(`delete ${kind}`)
    if (kind === 'PersistentVolumeClaim') this.checkOnlyVoterKeepsVolume(name, options.uid)
    if (this.destructionAllowed) return
    if (kind === 'Pod') this.checkPodDeletion(name, options.uid)
    if (kind === 'PersistentVolumeClaim') this.checkClaimDeletion(name, options.uid)
  }

  /**
   * Checks that the only voter's volume is not deleted, even during a recovery, unless the cluster itself is
   * being deleted.
   */
  private checkOnlyVoterKeepsVolume(name: string, uid: string | undefined): void {
    if (this.server.get('TrackerCluster', 'n', 't')?.metadata.deletionTimestamp !== undefined) return
    const disk = uid === undefined ? null : (this.raftGroup.disksByClaimUid.get(uid) ?? null)
    const voters = this.raftGroup.voters()
    if (
      voters.length === 1 &&
      disk?.memberID === voters[0]!.id &&
      this.nowMs() - this.lastFaultAtMs > DETECTION_MS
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
    this.checkQuorum(`pod ${name} is deleted`)
    if (voters.length === 1 || this.nowMs() - this.lastFaultAtMs < DETECTION_MS) return
    if (alive.length - 1 < majority(voters.length))
      this.reportViolation(`pod ${name} is deleted: ${alive.length - 1} of ${voters.length} voters are left`)
    const lagging = alive.find(
      (m) => m.id !== id && raftGroup.lastLogIndex - raftGroup.matchIndexOf(m.id, this.nowMs()) > 2000,
    )
    if (lagging !== undefined)
      this.reportViolation(`pod ${name} is deleted while voter ${lagging.name} lacks entries`)
  }

  /**
   * Checks that a member's volume is deleted only if the member is dead and a majority of voters keep their
   * volumes.
   */
  private checkClaimDeletion(name: string, uid: string | undefined): void {
    const { raftGroup } = this
    const disk = uid === undefined ? null : (raftGroup.disksByClaimUid.get(uid) ?? null)
    if (disk === null || !raftGroup.members.some((m) => m.id === disk.memberID)) return
    this.checkQuorum(`claim ${name} is deleted`)
    if (this.nowMs() - this.lastFaultAtMs < DETECTION_MS) return
    const member = raftGroup.members.find((m) => m.id === disk.memberID)!
    if (raftGroup.liveProcessOf(member.id, this.nowMs()) !== null)
      this.reportViolation(`claim ${name} of the live member ${member.id} is deleted`)
    if (!member.voter) return
    const kept = raftGroup
      .voters()
      .filter((m) => m.id !== member.id && this.anyVolumeHoldsMember(m.id)).length
    if (kept < majority(raftGroup.voters().length))
      this.reportViolation(
        `claim ${name} is deleted: ${kept} of ${raftGroup.voters().length} voters still have a volume`,
      )
  }

  private anyVolumeHoldsMember(id: string): boolean {
    return this.server
      .list('PersistentVolumeClaim')
      .some(
        (c) =>
          c.metadata.deletionTimestamp === undefined &&
          this.raftGroup.disksByClaimUid.get(c.metadata.uid!)?.memberID === id,
      )
  }

  beforeMemberRequest(kind: string, response: MemberResponse): void {
    this.countAction(`${kind} ${response.kind}`)
  }
}
