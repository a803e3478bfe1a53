// The simulator's planned mode: one planned operation on one ordinary network (networks.ts), without any
// fault. calm.ts checks that no safeguard fires. This file checks that the operation ends, and that a bulk
// transfer gets at least half of the line's rate.

import type { Random } from '@skep/testing/sim/random.ts'
import { SNAPSHOT_PART_BYTES } from '../../consensus/snapshot/transfer.ts'
import { addBallastToBackup } from '../ballast.ts'
import type { Cluster } from '../cluster.ts'
import { Lines } from '../env/lines.ts'
import { replaceMethod } from '../env/patch.ts'
import type { ClusterOptions, SimulatedNode } from '../node.ts'
import { CalmChecker } from './calm.ts'
import { MemberFaults } from './member-faults.ts'
import { NETWORKS, type OrdinaryNetwork } from './networks.ts'
import { type RunUntil, Scenario } from './scenario.ts'

const OPERATIONS = [
  'nothing',
  'staggeredStart',
  'restartFollowers',
  'restartAll',
  'grow',
  'join',
  'remove',
  'snapshot',
  'backup',
] as const

export type Plan = { readonly operation: (typeof OPERATIONS)[number]; readonly network: OrdinaryNetwork }

/** The time before and after the operation, in which leadership moves to the highest ID. */
const SETTLING_MS = 15_000
const IDLE_MS = 60_000
const MAX_STEP_MS = 120_000
/** A bulk transfer fills its line for this long, unless that takes more than `MAX_BULK_BYTES`. */
export const BULK_MS = 27_000
const MAX_BULK_BYTES = 13_600_000
/** The time that a bulk transfer may take to begin and to end, whatever its size. */
const BULK_ALLOWANCE_MS = 4000
const BULK_OPERATIONS = ['join', 'snapshot', 'backup']
/** The node number of the machine that downloads a backup. */
const BACKUP_HOST = 100

/** Returns the plan of a seed. Consecutive seeds try each operation on each network. */
export function planOf(seed: number, random: Random, memberCount: number): Plan {
  const networks = Object.values(NETWORKS)
  return {
    operation: OPERATIONS[Math.floor(seed / networks.length) % OPERATIONS.length]!,
    network: networks[seed % networks.length]!(random, memberCount),
  }
}

/** Returns the options that a plan needs. Each member, and one that joins, has a client of its own. */
export function clusterOptionsOf(plan: Plan, memberCount: number): Partial<ClusterOptions> {
  return {
    clientCount: memberCount + 1,
    maxVoters: memberCount,
    snapshotLogBytes: 32 * 1024,
    snapshotPartBytes: SNAPSHOT_PART_BYTES,
    snapshotBallastBytes: plan.operation === 'backup' ? 0 : bulkBytesOf(plan),
  }
}

function lineRateOf({ tcpBytesPerMs, uplinkBytesPerMs }: OrdinaryNetwork): number {
  return tcpBytesPerMs ?? uplinkBytesPerMs
}

function bulkBytesOf({ operation, network }: Plan): number {
  return BULK_OPERATIONS.includes(operation) ? Math.min(MAX_BULK_BYTES, BULK_MS * lineRateOf(network)) : 0
}

export class PlannedScenario extends Scenario {
  private readonly plan: Plan
  private readonly calm: CalmChecker
  private readonly lines: Lines

  constructor(cluster: Cluster, random: Random, runUntil: RunUntil, plan: Plan) {
    super(cluster, random, runUntil)
    this.plan = plan
    this.calm = new CalmChecker(cluster)
    this.lines = new Lines(cluster.clock, random.fork(), plan.network)
    cluster.connections.useLines(this.lines)
  }

  /** Starts the cluster, and runs the plan. */
  async run(): Promise<void> {
    const { cluster, plan, random } = this
    const { operation, network } = plan
    cluster.makeClientNetworkLossless()
    this.routeOnlyToReadyMembers()
    for (const client of cluster.clients) {
      client.joinRepeatedlyAt(client.clientNumber)
      client.startRequesting()
    }
    for (const { nodeNumber } of cluster.nodes) {
      const delayMs = random.below(operation === 'staggeredStart' ? 30_000 : 500)
      cluster.clock.after(delayMs, () => cluster.startNode(nodeNumber))
    }
    await this.waitFor('the first start', () => cluster.nodes.every((node) => this.calm.serves(node)))
    const { throttledMs } = network
    const ends = (throttledMs ? cluster.nodes : []).map(({ nodeNumber }) =>
      new MemberFaults(cluster, random, nodeNumber).starvation(throttledMs!, 100 - throttledMs!).start(),
    )
    await this.runCalmly(random.below(SETTLING_MS))
    if (operation !== 'staggeredStart') await this[operation]()
    await this.runCalmly(SETTLING_MS)
    for (const end of ends) end()
    for (const client of cluster.clients) client.joinRepeatedlyAt(0)
  }

  /** Drops the requests to a process until it first holds a lease, as a Service does. */
  private routeOnlyToReadyMembers(): void {
    const { clientEnvironment, nodes } = this.cluster
    const ready = new WeakSet<object>()
    replaceMethod(clientEnvironment, 'send', (send) => (client, to, ...rest) => {
      const member = nodes[to - 1]?.member
      if (member?.hasLease) ready.add(member)
      if (member && ready.has(member)) send(client, to, ...rest)
    })
  }

