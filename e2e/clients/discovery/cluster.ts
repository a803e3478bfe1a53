// Starts a cluster for the LAN tests. Each replica runs on its own host with a multicast sidecar, as
// described in docs/operations/lan-discovery.md.

import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import type { Host } from '@skep/testing/harness/network.ts'
import { type Program, startProgram } from '@skep/testing/harness/processes.ts'
import { skepCommand } from '@skep/testing/harness/skep.ts'
import {
  httpGet,
  startTracker,
  type Tracker,
  waitForTrackerReady,
  writeNetworkKey,
} from '@skep/testing/harness/tracker.ts'
import { until } from '@skep/testing/harness/wait.ts'

const READY_TIMEOUT_MS = 60_000
const UDP_PORT = 6969
const HTTP_PORT = 8168
const REPLICA_PORT = 5560
const HEALTH_PORT = 8170

type LanReplica = {
  readonly name: string
  readonly host: Host
  readonly tracker: Tracker
  sidecar: Program
}

/** Returns the command line that runs `skep` on a host. */
const skepCommandOnHost = (host: Host, ...args: readonly string[]): string[] =>
  skepCommand(args, { commandPrefix: host.enter })

/** Starts `skep multicast --listen`, which gives clients on the host a local tracker address. */
export async function startListening(
  host: Host,
  log: string,
  listen = '127.0.0.1:6969',
  ...extraArgs: readonly string[]
): Promise<Program> {
  const command = skepCommandOnHost(
    host,
    'multicast',
    '--interface',
    'eth0',
    '--listen',
    listen,
    ...extraArgs,
  )
  const program = startProgram(command, { log })
  await program.waitForLog(
    new RegExp(RegExp.escape(`udp://${listen.split(',').at(-1)}/announce`)),
    READY_TIMEOUT_MS,
  )
  return program
}

export type LanCluster = {
  readonly replicas: readonly LanReplica[]
  /** Waits until every replica serves and every sidecar has joined the group. */
  ready(): Promise<void>
  stop(): Promise<void>
}

/** Starts a cluster with one replica per host. `extraArgs` are passed to every replica. */
export function startLanCluster(
  folder: string,
  hosts: readonly Host[],
  extraArgs: readonly string[],
): LanCluster {
  mkdirSync(folder, { recursive: true })
  const keyFile = join(folder, 'network.key')
  writeNetworkKey(keyFile)
  const members = hosts.map(({ address4 }, i) => `r${i}=${address4}:${REPLICA_PORT}`).join(',')
  const sidecar = (name: string, host: Host): Program =>
    startProgram(
      skepCommandOnHost(
        host,
        ...['multicast', '--interface', 'eth0', '--network-key-file', keyFile, '--log-format', 'json'],
        ...['--health-host', host.address4, '--health-port', String(HEALTH_PORT)],
      ),
      { log: join(folder, `${name}-sidecar.log`) },
    )
  const replicas = hosts.map((host, i): LanReplica => {
    const name = `r${i}`
    const tracker = startTracker({
      dataDir: join(folder, name),
      log: join(folder, `${name}.log`),
      udpPort: UDP_PORT,
      httpPort: HTTP_PORT,
      hosts: ['0.0.0.0', '::'],
      commandPrefix: host.enter,
      extraFlags: [
        ...['--name', name, '--network-key-file', keyFile, '--control-port', '8169', '--memory', '64MiB'],
        ...['--udp-workers', '1', '--replica-host', host.address4, '--replica-port', String(REPLICA_PORT)],
        ...['--replica-address', `${host.address4}:${REPLICA_PORT}`],
        ...(hosts.length > 1 ? ['--initial-members', members] : []),
        ...extraArgs,
      ],
    })
    return { name, host, tracker, sidecar: sidecar(name, host) }
  })
  return {
    replicas,
    async ready() {
      await Promise.all(replicas.map(({ tracker, host }) => waitForTrackerReady(tracker, host.address4)))
      for (const { name, host } of replicas)
        await until(`the sidecar of ${name} is ready`, READY_TIMEOUT_MS, () =>
          httpGet(`http://${host.address4}:${HEALTH_PORT}/readyz`),
        )
    },
    async stop() {
      await Promise.all(replicas.map(async ({ sidecar: one }) => one.stop()))
      await Promise.all(replicas.map(({ tracker }) => tracker.program.stop()))
    },
  }
}
