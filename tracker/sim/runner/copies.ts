// Injects copied-disk faults: a member restarts from an older copy of its disk, or a copy is started
// alongside it. The copy must be rejected permanently without affecting other members. These faults run only
// while the cluster is otherwise healthy, because detection requires reaching members that remember the
// original.

import type { Random } from '@skep/testing/sim/random.ts'
import type { Cluster } from '../cluster.ts'
import type { VirtualDisk } from '../env/virtual-disk.ts'
import type { SimulatedNode } from '../node.ts'

/** Mean interval at which the nodes' disks are copied, for use in later rollback faults. */
const MEAN_DISK_COPY_INTERVAL_MS = 1500
const MAX_COPIES_PER_NODE = 3
/** Maximum number of log write batches in a disk copy that were not yet synced when the copy was taken. */
const MAX_UNSYNCED_BATCHES_IN_COPY = 8
/** Interval at which the conditions that a copied-disk fault waits for are checked. */
const CONDITION_POLL_INTERVAL_MS = 20
/**
 * How long a copied-disk fault waits for the cluster to become healthy or to have a leader.
 */
const WAIT_FOR_HEALTHY_CLUSTER_MS = 8000
const COPY_REJECTION_TIMEOUT_MS = 8000
const READMISSION_TIMEOUT_MS = 15_000
/**
 * Maximum time for which a duplicated member and a follower are cut off from the rest. It exceeds the
 * election timeout.
 */
const MAX_PARTITION_MS = 4000
/**
 * Minimum number of voters for partitioning a duplicated member together with a follower. With fewer, those
 * two could form a majority.
 */
const MIN_VOTERS_TO_ISOLATE_DISK_COPY = 4
/**
 * How long the cluster must be healthy before a member is duplicated, so that previously partitioned members
 * are known to be alive again.
 */
const HEALTHY_TIME_BEFORE_CLONING_MS = 600
/**
 * Maximum downtime of a member before it restarts from an older copy of its disk. It exceeds the duration of
 * an election.
 */
const MAX_DOWNTIME_BEFORE_ROLLBACK_MS = 3000

type DiskCopy = { readonly disk: VirtualDisk; readonly syncedLogBatchCount: number }

export type DiskCopyFaultsOptions = {
  readonly cluster: Cluster
  readonly random: Random
  /** Returns true if no other fault is active. */
  readonly isFaultFree: () => boolean
  readonly isFaultInjectionStopped: () => boolean
  /** Returns true if the cluster can afford to lose this member. */
  readonly canAffordToLoseNode: (number: number) => boolean
}

export class DiskCopyFaults {
  private readonly options: DiskCopyFaultsOptions
  /** Disk copies by node number, oldest first. */
  private readonly copiesByNode = new Map<number, DiskCopy[]>()

  constructor(options: DiskCopyFaultsOptions) {
    this.options = options
    this.scheduleDiskCopies()
  }

  private scheduleDiskCopies(): void {
    const { cluster, random, isFaultInjectionStopped } = this.options
    cluster.clock.after(random.exponential(MEAN_DISK_COPY_INTERVAL_MS), () => {
      if (isFaultInjectionStopped()) return
      for (const number of cluster.survivingOriginalNodeNumbers()) this.saveDiskCopy(number)
      this.scheduleDiskCopies()
    })
  }

  private saveDiskCopy(number: number): void {
    const { disk, member } = this.options.cluster.node(number)
    // Skip members whose disk copies could not be detected: a new member without state knows no peers, and a
    // sole voter needs none.
    if (member?.acceptsMemberConnections !== true || member.memberNodeNumbers.length === 0) return
    if (member.voterNodesPerJointConfigHalf.some((voters) => voters.length === 1)) return
    const copies = this.copiesByNode.get(number) ?? []
    copies.push({
      disk: disk.copy(),
      syncedLogBatchCount: member.syncedLogBatchCount,
    })
    if (copies.length > MAX_COPIES_PER_NODE) copies.shift()
    this.copiesByNode.set(number, copies)
  }

