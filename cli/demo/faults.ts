// Causes the faults that the web UI requests, and measures their effects: the pause of joins, the peers that
// the next leader has, and how a replica catches up.

import type { CatchUp, DemoFault, DemoState, Incident } from '@skep/wire/demo.ts'
import type { GeneratedPeers } from './generated-peers.ts'
import { poll, type RaftView, type Replica, viewOf } from './replicas.ts'

/** A request that does not fit the replicas' current state. The message is for the user. */
export class RefusedError extends Error {}

const FAULT_TEXTS = {
  kill: 'was killed',
  partition: 'is partitioned',
  freeze: 'is frozen',
  exit: 'has exited',
}

type Measurement = Pick<Incident, 'fault' | 'replica' | 'wasLeader'> & {
  readonly startedMs: number
  readonly acknowledged: ReturnType<GeneratedPeers['acknowledged']>
  /** Aborts when a later fault replaces this measurement. */
  readonly replaced: AbortController
  pauseMs: number | null
  outcome: Incident['outcome']
}

export class Faults {
  private readonly replicas: readonly Replica[]
  private readonly peers: GeneratedPeers
  private readonly signal: AbortSignal
  private readonly report: (text: string) => void
  private measurement: Measurement | null = null
  private catchUp: CatchUp | null = null
  /** The cluster's commit index when each replica's fault began, until that replica has caught up. */
  private readonly indexAtFault = new Map<Replica, bigint>()
  private highestCommitIndex = 0n
  private isBusy = false

  /** `report` gets a line for each fault and each result. Nothing is measured after `signal` aborts. */
  constructor(
    replicas: readonly Replica[],
    peers: GeneratedPeers,
    signal: AbortSignal,
    report: (text: string) => void,
  ) {
    this.replicas = replicas
    this.peers = peers
    this.signal = signal
    this.report = report
    for (const replica of replicas) {
      // The survivors still name the dead leader until their election timeout.
      replica.onUnexpectedExit = async (how) => this.onFault(replica, how, await this.view())
      replica.onFaultExpired = () => void this.endFault(replica).catch(() => {})
    }
  }

  state(): Pick<DemoState, 'replicas' | 'incident' | 'catchUp'> {
    const replicas = this.replicas.map((replica) => ({
      name: replica.name,
      fault: replica.fault,
      isCatchingUp: replica.fault === null && this.indexAtFault.has(replica),
    }))
    return { replicas, incident: this.measurement && incidentOf(this.measurement), catchUp: this.catchUp }
  }

  /** Causes a fault at the named replica, or without a name at the leader. Rejects with `RefusedError`. */
  cause(fault: DemoFault, name: string | null): Promise<void> {
    return this.alone(async () => {
      const view = await this.view()
      const replica = name === null ? this.leaderIn(view) : this.replicaNamed(name)
      if (replica === undefined)
        throw new RefusedError(`cannot ${fault} the leader, because there is none; wait, or choose a replica`)
      if (replica.fault !== null)
        throw new RefusedError(`cannot ${fault} ${name}, because it has a fault; end that one first`)
      if (fault === 'partition' && (await replica.status())?.raft === undefined)
        throw new RefusedError(`cannot partition ${replica.name}, because it is starting or stopped`)
      await replica.fail(fault)
      this.onFault(replica, fault, view)
    })
  }

  /** Ends the fault of the named replica, if it has one. Rejects with `RefusedError`. */
  recover(name: string): Promise<void> {
    return this.alone(() => this.endFault(this.replicaNamed(name)))
  }

  private async alone(action: () => Promise<void>): Promise<void> {
    if (this.isBusy) throw new RefusedError('the previous request is still in progress; try again')
    this.isBusy = true
    await action().finally(() => (this.isBusy = false))
  }

  /** Like `viewOf`, but it remembers the commit index while the replicas that know it are down. */
  private async view(): Promise<RaftView> {
    const { leaderName, commitIndex } = await viewOf(this.replicas)
    if (commitIndex > this.highestCommitIndex) this.highestCommitIndex = commitIndex
    return { leaderName, commitIndex: this.highestCommitIndex }
  }

