// Implements `skep ctl doctor`, which checks the deployment, the replica and its host for common problems and
// suggests a fix for each. It changes nothing.

import { lookup } from 'node:dns/promises'
import { readdirSync } from 'node:fs'
import { statfs } from 'node:fs/promises'
import { isIP } from 'node:net'
import { Code, ConnectError } from '@connectrpc/connect'
import { FAILURE, OK } from '@skep/runtime/exit-codes.ts'
import { IS_WINDOWS } from '@skep/runtime/platform.ts'
import { type Member, State, type StatusResponse } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { describeHealth, type Health, healthOf } from '@skep/wire/tracker/health.ts'
import type { ClusterClient } from '../../admin/client/client.ts'
import { networkKeyPath, readNetworkKeys } from '../../admin/keys/network-key.ts'
import type { TrackerConfig } from '../../config/options.ts'
import { parseMemberAddress } from '../../consensus/directory/directory.ts'
import { openFileShares } from '../../threads/open-files.ts'
import {
  type DoctorFinding,
  failureFinding,
  formatFindings,
  goodFinding,
  readFileOrNull,
  readNumberFileOrNull,
  warningFinding,
} from './check-result.ts'
import {
  checkClock,
  checkConntrack,
  checkDiskSync,
  checkMemory,
  mtuFinding,
  receiveBufferFinding,
} from './host-checks.ts'
import { fetchHealth } from './status.ts'
import type { CtlContext, CtlSubcommand } from './subcommand.ts'

export const DOCTOR_COMMANDS: readonly CtlSubcommand[] = [
  {
    name: 'doctor',
    targetsOneReplica: () => true,
    summary: 'Check all shards, the replica and this machine for problems.',
    runsWithoutNetworkKey: () => true,
    run: runDoctor,
  },
]

/** The doctor warns if the data directory's disk has less free space than this. */
const MIN_FREE_DISK_BYTES = 1024 ** 3
/**
 * The doctor warns if resolving a member's host name takes longer, since that delays every new connection.
 */
const DNS_LOOKUP_WARNING_MS = 1000
/**
 * If more than this fraction of announces comes from private addresses, a proxy or NAT is probably hiding the
 * clients.
 */
const MAX_PRIVATE_ANNOUNCE_FRACTION = 0.5

async function runDoctor({ client, config, printResult }: CtlContext): Promise<number> {
  const findings = await runChecks(config, client)
  printResult(findings, formatFindings(findings))
  return findings.some(({ verdict }) => verdict === 'bad') ? FAILURE : OK
}

/** Hint for authentication problems. The token is derived from the network key. */
const NETWORK_KEY_HINT = "set --network-key-file to the replica's key, or --data-dir to its data directory"

async function runChecks(config: TrackerConfig, client: ClusterClient): Promise<DoctorFinding[]> {
  const status = await client.status({}, { timeoutMs: 5000 }).catch((error: unknown) => error as Error)
  const report = status instanceof Error ? null : status
  return [
    healthFinding(report === null ? healthOf() : await fetchHealth(client)),
    goodFinding(`Node ${process.versions.node}`),
    ...(status instanceof Error ? [controlApiErrorFinding(config, status)] : checkReplica(status)),
    ...(report === null
      ? []
      : [...checkClientIpsPreserved(report), ...(await checkMemberConnections(report))]),
    receiveBufferFinding(readNumberFileOrNull('/proc/sys/net/core/rmem_max')),
    checkConntrack(),
    mtuFinding(readInterfaceMtus()),
    await checkNetworkKey(config),
    await checkFreeDiskSpace(config),
    await checkDiskSync(config.dataDir),
    checkClock(),
    checkOpenFileLimit(config),
    checkMemory(report?.table === undefined ? null : Number(report.table.capacityBytes)),
  ]
}

function healthFinding(health: Health): DoctorFinding {
  const [summary, ...problems] = describeHealth(health)
  const message = `health: ${summary}`
  return health.state === 'healthy' ? goodFinding(message) : failureFinding(message, problems.join('; '))
}

export function controlApiErrorFinding(
  config: Pick<TrackerConfig, 'controlHost' | 'controlPort'>,
  error: Error,
): DoctorFinding {
  const reason = error instanceof ConnectError ? error.rawMessage : String(error)
  const where = `the control API at ${config.controlHost} port ${config.controlPort}`
  if (error instanceof ConnectError && error.code === Code.Unauthenticated)
    return failureFinding(`${where} rejected the token: ${reason}`, NETWORK_KEY_HINT)
  return failureFinding(
    `no response from ${where}: ${reason}`,
    'start the replica, or set --control-host, --control-port and --data-dir',
  )
}

export function checkReplica({ name, state, warnings, notReady }: StatusResponse): DoctorFinding[] {
  const reason = notReady === '' ? '' : ` (${notReady})`
  const serving =
    state === State.SERVING
      ? goodFinding(`replica ${name} is serving announces`)
      : failureFinding(
          `replica ${name} is ${State[state].toLowerCase()} and not serving announces${reason}`,
          "check the replica's log and skep ctl status",
        )
  return [serving, ...warnings.map((warning) => warningFinding(warning, ''))]
}