  /** Restarts a member from an older copy of its disk. Calls `done` whatever the outcome. */
  restartFromOlderDiskCopy(number: number, done: () => void): void {
    const { cluster, random, isFaultInjectionStopped, canAffordToLoseNode } = this.options
    this.pollUntil(
      () =>
        this.isClusterHealthy(number) &&
        this.areLogsApplied() &&
        this.oldestDetectablyStaleCopy(number) !== null &&
        canAffordToLoseNode(number),
      WAIT_FOR_HEALTHY_CLUSTER_MS,
      (found) => {
        const copy = this.oldestDetectablyStaleCopy(number)
        if (!found || copy === null) return done()
        const own = this.replaceDiskWithCopy(number, copy)
        const returns = random.chance(0.5)
        const downMs = random.below(MAX_DOWNTIME_BEFORE_ROLLBACK_MS)
        cluster.clock.after(downMs, () => {
          if (isFaultInjectionStopped()) return
          this.pollUntil(
            () => cluster.leaderNodeNumber() !== 0,
            WAIT_FOR_HEALTHY_CLUSTER_MS,
            () => {
              if (isFaultInjectionStopped()) return
              cluster.startNode(number)
              const over = (): void => (returns ? this.restoreOriginalDisk(number, own, done) : done())
              this.expectRejected(number, 'restarted from an older copy of its disk', over)
            },
          )
        })
      },
    )
  }

  startDuplicateOfMember(number: number, done: () => void): void {
    const { cluster, random, canAffordToLoseNode } = this.options
    let healthySinceMs = Number.POSITIVE_INFINITY
    this.pollUntil(
      () => {
        const nowMs = cluster.clock.now()
        healthySinceMs = this.isClusterHealthy(number)
          ? Math.min(healthySinceMs, nowMs)
          : Number.POSITIVE_INFINITY
        return (
          nowMs - healthySinceMs >= HEALTHY_TIME_BEFORE_CLONING_MS &&
          this.areLogsApplied() &&
          canAffordToLoseNode(number)
        )
      },
      WAIT_FOR_HEALTHY_CLUSTER_MS,
      (found) => {
        if (!found) return done()
        const older = this.copiesByNode.get(number)?.at(0)?.disk
        const disk = older !== undefined && random.chance(0.3) ? older : cluster.node(number).disk
        const where = random.pick(['elsewhere', 'aside', 'same address'])
        const copy = this.startNodeFromDiskCopy(number, disk, where === 'same address')
        if (copy === null) return done()
        if (where === 'aside') this.isolateCopyWithOneFollower(copy.nodeNumber, number)
        this.expectRejected(copy.nodeNumber, `was started from a copy of m${number}'s disk`, done)
      },
    )
  }

  /** Replaces a node's disk with an older copy. Returns the original disk. */
  private replaceDiskWithCopy(number: number, { disk, syncedLogBatchCount }: DiskCopy): VirtualDisk {
    const { cluster } = this.options
    const node = cluster.node(number)
    cluster.trace.recordEvent(number, 'diskRolledBack', syncedLogBatchCount)
    cluster.tearDownProcess(node, 'process')
    const own = node.disk
    node.disk = disk.copy()
    node.runsFromCopiedDisk = true
    return own
  }

  /** Restores the original disk after the copy was rejected, and restarts the member. */
  private restoreOriginalDisk(number: number, own: VirtualDisk, done: () => void): void {
    const { cluster } = this.options
    const node = cluster.node(number)
    if (!node.isPermanentlyGone) {
      done()
      return
    }
    cluster.trace.recordEvent(number, 'restoreOriginal')
    node.disk = own
    node.runsFromCopiedDisk = false
    node.isPermanentlyGone = false
    cluster.startNode(number)
    this.expectReadmitted(number, 'restarted from its original disk after its copy was rejected', done)
  }

  /** Checks that the member is readmitted and known to the leader. */
  private expectReadmitted(number: number, what: string, done: () => void): void {
    const { cluster } = this.options
    const isReadmitted = (): boolean => {
      const { member } = cluster.node(number)
      const leader = cluster.leaderNodeNumber()
      if (
        member === null ||
        leader === 0 ||
        !member.hasAppliedWholeLog ||
        member.memberNodeNumbers.length === 0
      )
        return false
      return leader === number || cluster.node(leader).member!.lastKnownSyncedBatchCountOf(member) >= 0
    }
    this.pollUntil(isReadmitted, READMISSION_TIMEOUT_MS, (is) => {
      if (!is) cluster.checkers.recordViolation(`m${number} ${what} and was not readmitted`)
      done()
    })
  }

  /**
   * Starts a copy of a node's disk, at a new address or, with `takesAddress`, at the original's. Returns null
   * if the node limit is reached.
   */
  private startNodeFromDiskCopy(
    number: number,
    disk: VirtualDisk,
    takesAddress: boolean,
  ): SimulatedNode | null {
    const { cluster } = this.options
    const original = cluster.node(number)
    const node = cluster.addNode(original.name, original.joinsExistingCluster, disk)
    if (node === null) return null
    node.runsFromCopiedDisk = true
    node.copiedFromNodeNumber = number
    cluster.trace.recordEvent(node.nodeNumber, 'copyStarted', number)
    if (takesAddress) {
      cluster.trace.recordEvent(node.nodeNumber, 'addressTaken', number)
      cluster.connections.takeOverAddress(number, node.nodeNumber)
    }
    cluster.startNode(node.nodeNumber)
    return node
  }

