// Starts a single tracker or a three-replica cluster on free loopback ports, through the normal command line,
// and returns what clients need to connect.

import { spawnSync } from 'node:child_process'
import { mkdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { bareEnvironment } from '@skep/testing/harness/environment.ts'
import { freePortSeries } from '@skep/testing/harness/ports.ts'
import { type Program, startProgram } from '@skep/testing/harness/processes.ts'
import { skepCommand } from '@skep/testing/harness/skep.ts'
import { LOCAL_FLAGS } from '@skep/testing/harness/tracker.ts'
import { deriveSwarmListingToken } from '@skep/tracker/admin/keys/network-key.ts'

const READY_TIMEOUT_MS = 60_000

export type RunningTracker = {
  readonly url: string
  readonly controlPort: number
  readonly dataDir: string
  /** A token that may list swarms. */
  readonly token: string
  stop(): Promise<void>
}

function startSkep(folder: string, ...args: readonly string[]): Program {
  mkdirSync(folder, { recursive: true })
  const command = skepCommand([...args, `--data-dir=${folder}/data`, ...LOCAL_FLAGS, '--memory=32MiB'])
  return startProgram(command, { log: join(folder, 'log'), env: bareEnvironment() })
}

const readListingToken = (dataDir: string): string =>
  deriveSwarmListingToken(readFileSync(join(dataDir, 'network.key'), 'utf8').trim())

export async function startSingleTracker(folder: string): Promise<RunningTracker> {
  const program = startSkep(folder, 'tracker', '--log-format=json', '--peer-details=on')
  const found = await program.waitForLog(/^.*"msg":"serving".*$/m, READY_TIMEOUT_MS)
  const { http, control } = JSON.parse(found[0]) as { http: number; control: number }
  const dataDir = join(folder, 'data')
  return {
    url: `http://127.0.0.1:${http}`,
    controlPort: control,
    dataDir,
    token: readListingToken(dataDir),
    stop: () => program.stop(),
  }
}

export type Replica = {
  readonly http: number
  /** Kills the replica with SIGKILL, to simulate a lost machine. */
  kill(): void
}

/** Runs `skep start --replicas 3`. The replicas are its child processes and exit with it. */
export async function startCluster(folder: string) {
  const own = [`--replica-port=${await freePortSeries()}`, '--keepalive=300ms', '--prefer-highest=off']
  const program = startSkep(folder, 'start', '--replicas=3', ...own)
  const { input } = await program.waitForLog(/Ctrl-C to stop all replicas/, READY_TIMEOUT_MS)
  const replicas = parseReplicaTable(input).map((row): Replica => {
    const pid = Number(row.get('process'))
    return { http: Number(row.get('HTTP')), kill: () => killChild(program.pid, pid) }
  })
  const dataDir = join(folder, 'data')
  if (replicas.length !== 3) throw new Error(`expected three replicas in: ${input}`)
  return { replicas, dataDir, token: readListingToken(dataDir), stop: () => program.stop() }
}

/** Parses the replica table in the command's output into one map per row, keyed by column title. */
function parseReplicaTable(text: string): ReadonlyMap<string, string>[] {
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
  if (!Number.isSafeInteger(pid) || pid <= 1) throw new Error(`process ${pid} is not a replica`)
  const ps = spawnSync('ps', ['-o', 'ppid=', '-p', String(pid)], { encoding: 'utf8' })
  if (parent <= 1 || Number(ps.stdout) !== parent)
    throw new Error(`refusing to kill process ${pid}: it is not a child of the cluster process ${parent}`)
  process.kill(pid, 'SIGKILL')
}
