// A cluster of replica processes on free loopback ports. It needs no root. For clusters with a network
// namespace per replica, see replicas.ts.

import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { freeFixedPorts, freePorts } from '../ports.ts'
import { toFlags } from '../processes.ts'
import {
  callControl,
  startTracker,
  type Tracker,
  type TrackerOptions,
  trackerStats,
  waitForTrackerReady,
  writeNetworkKey,
} from '../tracker.ts'
import { until } from '../wait.ts'

const HOST = '127.0.0.1'
const ELECTION_WAIT_MS = 60_000

export type LocalReplica = { -readonly [K in keyof Tracker]: Tracker[K] } & {
  readonly name: string
  readonly controlPort: number
  /** `host:port` for other replicas. */
  readonly replicaAddress: string
  /** The UDP port for proxies, or 0 outside a shard. */
  readonly proxiedUdpPort: number
  /** Starts a new process with the same flags and data. The previous one must have ended. */
  restart(): void
  /** Calls a control API method. Throws with the response body if the call fails. */
  control<T>(method: string, request: object): Promise<T>
}

export type LocalClusterOptions = Pick<TrackerOptions, 'extraFlags' | 'tree' | 'detached'> & {
  /** Makes the cluster a shard (sharded.ts). Its key file must exist in the folder. */
  readonly shard?: { readonly namePrefix: string; readonly token: string }
}

export class LocalCluster {
  readonly replicas: readonly LocalReplica[]
  /** The control API token that is derived from the network key. */
  readonly token: string

  private constructor(replicas: readonly LocalReplica[], token: string) {
    this.token = token
    this.replicas = replicas
  }

  /** Starts replicas r0, r1 and so on, and waits until all are ready. `more` flags override the defaults. */
  static async start(
    folder: string,
    count: number,
    { shard, ...options }: LocalClusterOptions = {},
  ): Promise<LocalCluster> {
    mkdirSync(folder, { recursive: true })
    const keyFile = join(folder, 'network.key')
    const token = shard?.token ?? writeNetworkKey(keyFile)
    const prefix = shard?.namePrefix ?? ''
    const ports = await (shard === undefined ? freePorts(4 * count) : freeFixedPorts(5 * count))
    const replicaPorts = ports.splice(0, count)
    const members = replicaPorts.map((port, i) => `${prefix}r${i}=${HOST}:${port}`).join(',')
    const replicas = replicaPorts.map((replicaPort, i): LocalReplica => {
      const name = `${prefix}r${i}`
      const [udpPort, httpPort, controlPort] = ports.splice(0, 3) as [number, number, number]
      const proxiedUdpPort = shard === undefined ? 0 : ports.shift()!
      const flags = toFlags({
        name,
        'network-key-file': keyFile,
        'initial-members': count > 1 || shard !== undefined ? members : undefined,
        'replica-host': HOST,
        'replica-port': replicaPort,
        'control-port': controlPort,
        'health-port': 0,
        'proxied-udp-port': proxiedUdpPort,
        'udp-workers': 1,
        memory: '16MiB',
      })
      const [dataDir, log] = [join(folder, name), join(folder, `${name}.log`)]
      const extraFlags = [...flags, ...(options.extraFlags ?? [])]
      const start = () =>
        startTracker({ ...options, dataDir, log, hosts: [HOST], udpPort, httpPort, extraFlags })
      const replica: LocalReplica = {
        ...start(),
        name,
        controlPort,
        replicaAddress: `${HOST}:${replicaPort}`,
        proxiedUdpPort,
        restart: () => void Object.assign(replica, start()),
        control: (method, request) => callControl(`${HOST}:${controlPort}`, token, method, request),
      }
      return replica
    })
    const cluster = new LocalCluster(replicas, token)
    await cluster.waitUntilReady().catch(async (error: Error) => {
      await cluster.stop()
      throw error
    })
    return cluster
  }

  async waitUntilReady(): Promise<void> {
    await Promise.all(this.replicas.map((replica) => waitForTrackerReady(replica)))
  }

  /** Waits until a replica serves as the leader, and returns it. */
  waitForLeader(): Promise<LocalReplica> {
    return until('a leader is elected', ELECTION_WAIT_MS, async () => {
      const all = await Promise.all(this.replicas.map((replica) => trackerStats(replica)))
      return this.replicas[all.findIndex((stats) => stats?.role === 'leader' && stats.serving)]
    })
  }

  async stop(): Promise<void> {
    await Promise.all(this.replicas.map(({ program }) => program.stop()))
  }
}