  private nothing(): Promise<void> {
    return this.runCalmly(IDLE_MS)
  }

  private restartFollowers(): Promise<void> {
    return this.restartInTurn(this.followers)
  }

  private restartAll(): Promise<void> {
    return this.restartInTurn(this.cluster.nodes)
  }

  private async grow(): Promise<void> {
    const { cluster } = this
    cluster.memoryMiB++
    await this.restartAll()
    await this.waitFor('the growth', () => cluster.trace.eventCountsByKind.has('grow'))
  }

  private async join(): Promise<void> {
    const { cluster } = this
    await this.waitForCompaction(1)
    cluster.startJoiningReplica('learner')
    await this.awaitSnapshotAt(cluster.nodes.at(-1)!)
  }

  private async remove(): Promise<void> {
    const { cluster, calm } = this
    const node = this.random.pick(cluster.nodes)
    node.member!.isStopping = true
    calm.neededTransferCount = 1
    // As `skep ctl` does, ask the new leader again after a transfer.
    let askedLeader = 0
    await this.waitFor('the removal', () => {
      const leader = cluster.leaderNodeNumber()
      if (leader !== askedLeader) cluster.requestMembershipChange({ kind: 'remove', target: node.name })
      askedLeader = leader
      return !cluster.memberNodeNumbers().includes(node.nodeNumber)
    })
    cluster.destroyNodeDisk(node.nodeNumber)
  }

  private async snapshot(): Promise<void> {
    const node = this.random.pick(this.followers)
    const index = await this.stop(node)
    await this.waitForCompaction(index + 10)
    this.cluster.startNode(node.nodeNumber)
    await this.awaitSnapshotAt(node)
  }

  /** Downloads a backup as fast as the replica and its uplink give it. */
  private async backup(): Promise<void> {
    const { cluster } = this
    const { nodeNumber, member } = this.random.pick(cluster.nodes)
    await this.waitFor('a lease', () => member!.hasLease)
    let isDone = false
    const download = async (): Promise<void> => {
      const { id } = member!.backups!.startBackup({ recipient: 'backup' })!
      addBallastToBackup(member!.backups!, id, bulkBytesOf(this.plan))
      for (;;) {
        const chunk = await member!.call('readBackupChunk', id)
        if (chunk === null) break
        await new Promise((sent) => this.lines.send(nodeNumber, BACKUP_HOST, 'backup', chunk.length, sent))
      }
      isDone = true
    }
    void download()
    await this.awaitBulkTransfer('the backup', () => isDone)
  }

  private get followers(): SimulatedNode[] {
    return this.cluster.nodes.filter(({ nodeNumber }) => nodeNumber !== this.cluster.leaderNodeNumber())
  }

  /** Restarts each node once the previous one is ready, as a StatefulSet does. */
  private async restartInTurn(nodes: readonly SimulatedNode[]): Promise<void> {
    const { cluster, random } = this
    for (const node of random.shuffle([...nodes])) {
      await this.stop(node)
      await this.runCalmly(random.pick([500, 3000, 10_000]))
      cluster.startNode(node.nodeNumber)
      await this.waitFor(`the start of ${node.name}`, () => this.calm.serves(node))
      await this.runCalmly(random.pick([0, 1000, 10_000]))
    }
  }

  /** Stops a node cleanly, and keeps it down. Returns the index that it had applied. */
  private async stop(node: SimulatedNode): Promise<number> {
    const member = node.member!
    this.calm.neededTransferCount = 1
    node.staysStopped = true
    this.cluster.stopGracefully(node.nodeNumber)
    await this.waitFor(`the stop of ${node.name}`, () => node.member === null)
    return member.appliedLogIndex
  }

  private waitForCompaction(index: number): Promise<void> {
    const running = this.cluster.nodes.flatMap(({ member }) => member ?? [])
    const isCompacted = (): boolean => running.every(({ firstLogIndex }) => firstLogIndex > index)
    // This is no step of the operation. Distant clients may need minutes to fill the log twice.
    return this.waitFor('a compaction', isCompacted, 3 * MAX_STEP_MS)
  }

  private async awaitSnapshotAt(node: SimulatedNode): Promise<void> {
    await this.waitFor('the start of the snapshot', () => node.member?.isReceivingSnapshot === true)
    await this.awaitBulkTransfer('the snapshot', () => this.cluster.trace.eventCountsByKind.has('installed'))
    await this.waitFor(`the start of ${node.name}`, () => this.calm.serves(node))
  }

  private awaitBulkTransfer(what: string, isDone: () => boolean): Promise<void> {
    const atFullRateMs = bulkBytesOf(this.plan) / lineRateOf(this.plan.network)
    return this.waitFor(`${what} at half of the line's rate`, isDone, 2 * atFullRateMs + BULK_ALLOWANCE_MS)
  }

  private async waitFor(what: string, isDone: () => boolean, maxMs = MAX_STEP_MS): Promise<void> {
    await this.runCalmly(maxMs, isDone)
    if (!isDone())
      this.cluster.checkers.recordViolation(`no progress: ${what} took more than ${Math.round(maxMs)} ms`)
  }

  private runCalmly(ms: number, isDone?: () => boolean): Promise<void> {
    return this.runChecking(ms, () => this.calm.check(), isDone)
  }
}