/** Checks whether NAT or a proxy hides client addresses, unless the replica's warnings name the proxy. */
export function checkClientIpsPreserved({ load, warnings }: StatusResponse): DoctorFinding[] {
  const [all, privateCount] = [Number(load?.announces ?? 0n), Number(load?.announcesPrivate ?? 0n)]
  const isNamed = load?.sharedAddress || warnings.some((warning) => warning.includes('X-Forwarded-For'))
  if (all === 0 || isNamed) return []
  const message = `${privateCount} of ${all} announces came from private addresses`
  return privateCount <= all * MAX_PRIVATE_ANNOUNCE_FRACTION
    ? [goodFinding(message)]
    : [
        warningFinding(
          `${message}: unless the clients are on the local network, a proxy or NAT hides their addresses and peers cannot reach each other`,
          'preserve client addresses with host networking, externalTrafficPolicy: Local, or a proxy that reports them',
        ),
      ]
}

/** Checks the connections to the other members and the resolution of their host names. */
export async function checkMemberConnections(
  { raft }: Pick<StatusResponse, 'raft'>,
  find: (host: string) => Promise<unknown> = (host) => lookup(host),
): Promise<DoctorFinding[]> {
  const others = (raft?.members ?? []).filter((m) => !m.self)
  if (others.length === 0) return []
  const disconnected = others.filter((m) => m.connection !== 'connected')
  const connectionFindings = disconnected.map((m) =>
    failureFinding(
      `${m.name || m.id} (${m.address}) is not connected${m.connection === '' ? '' : ` (${m.connection})`}: ${m.connectionDetail}`,
      'check that it is running, is reachable at that address and has the same network key',
    ),
  )
  if (disconnected.length === 0)
    connectionFindings.push(goodFinding(`connected to ${others.map((m) => m.name).join(', ')}`))
  return [...connectionFindings, ...(await Promise.all(others.flatMap((m) => checkHostname(m, find)))).flat()]
}

function checkHostname(
  { address }: Member,
  find: (host: string) => Promise<unknown>,
): Promise<DoctorFinding[]>[] {
  const host = parseMemberAddress(address)?.host ?? ''
  if (host === '' || isIP(host) !== 0) return []
  const sinceMs = performance.now()
  return [
    find(host).then(
      () => {
        const ms = performance.now() - sinceMs
        return ms <= DNS_LOOKUP_WARNING_MS
          ? []
          : [warningFinding(`resolving ${host} takes ${(ms / 1000).toFixed(1)} s`, 'check the DNS server')]
      },
      (error: NodeJS.ErrnoException) => [
        failureFinding(
          `cannot resolve the member host name ${host} (${error.code ?? error.message})`,
          "check its DNS record, or that replica's --replica-address",
        ),
      ],
    ),
  ]
}

function readInterfaceMtus(): [string, number][] {
  try {
    return readdirSync('/sys/class/net')
      .filter(
        (name) => name !== 'lo' && readFileOrNull(`/sys/class/net/${name}/operstate`)?.trim() !== 'down',
      )
      .flatMap((name): [string, number][] => {
        const mtu = readNumberFileOrNull(`/sys/class/net/${name}/mtu`)
        return mtu === null ? [] : [[name, mtu]]
      })
  } catch {
    return []
  }
}

async function checkNetworkKey(config: TrackerConfig): Promise<DoctorFinding> {
  const path = networkKeyPath(config.dataDir, config.networkKeyFile)
  try {
    const { keys, modeAndOwner } = await readNetworkKeys(path)
    // Group read access is allowed, because Kubernetes mounts Secrets that way for non-root pods.
    if (!IS_WINDOWS && (modeAndOwner.mode & 0o027) !== 0)
      return warningFinding(`network key ${path} is readable by other users`, `chmod 640 ${path}`)
    return goodFinding(`network key ${path}${keys.length === 1 ? '' : `, a file with ${keys.length} keys`}`)
  } catch (error) {
    return warningFinding((error as Error).message, NETWORK_KEY_HINT)
  }
}

async function checkFreeDiskSpace(config: TrackerConfig): Promise<DoctorFinding> {
  try {
    const { bavail, bsize } = await statfs(config.dataDir)
    const free = bavail * bsize
    const message = `${Math.floor(free / 1024 ** 2)} MiB free under ${config.dataDir}`
    return free >= MIN_FREE_DISK_BYTES
      ? goodFinding(message)
      : warningFinding(
          message,
          'new peers cannot be stored on a full disk; keep several times --snapshot-log-size free',
        )
  } catch {
    return warningFinding(
      `data directory ${config.dataDir} does not exist`,
      "set --data-dir to the replica's data directory",
    )
  }
}

function checkOpenFileLimit({ maxHttpConnections }: TrackerConfig): DoctorFinding {
  const { httpPort: allowed, webSockets } = openFileShares()
  if (!Number.isFinite(allowed)) return warningFinding('the open file limit is unknown on this system', '')
  if (allowed >= maxHttpConnections)
    return goodFinding(
      `the open file limit allows ${allowed} HTTP connections, of which ${webSockets} can be WebSockets`,
    )
  return warningFinding(
    `the open file limit allows only ${allowed} HTTP connections, fewer than --max-http-connections`,
    'raise it with ulimit -n 65536, or with LimitNOFILE= in the systemd unit',
  )
}