  /**
   * Cuts off a duplicated member and one follower from all other nodes for a while. The follower may admit
   * the duplicate, but together they are not a majority.
   */
  private isolateCopyWithOneFollower(copy: number, original: number): void {
    const { cluster, random, isFaultInjectionStopped } = this.options
    const { voterNodesPerJointConfigHalf } = cluster.node(cluster.leaderNodeNumber()).member!
    const others = cluster
      .memberNodeNumbers()
      .filter((n) => n !== original && n !== cluster.leaderNodeNumber())
    if (
      others.length === 0 ||
      voterNodesPerJointConfigHalf.some((voters) => voters.length < MIN_VOTERS_TO_ISOLATE_DISK_COPY)
    )
      return
    const pair = [copy, random.pick(others)]
    const links = pair.flatMap((one) =>
      cluster.nodes.filter((s) => !pair.includes(s.nodeNumber)).map((s) => [one, s.nodeNumber] as const),
    )
    for (const [a, b] of links) {
      cluster.cutLink(a, b)
      cluster.cutLink(b, a)
    }
    cluster.clock.after(random.below(MAX_PARTITION_MS), () => {
      if (isFaultInjectionStopped()) return
      for (const [a, b] of links) {
        cluster.restoreLink(a, b)
        cluster.restoreLink(b, a)
      }
    })
  }

  private expectRejected(number: number, what: string, done: () => void): void {
    const { cluster } = this.options
    this.pollUntil(
      () => cluster.node(number).isPermanentlyGone,
      COPY_REJECTION_TIMEOUT_MS,
      (refused) => {
        if (!refused) cluster.checkers.recordViolation(`m${number} ${what} and was not rejected`)
        done()
      },
    )
  }

  /** Returns true if all members are up and known to the leader, and no membership change is in progress. */
  private isClusterHealthy(number: number): boolean {
    const { cluster, isFaultFree } = this.options
    const leader = cluster.leaderNodeNumber()
    if (!isFaultFree() || leader === 0 || !cluster.memberNodeNumbers().includes(number)) return false
    const up = (n: number): boolean => {
      const { member, clock } = cluster.node(n)
      return member?.acceptsMemberConnections === true && !clock.isPaused && !member.isStopping
    }
    // A member that has not seen the end of a joint configuration still needs votes from both halves.
    const isUpToDate = (n: number): boolean => {
      const { member } = cluster.node(n)
      return member !== null && !member.isInJointConfiguration && member.memberNodeNumbers.length > 0
    }
    // A restarted member is not admitted yet while its previous process may still be connected.
    const lead = cluster.node(leader).member!
    const counts = (n: number): boolean =>
      n === leader || lead.lastKnownSyncedBatchCountOf(cluster.node(n).member!) >= 0
    return (
      cluster.survivingOriginalNodeNumbers().every(up) &&
      cluster.memberNodeNumbers().every(isUpToDate) &&
      cluster.memberNodeNumbers().every(counts)
    )
  }

  private areLogsApplied(): boolean {
    const { cluster } = this.options
    return cluster.memberNodeNumbers().every((n) => cluster.node(n).member!.hasAppliedWholeLog)
  }

  /**
   * Returns the oldest copy of a member's disk if every other member can detect it as stale, otherwise null.
   */
  private oldestDetectablyStaleCopy(number: number): DiskCopy | null {
    const { cluster } = this.options
    const { member } = cluster.node(number)
    if (member === null) return null
    const others = cluster.memberNodeNumbers().filter((n) => n !== number)
    const minRemembered = Math.min(
      ...others.map((n) => cluster.node(n).member?.lastKnownSyncedBatchCountOf(member) ?? -1),
    )
    return (
      this.copiesByNode
        .get(number)
        ?.find((c) => c.syncedLogBatchCount + MAX_UNSYNCED_BATCHES_IN_COPY < minRemembered) ?? null
    )
  }

  /** Polls until the condition holds or the timeout expires, then calls `then` with the result. */
  private pollUntil(condition: () => boolean, timeoutMs: number, then: (condition: boolean) => void): void {
    const { cluster, isFaultInjectionStopped } = this.options
    const untilMs = cluster.clock.now() + timeoutMs
    const poll = (): void => {
      if (isFaultInjectionStopped()) return
      if (condition()) then(true)
      else if (cluster.clock.now() >= untilMs) then(false)
      else cluster.clock.after(CONDITION_POLL_INTERVAL_MS, poll)
    }
    poll()
  }
}
