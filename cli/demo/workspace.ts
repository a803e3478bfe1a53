// The demo's temporary directory and child processes. A helper process creates the directory and knows every
// child. When the demo ends, even by SIGKILL, the helper kills the children and deletes the directory.

import { appendFileSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { ExitError } from '@skep/runtime/command.ts'
import { IO, OK } from '@skep/runtime/exit-codes.ts'
import { catchSignals } from '@skep/runtime/signals.ts'
import { type Child, formatExit, spawnSkep } from '../start/child.ts'

/** The only argument of `skep demo` in the helper process. */
export const HELPER_ARGUMENT = '--cleanup-helper'
const RESTART_DELAY_MS = 5000

/** The demo sends this to the helper whenever a child has started or ended. */
type RunningChildren = { readonly pids: readonly number[] }

export class Workspace {
  readonly dir: string
  /** The file with the output of all children. */
  readonly logFile: string
  private readonly helper: Child
  private readonly pids = new Set<number>()
  private readonly closing = new AbortController()
  /** Aborts when the workspace closes. */
  readonly signal = this.closing.signal

  private constructor(helper: Child, dir: string) {
    this.helper = helper
    this.dir = dir
    this.logFile = join(dir, 'demo.log')
  }

  /** Rejects with an `ExitError` if the directory cannot be created. */
  static async open(): Promise<Workspace> {
    let lastLine = ''
    const helper = spawnSkep<string>(['demo', HELPER_ARGUMENT], (line) => (lastLine = line))
    const dir = await Promise.race([helper.ready, helper.exited])
    if (typeof dir === 'string') return new Workspace(helper, dir)
    throw new ExitError(lastLine.replace(/^skep: /, '') || `the demo's helper ended: ${formatExit(dir)}`, IO)
  }

  /**
   * Starts `skep ARGS` without the user's `SKEP_*` options. The child registers itself in this directory,
   * so the user's commands still find their own Skep. Throws if the workspace has closed.
   */
  spawn<Ready>(args: readonly string[], variables: NodeJS.ProcessEnv = {}): Child<Ready> & LastLine {
    this.signal.throwIfAborted()
    const inherited = Object.entries(process.env).filter(([name]) => !/^SKEP_(?!NO_NATIVE$)/.test(name))
    const env = { ...Object.fromEntries(inherited), XDG_STATE_HOME: this.dir, ...variables }
    let lastLine = ''
    const child = spawnSkep<Ready>(args, (line) => this.log((lastLine = line)), env)
    const { pid } = child.process
    if (pid !== undefined) {
      this.pids.add(pid)
      this.sendPids()
      child.process.once('exit', () => {
        this.pids.delete(pid)
        this.sendPids()
      })
    }
    return { ...child, lastLine: () => lastLine }
  }

  /** Like `spawn`, and starts the command again whenever it has ended. Returns the first process. */
  keepRunning<Ready>(args: readonly string[], variables?: NodeJS.ProcessEnv): Child<Ready> & LastLine {
    const child = this.spawn<Ready>(args, variables)
    void child.exited.then(async () => {
      await sleep(RESTART_DELAY_MS)
      if (!this.signal.aborted) this.keepRunning(args, variables)
    })
    return child
  }

  /** Rejects with an `ExitError` once the helper has ended, because nothing would clean up after SIGKILL. */
  async watchHelper(): Promise<never> {
    const status = await this.helper.exited
    throw new ExitError(`the demo stops, because its cleanup process has ended (${formatExit(status)})`)
  }

  /** Resolves once the children have been killed and the directory is deleted. */
  async [Symbol.asyncDispose](): Promise<void> {
    this.closing.abort()
    this.helper.process.send('close', () => {})
    await this.helper.exited
    // The helper may have ended earlier.
    cleanUp(this.dir, [...this.pids])
  }

  private sendPids(): void {
    this.helper.process.send({ pids: [...this.pids] } satisfies RunningChildren, () => {})
  }

  private log(line: string): void {
    try {
      if (!this.signal.aborted) appendFileSync(this.logFile, `${line}\n`)
    } catch {
      // The replicas and agents report a full disk themselves.
    }
  }
}

type LastLine = { readonly lastLine: () => string }

/** Resolves with a server's first message. Rejects with an `ExitError` if the server ends before that. */
export async function whenReady<Ready>(name: string, child: Child<Ready> & LastLine): Promise<Ready> {
  const failure = child.exited.then((status) => {
    const reason = `${name} failed to start (${formatExit(status)}): ${child.lastLine()}`
    throw new ExitError(reason, status.code || undefined)
  })
  return await Promise.race([child.ready, failure])
}

/** Runs the helper process. It deletes only the directory that it has created itself. */
export async function runCleanupHelper(): Promise<number> {
  // A command that kills processes named "skep" or "skep demo" must not match this one.
  process.title = 'demo cleanup'
  const closed = Promise.withResolvers<void>()
  let pids: readonly number[] = []
  process.on('message', (message: RunningChildren | 'close') => {
    if (message === 'close') closed.resolve()
    else pids = message.pids
  })
  const { first } = catchSignals()
  if (!process.connected) return OK
  const dir = createDirectory()
  process.send!(dir, () => {})
  await Promise.race([closed.promise, first])
  cleanUp(dir, pids)
  return OK
}

function createDirectory(): string {
  try {
    return mkdtempSync(join(tmpdir(), 'skep-demo-'))
  } catch (error) {
    const reason = (error as NodeJS.ErrnoException).code
    throw new ExitError(`cannot create a directory in ${tmpdir()}: ${reason}; set TMPDIR to another one`, IO)
  }
}

/** SIGKILL also ends a frozen replica, and no data has to survive. */
function cleanUp(dir: string, pids: readonly number[]): void {
  for (const pid of pids)
    try {
      process.kill(pid, 'SIGKILL')
    } catch {
      // The process has ended by itself.
    }
  // A killed process can still complete the system call that creates a file.
  rmSync(dir, { recursive: true, force: true, maxRetries: 10 })
}
