// The demo's replicas and their multicast sidecars, planned as `skep start --replicas` plans them. This
// module causes a replica's faults and ends them.

import { setTimeout as sleep } from 'node:timers/promises'
import { newCommand } from '@skep/runtime/command.ts'
import { OK } from '@skep/runtime/exit-codes.ts'
import type { ClusterClient } from '@skep/tracker/admin/client/client.ts'
import { readOrGenerateNetworkKey } from '@skep/tracker/admin/keys/network-key.ts'
import type { ServingReplica } from '@skep/tracker/commands/serve.ts'
import { addConfigFlags, resolveTrackerConfig } from '@skep/tracker/config/table.ts'
import type { DemoFault } from '@skep/wire/demo.ts'
import { Cut, type StatusResponse } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { DISCOVERY_GROUP_4 } from '@skep/wire/tracker/discovery.ts'
import type { Child } from '../start/child.ts'
import { type ReplicaLaunchPlan, replicaLaunchPlans } from '../start/cluster-plan.ts'
import { localClientOf } from '../start/shards.ts'
import { COUNT, LOOPBACK, type Ports } from './ports.ts'
import { type Workspace, whenReady } from './workspace.ts'

/** A partition or freeze ends by itself after this time. */
const MAX_FAULT_MS = 120_000
const STATUS_TIMEOUT_MS = 2000
const DISCOVERY_RETRY_DELAY_MS = 20_000

export type LocalCluster = { readonly replicas: readonly Replica[]; readonly keyFile: string }

/** Resolves once all replicas serve. Rejects with an `ExitError` if one fails to start. */
export async function startCluster(workspace: Workspace, ports: Ports): Promise<LocalCluster> {
  const command = addConfigFlags(newCommand('skep demo', '')).parse(
    [
      `--data-dir=${workspace.dir}`,
      `--host=${LOOPBACK}`,
      `--udp-port=${ports.udp}`,
      `--proxied-udp-port=${ports.proxiedUdp}`,
      `--http-port=${ports.http}`,
      `--control-port=${ports.control}`,
      `--replica-port=${ports.replica}`,
      '--health-port=0',
      '--udp-workers=1',
      // Each announce moves its peer's progress bar.
      '--interval=10s',
    ],
    { from: 'user' },
  )
  const keyFile = (await readOrGenerateNetworkKey(workspace.dir, null)).path
  const plans = replicaLaunchPlans(resolveTrackerConfig(command, {}), COUNT, keyFile)
  const replicas = await Promise.all(
    plans.map(async (plan) => {
      const child = workspace.spawn<ServingReplica>(plan.commandLineArgs)
      const endpoints = await whenReady(plan.name, child)
      const client = await localClientOf(endpoints.controlPort, keyFile)
      return new Replica(workspace, plan, child, endpoints, client)
    }),
  )
  return { replicas, keyFile }
}

/**
 * Starts a sidecar for each replica. Resolves with true once `skep discover` has found the cluster, or with
 * false if the sidecars have exited. A discovery without a result proves nothing, and is repeated.
 */
export async function startSidecars(
  workspace: Workspace,
  { replicas, keyFile }: LocalCluster,
  ports: Ports,
): Promise<boolean> {
  const group = ['--interface=lo', `--group=${DISCOVERY_GROUP_4}:${ports.multicast}`, '--group6=off']
  const sidecars = replicas.map(({ plan, endpoints }) =>
    workspace.spawn([
      'multicast',
      ...group,
      `--replica=${LOOPBACK}:${plan.proxiedUdpPort}`,
      `--control=${LOOPBACK}:${endpoints.controlPort}`,
      `--network-key-file=${keyFile}`,
      '--health-port=0',
      '--log-format=pretty',
    ]),
  )
  // On a platform without the sidecar, it exits with an error at once.
  const exited = Promise.all(sidecars.map((sidecar) => sidecar.exited)).then(() => null)
  while (!workspace.signal.aborted) {
    const discovery = workspace.spawn(['discover', ...group, '--timeout=20s'])
    const status = await Promise.race([exited, discovery.exited])
    if (status?.code === OK) return true
    if ((await Promise.race([exited, sleep(DISCOVERY_RETRY_DELAY_MS)])) === null) break
  }
  return false
}

