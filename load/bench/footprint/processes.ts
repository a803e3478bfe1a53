// Starts the trackers, agents and commands of the footprint benchmark, and reads their cost from /proc.

import { mkdtempSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { type Program, runProgram, startProgram } from '@skep/testing/harness/processes.ts'
import { nodeExecutableForCheckout, trackerFlagsForCheckout } from '../common/checkout.ts'

const READY_TIMEOUT_MS = 120_000
/** The unit of the CPU times in /proc/PID/stat (USER_HZ). */
const TICKS_PER_SECOND = 100

export type Checkout = { readonly root: string; readonly skep: string[]; readonly env: NodeJS.ProcessEnv }

export type Server = {
  readonly program: Program
  /** CPU time of all threads and child processes until the server logged that it is ready. */
  readonly startupCpuSeconds: number
  /** Arguments of `skep` for a command that reads the server's state. */
  readonly statusArgs: string[]
  readonly udpPort: number
}

/** `compileCache` is the value of NODE_COMPILE_CACHE, or null to leave it unset. */
export const openCheckout = (root: string, compileCache: string | null): Checkout => ({
  root,
  skep: [nodeExecutableForCheckout(root), join(root, 'skep.ts')],
  env: { PATH: process.env.PATH, ...(compileCache === null ? {} : { NODE_COMPILE_CACHE: compileCache }) },
})

/** Returns the CPU seconds of a process, and of its children that have ended. */
function cpuSecondsOf(pid: number): { own: number; children: number } {
  const fields = readFileSync(`/proc/${pid}/stat`, 'utf8').split(') ').at(-1)!.split(' ')
  const [user, system, childUser, childSystem] = fields.slice(11, 15).map((n) => Number(n) / TICKS_PER_SECOND)
  return { own: user! + system!, children: childUser! + childSystem! }
}

/** Returns the anonymous resident memory in MB (10^6 bytes). Neither server has child processes. */
export const anonymousMegabytes = ({ program }: Server): number =>
  (Number(/RssAnon:\s+(\d+)/.exec(readFileSync(`/proc/${program.pid}/status`, 'utf8'))![1]) * 1024) / 1e6

/** Runs a `skep` command and returns its CPU seconds. No other child process may end meanwhile. */
export async function runCommand({ skep, env }: Checkout, args: readonly string[]): Promise<number> {
  const before = cpuSecondsOf(process.pid).children
  const { code, out, err } = await runProgram([...skep, ...args], { env, timeoutMs: 300_000 })
  if (code !== 0) throw new Error(`skep ${args.join(' ')} ended with ${code}: ${out}${err}`)
  return cpuSecondsOf(process.pid).children - before
}

/** Starts a server with a new data directory in `folder`, and waits until it is ready. */
export async function startServer(
  kind: 'tracker' | 'agent',
  checkout: Checkout,
  folder: string,
): Promise<Server> {
  const cwd = mkdtempSync(join(folder, `${kind}-`))
  const dataDir = ['--data-dir', join(cwd, 'data')]
  const command = [...checkout.skep, kind, ...dataDir, '--control-port=0', ...flagsOf(kind, checkout.root)]
  const program = startProgram(command, { log: join(cwd, 'log'), cwd, env: checkout.env, detached: false })
  // Older trackers log "answering" instead of "serving".
  const [line] = await program.waitForLog(/^.*"msg":"(serving|answering|ready)".*\n/m, READY_TIMEOUT_MS)
  const { own, children } = cpuSecondsOf(program.pid)
  const { control, udp } = JSON.parse(line)
  const statusArgs = kind === 'tracker' ? ['ctl', 'status', `--control-port=${control}`] : ['agent', 'list']
  return { program, startupCpuSeconds: own + children, statusArgs: [...statusArgs, ...dataDir], udpPort: udp }
}

/** Returns the flags that keep a server's traffic on loopback. */
function flagsOf(kind: 'tracker' | 'agent', root: string): string[] {
  if (kind === 'tracker')
    return trackerFlagsForCheckout(root, {
      host: '127.0.0.1',
      ...Object.fromEntries(['udp', 'http', 'health', 'proxied-udp'].map((name) => [`${name}-port`, '0'])),
      'udp-workers': '1',
      'flood-threshold': '0',
    })
  const mapsPorts = readFileSync(join(root, 'docs/agent-options.md'), 'utf8').includes('--port-mapping')
  const flags = ['--listen-host=127.0.0.1', '--listen-port=0', '--dht=off', '--lsd=off']
  return mapsPorts ? [...flags, '--port-mapping=off'] : flags
}
