// Starts a cluster of real replica processes on loopback for benchmarks, and queries and restarts its
// members.

import { hkdfSync, randomBytes } from 'node:crypto'
import { mkdirSync, mkdtempSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { freePort, type Server, startServer } from '../common/processes.ts'

const HOST = '127.0.0.1'
const READY_MS = 60_000
const REQUEST_TIMEOUT_MS = 5000
const OWN_TREE = fileURLToPath(new URL('../../..', import.meta.url))

export type Member = {
  readonly name: string
  readonly udp: number
  readonly http: number
  readonly control: number
  readonly command: readonly string[]
  readonly log: string
  server: Server
}

export type Cluster = {
  readonly members: readonly Member[]
  readonly folder: string
  readonly token: string
  readonly options: { readonly cwd: string; readonly env: NodeJS.ProcessEnv }
}

export const pidsOf = ({ members }: Cluster): number[] => members.map(({ server }) => server.pid)

/**
 * Returns the environment without SKEP_* variables, which could change the configuration or be rejected as
 * unknown.
 */
const cleanEnvironment = (): NodeJS.ProcessEnv =>
  Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith('SKEP_')))

/**
 * Starts `count` replicas from the checkout `tree` and waits until all serve. A count of 1 starts a
 * standalone tracker.
 */
export async function openCluster(
  folder: string,
  count: number,
  extraArgs: readonly string[] = [],
  tree = OWN_TREE,
): Promise<Cluster> {
  const clusterDir = mkdtempSync(join(folder, `cluster-of-${count}-`))
  const key = randomBytes(32).toString('hex')
  const keyFile = join(clusterDir, 'network.key')
  writeFileSync(keyFile, `${key}\n`, { mode: 0o600 })
  const options = { cwd: clusterDir, env: cleanEnvironment() }
  const ports: number[][] = []
  for (let i = 0; i < count; i++)
    ports.push([await freePort(), await freePort(), await freePort(), await freePort()])
  const initial = ports.map((list, i) => `r${i}=${HOST}:${list[3]}`).join(',')
  const members = ports.map(([udp, http, control, replica], i): Member => {
    const name = `r${i}`
    mkdirSync(join(clusterDir, name))
    const command = [
      ...[
        process.execPath,
        join(tree, 'skep.ts'),
        'tracker',
        '--name',
        name,
        '--host',
        HOST,
        '--udp-port',
        String(udp),
      ],
      ...['--http-port', String(http), '--control-port', String(control), '--network-key-file', keyFile],
      ...['--data-dir', join(clusterDir, name), '--udp-workers', '1', '--peer-details', 'off'],
      ...['--memory', '1GiB', '--log-level', 'warn', '--replica-port', String(replica)],
      // Load from a few addresses would be treated as a flood.
      ...['--flood-threshold', '0'],
      // Keep leadership where it is, because some measurements target the leader.
      ...(count > 1 ? ['--initial-members', initial, '--replica-host', HOST, '--prefer-highest', 'off'] : []),
      ...extraArgs,
    ]
    const log = join(clusterDir, `${name}.log`)
    const server = startServer(command, { ...options, log })
    return { name, udp: udp!, http: http!, control: control!, command, log, server }
  })
  const token = Buffer.from(hkdfSync('sha256', key, '', 'skep control api v1', 32)).toString('base64url')
  const cluster = { members, folder: clusterDir, token, options }
  await ready(cluster)
  return cluster
}

export async function stopCluster(cluster: Cluster): Promise<void> {
  await Promise.all(cluster.members.map(({ server }) => server.stop()))
}

export function restart(cluster: Cluster, member: Member): void {
  member.server = startServer(member.command, { ...cluster.options, log: member.log })
}

const get = (member: Member, path: string): Promise<Response | undefined> =>
  fetch(`http://${HOST}:${member.http}${path}`, { signal: AbortSignal.timeout(REQUEST_TIMEOUT_MS) }).catch(
    () => undefined,
  )

/** Waits until all replicas serve. Throws if one exits. */
export async function ready(cluster: Cluster): Promise<void> {
  const until = performance.now() + READY_MS
  for (const member of cluster.members)
    for (;;) {
      if (!member.server.alive()) throw new Error(`${member.name} ${await member.server.ended}`)
      const stats = await statsOf(member)
      if (stats?.serving === true) break
      if (performance.now() > until)
        throw new Error(`${member.name} was not ready within ${READY_MS / 1000} s`)
      await sleep(50)
    }
}

export type Stats = {
  readonly role: string
  readonly serving: boolean
  readonly peers: number
  readonly log: { readonly bytes: number; readonly applied: number; readonly commit: number }
  readonly events: Record<string, number>
}

export async function statsOf(member: Member): Promise<Stats | undefined> {
  const response = await get(member, '/stats')
  return response?.ok === true ? ((await response.json()) as Stats) : undefined
}

/** Returns the serving leader, or undefined if there is none at the moment. */
export async function leaderOf(cluster: Cluster): Promise<Member | undefined> {
  for (const member of cluster.members)
    if (member.server.alive()) {
      const stats = await statsOf(member)
      if (stats?.role === 'leader' && stats.serving) return member
    }
  return undefined
}

export async function untilLeader(cluster: Cluster): Promise<Member> {
  const until = performance.now() + READY_MS
  for (;;) {
    const leader = await leaderOf(cluster)
    if (leader !== undefined) return leader
    if (performance.now() > until) throw new Error(`nobody led within ${READY_MS / 1000} s`)
    await sleep(50)
  }
}

/** Returns the value of the first series in /metrics with this name whose line contains `label`, or NaN. */
export async function metricOf(member: Member, name: string, label = ''): Promise<number> {
  const response = await get(member, '/metrics')
  const text = response?.ok === true ? await response.text() : ''
  const line = text.split('\n').find((each) => each.startsWith(name) && each.includes(label))
  return Number(line?.split(' ').at(-1) ?? Number.NaN)
}

/** Calls a control API method. Throws with the response body if the call fails. */
export async function control(
  cluster: Cluster,
  member: Member,
  call: string,
  request: object,
): Promise<void> {
  const response = await fetch(`http://${HOST}:${member.control}/skep.cluster.v1.Cluster/${call}`, {
    method: 'POST',
    headers: { authorization: `Bearer ${cluster.token}`, 'content-type': 'application/json' },
    body: JSON.stringify(request),
    signal: AbortSignal.timeout(20_000),
  })
  const text = await response.text()
  if (!response.ok) throw new Error(`${call}: ${text.slice(0, 200)}`)
}
