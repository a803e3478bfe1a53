// Starts the external load generator (external-load.ts) as a child process and requests reports from it, with
// timeouts.

import { spawn } from 'node:child_process'
import { createInterface } from 'node:readline'
import type { Command, Report } from './external-load.ts'

const RESPONSE_TIMEOUT_MS = 20_000
const CHECK_MS = 120_000

export type Outside = {
  /** Returns the statistics so far and starts a new measurement period. */
  mark(): Promise<Report>
  /** Discards cached connection IDs. Use this after the cluster was replaced. */
  forget(): Promise<Report>
  report(): Promise<Report>
  /** Queries every swarm and checks that all acknowledged announces are present. */
  check(): Promise<Report>
  stop(): void
}

/** Starts the load generator. `enter` is a command prefix that runs it on another host. */
export function startOutside(
  enter: readonly string[],
  env: NodeJS.ProcessEnv,
  options: Readonly<Record<string, string>>,
): Outside {
  const program = new URL('./external-load.ts', import.meta.url).pathname
  const flags = Object.entries(options).flatMap(([name, value]) => [`--${name}`, value])
  const command = [...enter, process.execPath, program, ...flags]
  const child = spawn(command[0]!, command.slice(1), { env, stdio: ['pipe', 'pipe', 'inherit'] })
  const waiting: { done: (report: Report) => void; failed: (error: Error) => void }[] = []
  let ended: Error | undefined
  const end = (error: Error): void => {
    ended ??= error
    for (const { failed } of waiting.splice(0)) failed(error)
  }
  child.stdin.on('error', () => {})
  child.once('error', end)
  child.once('exit', (code) => end(new Error(`the users outside ended with ${code}`)))
  createInterface({ input: child.stdout }).on('line', (line) => waiting.shift()?.done(JSON.parse(line)))
  const send = (what: Command['do'], timeoutMs: number): Promise<Report> =>
    new Promise((done, failed) => {
      if (ended !== undefined) return failed(ended)
      const timer = setTimeout(() => failed(new Error(`the users outside do not answer ${what}`)), timeoutMs)
      waiting.push({
        done: (report) => {
          clearTimeout(timer)
          done(report)
        },
        failed: (error) => {
          clearTimeout(timer)
          failed(error)
        },
      })
      child.stdin.write(`${JSON.stringify({ do: what } satisfies Command)}\n`)
    })
  return {
    mark: () => send('mark', RESPONSE_TIMEOUT_MS),
    forget: () => send('forget', RESPONSE_TIMEOUT_MS),
    report: () => send('report', RESPONSE_TIMEOUT_MS),
    check: () => send('check', CHECK_MS),
    // The child exits, with its own children, when its stdin closes. That also happens if this process is
    // killed.
    stop: () => void child.stdin.end(),
  }
}
