// Injects copied-disk faults: a member restarts from an older copy of its disk, or a copy is started
// alongside it. The copy must be rejected permanently without affecting other members. These faults run only
// while the cluster is otherwise healthy, because detection requires reaching members that remember the
// original.

import type { VirtualDisk } from '@skep/testing/sim/disk.ts'
import type { Random } from '@skep/testing/sim/random.ts'
import type { Cluster } from '../cluster.ts'
import type { SimulatedNode } from '../node.ts'

/** Mean interval between disk copies, and the number of copies kept per node. */
const MEAN_COPY_INTERVAL_MS = 1500
const MAX_COPIES_PER_NODE = 3
/** Maximum number of log write batches in a disk copy that were not yet synced when the copy was taken. */
const MAX_UNSYNCED_BATCHES = 8
/** Interval at which the conditions that a copied-disk fault waits for are checked. */
const POLL_MS = 20
/**
 * Timeouts for the cluster to become healthy, for a copy to be rejected, and for the original to be
 * readmitted.
 */
const HEALTHY_TIMEOUT_MS = 8000
const REJECTION_TIMEOUT_MS = 8000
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
const MIN_VOTERS = 4
/**
 * How long the cluster must be healthy before a member is duplicated, so that previously partitioned members
 * are known to be alive again.
 */
const MIN_HEALTHY_MS = 600
/**
 * Maximum downtime of a member before it restarts from an older copy of its disk. It exceeds the duration of
 * an election.
 */
const MAX_DOWN_MS = 3000

type DiskCopy = { readonly disk: VirtualDisk; readonly batch: number; readonly nonce: string }

export type CopiesOptions = {
  readonly cluster: Cluster
  readonly random: Random
  /** Returns true if no other fault is active. */
  readonly isFaultFree: () => boolean
  readonly stopped: () => boolean
  /** Returns true if the cluster can afford to lose this member. */
  readonly canLose: (number: number) => boolean
}

export class DiskCopyFaults {
  private readonly options: CopiesOptions
  /** Disk copies by node number, oldest first. */
  private readonly copiesByNode = new Map<number, DiskCopy[]>()

  constructor(options: CopiesOptions) {
    this.options = options
    this.scheduleDiskCopies()
  }

  private scheduleDiskCopies(): void {
    const { cluster, random, stopped } = this.options
    cluster.clock.after(random.exponential(MEAN_COPY_INTERVAL_MS), () => {
      if (stopped()) return
      for (const number of cluster.nodesWithDisk()) this.saveDiskCopy(number)
      this.scheduleDiskCopies()
    })
  }

  private saveDiskCopy(number: number): void {
    const { disk, member } = this.options.cluster.node(number)
    // Skip members whose disk copies could not be detected: a new member without state knows no peers, and a
    // sole voter needs none.
    if (member?.serving !== true || member.others.length === 0) return
    if (member.voterSets.some((voters) => voters.length === 1)) return
    const copies = this.copiesByNode.get(number) ?? []
    copies.push({ disk: disk.copy(), batch: member.syncedBatch, nonce: member.nonce })
    if (copies.length > MAX_COPIES_PER_NODE) copies.shift()
    this.copiesByNode.set(number, copies)
  }

  /** Restarts a member from an older copy of its disk. Calls `done` whatever the outcome. */
  rollBack(number: number, done: () => void): void {
    const { cluster, random, stopped, canLose } = this.options
    this.pollUntil(
      () => this.isClusterHealthy(number) && this.oldestCopyOf(number) !== null && canLose(number),
      HEALTHY_TIMEOUT_MS,
      (found) => {
        const copy = this.oldestCopyOf(number)
        if (!found || copy === null) return done()
        const own = this.swapInCopy(number, copy)
        const returns = random.chance(0.5)
        const downMs = random.below(MAX_DOWN_MS)
        cluster.clock.after(downMs, () => {
          if (stopped()) return
          this.pollUntil(
            () => cluster.leader() !== 0,
            HEALTHY_TIMEOUT_MS,
            () => {
              if (stopped()) return
              cluster.start(number)
              const over = (): void => (returns ? this.restoreOriginal(number, own, done) : done())
              this.expectRejected(number, 'restarted from an older copy of its disk', over)
            },
          )
        })
      },
    )
  }

  duplicate(number: number, done: () => void): void {
    const { cluster, random, canLose } = this.options
    this.pollUntil(
      () => this.isClusterHealthy(number) && canLose(number),
      HEALTHY_TIMEOUT_MS,
      (found) => {
        if (!found) return done()
        const older = this.copiesByNode.get(number)?.at(0)?.disk
        const disk = older !== undefined && random.chance(0.3) ? older : cluster.node(number).disk
        const where = random.pick(['elsewhere', 'aside', 'same address'])
        const copy = this.startCopy(number, disk, where === 'same address')
        if (copy === null) return done()
        if (where === 'aside') this.partitionWithFollower(copy.number, number)
        this.expectRejected(copy.number, `was started from a copy of m${number}'s disk`, done)
      },
      MIN_HEALTHY_MS,
    )
  }

  /** Replaces a node's disk with an older copy. Returns the original disk. */
  private swapInCopy(number: number, { disk, batch }: DiskCopy): VirtualDisk {
    const { cluster } = this.options
    const node = cluster.node(number)
    cluster.trace.note(number, 'diskRolledBack', batch)
    cluster.tearDown(node, 'process')
    const own = node.disk
    node.disk = disk.copy()
    node.copied = true
    return own
  }

