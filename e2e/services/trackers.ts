// Starts a single tracker or a three-replica cluster on free loopback ports, through the normal command line,
// and returns what clients need to connect.

import { spawnSync } from 'node:child_process'
import { mkdirSync, readFileSync } from 'node:fs'
import { createServer } from 'node:net'
import { join } from 'node:path'
import { bareEnvironment } from '@skep/testing/harness/environment.ts'
import { type Program, startProgram, until } from '@skep/testing/harness/processes.ts'
import { THIS_TREE } from '@skep/testing/harness/release.ts'
import { listingToken } from '@skep/tracker/admin/keys/network-key.ts'

const READY_MS = 60_000
const FREE = ['--host=127.0.0.1', '--udp-port=0', '--http-port=0', '--control-port=0', '--memory=32MiB']
const PORTS = ['--health-port=0', '--proxied-udp-port=0', '--udp-workers=1']

export type RunningTracker = {
  readonly url: string
  readonly controlPort: number
  readonly dataDir: string
  /** A token that may list swarms. */
  readonly token: string
  stop(): Promise<void>
}

/** Returns the command line that runs `skep` with these arguments. */
export const skepCommand = (...args: readonly string[]): string[] => [
  THIS_TREE.node,
  join(THIS_TREE.root, 'skep.ts'),
  ...args,
]

function start(folder: string, ...args: readonly string[]): { program: Program; text: () => string } {
  mkdirSync(folder, { recursive: true })
  const log = join(folder, 'log')
  const command = skepCommand(...args, `--data-dir=${folder}/data`, ...FREE, ...PORTS)
  const program = startProgram(command, { log, env: bareEnvironment() })
  const text = (): string => readFileSync(log, 'utf8')
  return { program, text }
}

const tokenOf = (dataDir: string): string =>
  listingToken(readFileSync(join(dataDir, 'network.key'), 'utf8').trim())

export async function serve(folder: string): Promise<RunningTracker> {
  const { program, text } = start(folder, 'tracker', '--log-format=json', '--peer-details=on')
  const found = await until('the tracker answers', READY_MS, () => {
    if (program.ended() !== undefined) throw new Error(`the tracker ended: ${text()}`)
    return /^.*"msg":"answering".*$/m.exec(text()) ?? undefined
  })
  const { http, control } = JSON.parse(found[0]) as { http: number; control: number }
  const dataDir = join(folder, 'data')
  return {
    ...{ url: `http://127.0.0.1:${http}`, controlPort: control, dataDir, token: tokenOf(dataDir) },
    stop: () => program.stop(),
  }
}

export type Replica = {
  readonly http: number
  /** Kills the replica with SIGKILL, to simulate a lost machine. */
  kill(): void
}

/** Runs `skep start --replicas 3`. The replicas are its child processes and exit with it. */
export async function serveCluster(folder: string) {
  const own = [`--replica-port=${await freePortSeries()}`, '--keepalive=300ms', '--prefer-highest=off']
  const { program, text } = start(folder, 'start', '--replicas=3', ...own)
  await until('the cluster runs', READY_MS, () => {
    if (program.ended() !== undefined) throw new Error(`the cluster ended: ${text()}`)
    return /Ctrl-C stops all of them/.test(text()) || undefined
  })
  const replicas = rowsOf(text()).map((row): Replica => {
    const pid = Number(row.get('process'))
    return { http: Number(row.get('HTTP')), kill: () => killChild(program.pid, pid) }
  })
  const dataDir = join(folder, 'data')
  if (replicas.length !== 3) throw new Error(`not three replicas in: ${text()}`)
  return { replicas, dataDir, token: tokenOf(dataDir), stop: () => program.stop() }
}

/** Parses the replica table in the command's output into one map per row, keyed by column title. */
function rowsOf(text: string): ReadonlyMap<string, string>[] {
  const cells = (line: string): string[] => line.trim().split(/\s+/)
  const lines = text.split('\n')
  const titles = cells(lines.find((line) => /^ +replica +.*process/.test(line)) ?? '')
  return lines
    .filter((line) => /^ +r\d +\d/.test(line))
    .map((line) => new Map(cells(line).map((cell, i) => [titles[i] ?? '', cell])))
}

/**
 * Kills `pid` only after verifying that it is a child of `parent`, because the PID was parsed from log
 * output.
 */
function killChild(parent: number, pid: number): void {
  if (!Number.isSafeInteger(pid) || pid <= 1) throw new Error(`${pid} is no process of a replica`)
  const ps = spawnSync('ps', ['-o', 'ppid=', '-p', String(pid)], { encoding: 'utf8' })
  if (parent <= 1 || Number(ps.stdout) !== parent)
    throw new Error(`process ${pid} is no child of the cluster's, ${parent}: it is not killed`)
  process.kill(pid, 'SIGKILL')
}

/** Returns a free port for which port + 10 and port + 20 are also free. */
async function freePortSeries(): Promise<number> {
  for (;;) {
    const first = 20_000 + Math.floor(Math.random() * 10_000)
    const tried = await Promise.all([first, first + 10, first + 20].map(isFree))
    if (tried.every(Boolean)) return first
  }
}

const isFree = (port: number): Promise<boolean> =>
  new Promise((resolve) => {
    const server = createServer()
    server.once('error', () => resolve(false))
    server.listen(port, '127.0.0.1', () => server.close(() => resolve(true)))
  })