export class Replica {
  readonly name: string
  readonly plan: ReplicaLaunchPlan
  readonly endpoints: ServingReplica
  fault: DemoFault | null = null
  /** Called when the process has ended although the demo did not kill it. */
  onUnexpectedExit = (_how: 'kill' | 'exit'): void => {}
  /** Called when a partition or freeze has lasted long enough. */
  onFaultExpired = (): void => {}
  private readonly workspace: Workspace
  private readonly client: ClusterClient
  private child: Child
  private expiryTimer: NodeJS.Timeout | undefined

  constructor(
    workspace: Workspace,
    plan: ReplicaLaunchPlan,
    child: Child,
    endpoints: ServingReplica,
    client: ClusterClient,
  ) {
    this.name = plan.name
    this.workspace = workspace
    this.plan = plan
    this.endpoints = endpoints
    this.client = client
    this.child = this.watch(child)
  }

  get pid(): number | undefined {
    return this.child.process.pid
  }

  /** Resolves with null if the replica has a fault or does not respond. */
  async status(): Promise<StatusResponse | null> {
    if (this.fault !== null) return null
    return await this.client.status({}, { timeoutMs: STATUS_TIMEOUT_MS }).catch(() => null)
  }

  /** Resolves once the fault is in effect. Rejects if the replica or the platform refuses it. */
  async fail(fault: DemoFault): Promise<void> {
    if (fault === 'partition') await this.cutLinks(MAX_FAULT_MS)
    else this.child.process.kill(fault === 'kill' ? 'SIGKILL' : 'SIGSTOP')
    this.fault = fault
    if (fault !== 'kill') this.expiryTimer = setTimeout(() => this.onFaultExpired(), MAX_FAULT_MS)
  }

  /** Ends the fault. A killed replica starts again with its data. */
  async recover(): Promise<void> {
    clearTimeout(this.expiryTimer)
    if (this.fault === 'partition') await this.cutLinks(0)
    else if (this.fault === 'freeze') this.child.process.kill('SIGCONT')
    else {
      await this.child.exited
      this.child = this.watch(this.workspace.spawn(this.plan.commandLineArgs))
    }
    this.fault = null
  }

  private async cutLinks(durationMs: number): Promise<void> {
    const options = { timeoutMs: STATUS_TIMEOUT_MS }
    const { raft } = await this.client.status({}, options)
    for (const { name, self } of raft?.members ?? [])
      if (!self) await this.client.injectFault({ member: name, cut: Cut.BOTH, durationMs }, options)
  }

  private watch(child: Child): Child {
    child.process.once('exit', (_code, signal) => {
      clearTimeout(this.expiryTimer)
      if (this.fault === 'kill' || this.workspace.signal.aborted) return
      this.fault = 'kill'
      this.onUnexpectedExit(signal === 'SIGKILL' ? 'kill' : 'exit')
    })
    return child
  }
}

const POLL_INTERVAL_MS = 100

/** What the replicas without a fault report. */
export type RaftView = { readonly leaderName: string; readonly commitIndex: bigint }

/** Asks the replicas. `leaderName` is that of the highest term, or empty if that term has no leader. */
export async function viewOf(replicas: readonly Replica[]): Promise<RaftView> {
  const reports = (await Promise.all(replicas.map((replica) => replica.status())))
    .flatMap((status) => status?.raft ?? [])
    .sort((a, b) => Number(b.term - a.term || b.commitIndex - a.commitIndex))
  return { leaderName: reports[0]?.leaderName ?? '', commitIndex: reports[0]?.commitIndex ?? 0n }
}

/** Calls `read` until it resolves with something other than null. Rejects once `signal` aborts. */
export async function poll<T>(read: () => Promise<T | null>, signal: AbortSignal): Promise<T> {
  for (;;) {
    const value = await read()
    signal.throwIfAborted()
    if (value !== null) return value
    await sleep(POLL_INTERVAL_MS)
  }
}