  /** Restores the original disk after the copy was rejected, and restarts the member. */
  private restoreOriginal(number: number, own: VirtualDisk, done: () => void): void {
    const { cluster } = this.options
    const node = cluster.node(number)
    if (!node.lost) {
      done()
      return
    }
    cluster.trace.note(number, 'restoreOriginal')
    Object.assign(node, { disk: own, copied: false, lost: false })
    cluster.start(number)
    this.expectReadmitted(number, 'restarted from its original disk after its copy was rejected', done)
  }

  /** Checks that the member is readmitted and known to the leader. */
  private expectReadmitted(number: number, what: string, done: () => void): void {
    const { cluster } = this.options
    const isReadmitted = (): boolean => {
      const { member } = cluster.node(number)
      const leader = cluster.leader()
      if (member === null || leader === 0 || !member.isFullyApplied || member.others.length === 0)
        return false
      return leader === number || cluster.node(leader).member!.recordedBatchOf(member) >= 0
    }
    this.pollUntil(isReadmitted, READMISSION_TIMEOUT_MS, (is) => {
      if (!is) cluster.checkers.fail(`m${number} ${what} and was not readmitted`)
      done()
    })
  }

  /**
   * Starts a copy of a node's disk, at a new address or, with `takesAddress`, at the original's. Returns null
   * if the node limit is reached.
   */
  private startCopy(number: number, disk: VirtualDisk, takesAddress: boolean): SimulatedNode | null {
    const { cluster } = this.options
    const original = cluster.node(number)
    const node = cluster.addNode(original.name, original.joins, disk)
    if (node === null) return null
    node.copied = true
    node.copyOf = number
    cluster.trace.note(node.number, 'copyStarted', number)
    if (takesAddress) {
      cluster.trace.note(node.number, 'addressTaken', number)
      cluster.connections.takeOverAddress(number, node.number)
    }
    cluster.start(node.number)
    return node
  }

  /**
   * Cuts off a duplicated member and one follower from all other nodes for a while. The follower may admit
   * the duplicate, but together they are not a majority.
   */
  private partitionWithFollower(copy: number, original: number): void {
    const { cluster, random, stopped } = this.options
    const { voterSets } = cluster.node(cluster.leader()).member!
    const others = cluster.memberNodeNumbers().filter((n) => n !== original && n !== cluster.leader())
    if (others.length === 0 || voterSets.some((voters) => voters.length < MIN_VOTERS)) return
    const pair = [copy, random.pick(others)]
    const links = pair.flatMap((one) =>
      cluster.nodes.filter((s) => !pair.includes(s.number)).map((s) => [one, s.number] as const),
    )
    for (const [a, b] of links) {
      cluster.cutLink(a, b)
      cluster.cutLink(b, a)
    }
    cluster.clock.after(random.below(MAX_PARTITION_MS), () => {
      if (stopped()) return
      for (const [a, b] of links) {
        cluster.restoreLink(a, b)
        cluster.restoreLink(b, a)
      }
    })
  }

  private expectRejected(number: number, what: string, done: () => void): void {
    const { cluster } = this.options
    this.pollUntil(
      () => cluster.node(number).lost,
      REJECTION_TIMEOUT_MS,
      (refused) => {
        if (!refused) cluster.checkers.fail(`m${number} ${what} and was not rejected`)
        done()
      },
    )
  }

  /** Returns true if all members are up and known to the leader, and no membership change is in progress. */
  private isClusterHealthy(number: number): boolean {
    const { cluster, isFaultFree } = this.options
    const leader = cluster.leader()
    if (!isFaultFree() || leader === 0 || !cluster.memberNodeNumbers().includes(number)) return false
    const up = (n: number): boolean => {
      const { member, clock, stopping } = cluster.node(n)
      return member?.serving === true && !clock.isPaused && !stopping
    }
    // A member that has not seen the end of a joint configuration still needs votes from both halves.
    const isUpToDate = (n: number): boolean => {
      const { member } = cluster.node(n)
      return member?.isFullyApplied === true && !member.joint && member.others.length > 0
    }
    // A restarted member is not admitted yet while its previous process may still be connected.
    const lead = cluster.node(leader).member!
    const counts = (n: number): boolean => n === leader || lead.recordedBatchOf(cluster.node(n).member!) >= 0
    return (
      cluster.nodesWithDisk().every(up) &&
      cluster.memberNodeNumbers().every(isUpToDate) &&
      cluster.memberNodeNumbers().every(counts)
    )
  }

  /**
   * Returns the oldest copy of a member's disk if every other member can detect it as stale, otherwise null.
   */
  private oldestCopyOf(number: number): DiskCopy | null {
    const { cluster } = this.options
    const { member } = cluster.node(number)
    if (member === null) return null
    const others = cluster.memberNodeNumbers().filter((n) => n !== number)
    const minRemembered = Math.min(
      ...others.map((n) => cluster.node(n).member?.recordedBatchOf(member) ?? -1),
    )
    return this.copiesByNode.get(number)?.find((c) => c.batch + MAX_UNSYNCED_BATCHES < minRemembered) ?? null
  }

  /**
   * Polls until the condition has held for `forMs` or the timeout expires, then calls `then` with the result.
   */
  private pollUntil(
    condition: () => boolean,
    timeoutMs: number,
    then: (condition: boolean) => void,
    forMs = 0,
  ): void {
    const { cluster, stopped } = this.options
    const untilMs = cluster.clock.now() + timeoutMs
    let sinceMs = Number.POSITIVE_INFINITY
    const poll = (): void => {
      if (stopped()) return
      sinceMs = condition() ? Math.min(sinceMs, cluster.clock.now()) : Number.POSITIVE_INFINITY
      if (cluster.clock.now() - sinceMs >= forMs) then(true)
      else if (cluster.clock.now() >= untilMs) then(false)
      else cluster.clock.after(POLL_MS, poll)
    }
    poll()
  }
}