  private replicaNamed(name: string): Replica {
    const replica = this.replicas.find((each) => each.name === name)
    if (replica !== undefined) return replica
    throw new RefusedError(`unknown replica; use one of ${this.replicas.map((each) => each.name).join(', ')}`)
  }

  private leaderIn({ leaderName }: RaftView): Replica | undefined {
    return this.replicas.find(({ name, fault }) => name === leaderName && fault === null)
  }

  private onFault(replica: Replica, fault: Incident['fault'], { leaderName, commitIndex }: RaftView): void {
    const paused = this.measurement?.pauseMs === null ? this.measurement : null
    this.measurement?.replaced.abort()
    this.measurement = {
      fault,
      replica: replica.name,
      wasLeader: replica.name === leaderName,
      startedMs: paused?.startedMs ?? performance.now(),
      acknowledged: this.peers.acknowledged(),
      replaced: new AbortController(),
      pauseMs: null,
      outcome: null,
    }
    this.catchUp = null
    if (!this.indexAtFault.has(replica)) this.indexAtFault.set(replica, commitIndex)
    this.report(`${replica.name} (process ${replica.pid}) ${FAULT_TEXTS[fault]}`)
    this.measure(this.measurement).catch(ignoreAbort)
  }

  private async measure(measurement: Measurement): Promise<void> {
    const signal = AbortSignal.any([this.signal, measurement.replaced.signal])
    const { acknowledged, startedMs } = measurement
    this.peers.keepsAll = true
    await this.peers.nextJoin(signal)
    measurement.pauseMs = performance.now() - startedMs
    const outcome = await poll(async () => {
      const leader = this.leaderIn(await this.view())
      const listed = leader && (await this.peers.listAt(leader))
      if (!listed) return null
      return { leader: leader.name, peersAfter: acknowledged.filter((key) => listed.has(key)).length }
    }, signal)
    this.peers.keepsAll = false
    measurement.outcome = outcome
    this.report(
      `joins paused for ${formatSeconds(measurement.pauseMs)}; the leader, ${outcome.leader}, has ${outcome.peersAfter} of the ${acknowledged.length} acknowledged peers`,
    )
  }

  private async endFault(replica: Replica): Promise<void> {
    const { commitIndex } = await this.view()
    if (replica.fault === null) return
    await replica.recover()
    this.followCatchUp(replica, commitIndex).catch(ignoreAbort)
  }

  private async followCatchUp(replica: Replica, commitIndex: bigint): Promise<void> {
    const startedMs = performance.now()
    const hasCaughtUp = await poll(async () => {
      if (replica.fault !== null) return false
      const raft = (await replica.status())?.raft
      const isServing = raft?.members.some(({ self, serving }) => self && serving)
      return isServing && raft!.appliedIndex >= commitIndex ? true : null
    }, this.signal)
    const indexAtFault = this.indexAtFault.get(replica)
    if (!hasCaughtUp || indexAtFault === undefined) return
    this.indexAtFault.delete(replica)
    const entries = Number(commitIndex - indexAtFault)
    this.catchUp = { replica: replica.name, entries, durationMs: performance.now() - startedMs }
    this.report(
      `${replica.name} serves again after ${formatSeconds(this.catchUp.durationMs)}; log entries that it had missed: ${entries}`,
    )
  }
}

function incidentOf(measurement: Measurement): Incident {
  const { fault, replica, wasLeader, startedMs, acknowledged, pauseMs, outcome } = measurement
  return {
    fault,
    replica,
    wasLeader,
    pauseMs: Math.round(pauseMs ?? performance.now() - startedMs),
    isPaused: pauseMs === null,
    peersBefore: acknowledged.length,
    outcome,
  }
}

function formatSeconds(milliseconds: number): string {
  return `${(milliseconds / 1000).toFixed(2)} s`
}

function ignoreAbort(error: Error): void {
  if (error.name !== 'AbortError') throw error
}
