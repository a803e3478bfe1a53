// Pins a benchmark's load generator to the last CPU core, so that it does not compete with the server.
// Requires Linux, taskset and at least two cores.

import { spawn, spawnSync } from 'node:child_process'
import { cpus } from 'node:os'
import type { ProgramOptions } from '@skep/testing/harness/processes.ts'
import { hasProgram, type Program, startProgram } from '@skep/testing/harness/processes.ts'

/** Flag that marks the re-executed, pinned process. */
export const PINNED_FLAG = '--pinned'

export const canPinToCore = (): boolean =>
  process.platform === 'linux' && cpus().length > 1 && hasProgram('taskset')

/**
 * Re-executes `program` on the last core and returns its exit code. `priority` also gives it a new session
 * with a higher scheduler weight.
 */
export function rerunPinnedToCore(
  program: string,
  args: readonly string[],
  priority = false,
): Promise<number> {
  // availableParallelism() would return 1 in a process that is already pinned.
  const core = String(cpus().length - 1)
  return runInForeground(['taskset', '-c', core, process.execPath, program, PINNED_FLAG, ...args], priority)
}

/** Runs a command in the foreground and returns its exit code. `priority` raises its scheduler weight. */
export function runInForeground(own: readonly string[], priority: boolean): Promise<number> {
  const raise = 'echo -17 > /proc/self/autogroup 2>/dev/null; exec "$@"'
  const command = priority ? ['setsid', '-w', 'sh', '-c', raise, 'sh', ...own] : own
  const child = spawn(command[0]!, command.slice(1), { stdio: 'inherit' })
  for (const signal of ['SIGINT', 'SIGTERM'] as const) process.on(signal, () => child.kill(signal))
  return new Promise((done) => child.once('exit', (code) => done(code ?? 1)))
}

/** Lets this process and its future children use all cores again. */
export function unpinFromCore(): void {
  if (canPinToCore()) spawnSync('taskset', ['-a', '-c', '-p', `0-${cpus().length - 1}`, String(process.pid)])
}

/** Starts a server in the benchmark's own session. `cores` is a CPU list for taskset. */
export const startServer = (
  command: readonly string[],
  { cores, ...options }: ProgramOptions & { readonly cores?: string | undefined },
): Program =>
  startProgram(cores === undefined ? command : ['taskset', '-c', cores, ...command], {
    ...options,
    detached: false,
  })

/** Pins this process to core 1 and returns core 0 for the server. Returns undefined if it cannot pin. */
export function pinInPlace(): string | undefined {
  if (!canPinToCore()) return undefined
  spawnSync('taskset', ['-a', '-c', '-p', '1', String(process.pid)], { stdio: 'ignore' })
  return '0'
}
