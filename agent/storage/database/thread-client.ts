// Calls the methods of a `Reader` or a `Writer` in a thread of its own (thread.ts), which starts on demand.

import { once } from 'node:events'
import { Worker } from 'node:worker_threads'
import { renewIfSmall } from '@skep/runtime/turnover.ts'
import { WORKER_FLAGS } from '@skep/runtime/worker-flags.ts'
import { errnoError } from '../fs/file-state.ts'
import { Reader } from './reader.ts'
import type { Reply, Roles, ThreadData } from './thread.ts'
import { Writer } from './writer.ts'

/** A thread counts as hung after this time without a reply. A sleeping hard disk starts within it. */
const MAX_SILENT_SECONDS = 20

type ArgumentsOf<F> = F extends (...args: infer A) => unknown ? A : never
type ResultOf<F> = F extends (...args: never) => infer R ? Awaited<R> : never
type Call = PromiseWithResolvers<unknown> & { readonly method: string }

export class DatabaseThread<Role extends keyof Roles> {
  /** While true, calls block the calling thread, which is faster for many small reads. */
  runsInline = false
  private readonly data: ThreadData
  private readonly inline: Reader | Writer
  private callsById = new Map<number, Call>()
  private worker: Promise<Worker | null> | undefined
  private watchdog: NodeJS.Timeout | undefined
  private silentSeconds = 0
  private nextId = 0

  constructor(path: string, role: Role) {
    this.data = { path, role }
    this.inline = role === 'reader' ? new Reader(path) : new Writer(path)
  }

  /**
   * Runs a method, in the order of the calls. While the thread hangs, all calls reject with `ETIMEDOUT`.
   * Those that were already sent may still take effect.
   */
  async call<M extends keyof Roles[Role] & string>(
    method: M,
    ...args: ArgumentsOf<Roles[Role][M]>
  ): Promise<ResultOf<Roles[Role][M]>> {
    if (this.silentSeconds >= MAX_SILENT_SECONDS) throw timeoutError()
    const worker = this.runsInline ? null : await (this.worker ??= this.start())
    if (worker === null) return Reflect.get(this.inline, method as string).apply(this.inline, args)
    const call = { ...Promise.withResolvers(), method }
    worker.postMessage([this.nextId, method, args])
    this.callsById.set(this.nextId++, call)
    this.watchdog ??= setTimeout(() => this.countSilentSecond(), 1000).unref()
    return call.promise as Promise<ResultOf<Roles[Role][M]>>
  }

  /** Closes the database after the calls so far. The next call opens it again. */
  async closeFile(): Promise<void> {
    this.inline.close()
    if (this.worker) await (this as DatabaseThread<keyof Roles>).call('close')
  }

  /** Closes the database, and ends the thread unless a call has arrived meanwhile. */
  async release(): Promise<void> {
    await this.closeFile()
    if (this.callsById.size === 0) this.terminate()
  }

  /** Ends the thread without waiting for it. Unfinished calls reject. */
  terminate(error: Error = errnoError('EIO', 'its thread has ended')): void {
    void this.worker?.then((worker) => {
      void worker?.terminate()
      worker?.unref()
    })
    this.worker = undefined
    for (const id of this.callsById.keys()) this.onReply({ id, error })
  }

  /** Resolves to null if no thread can start, as after the working directory was deleted. */
  private async start(): Promise<Worker | null> {
    try {
      const worker = new Worker(new URL('./thread.ts', import.meta.url), {
        ...WORKER_FLAGS,
        workerData: this.data,
        // Otherwise Node.js adds listeners to the standard streams of the program that uses the library.
        stdout: true,
        stderr: true,
        resourceLimits: { maxYoungGenerationSizeMb: 1 },
      })
      await once(worker, 'message')
      return worker
        .on('message', (reply) => this.onReply(reply))
        .on('error', (error: Error) => this.terminate(error))
    } catch {
      return null
    }
  }

  private onReply({ id, result, error }: Reply): void {
    const call = this.callsById.get(id)
    this.callsById.delete(id)
    if (this.callsById.size === 0) this.callsById = renewIfSmall(this.callsById)
    this.silentSeconds = 0
    if (error) call?.reject(Object.assign(new Error(error.message), error))
    else call?.resolve(result)
  }

  /** Seconds are counted one by one, so that a process that was suspended does not blame the disk. */
  private countSilentSecond(): void {
    // A copy may take any time, because other calls run meanwhile.
    const waiting = [...this.callsById.values()].filter(({ method }) => method !== 'copy')
    this.watchdog = waiting.length > 0 ? this.watchdog?.refresh() : undefined
    if (waiting.length > 0 && ++this.silentSeconds >= MAX_SILENT_SECONDS)
      for (const { reject } of waiting) reject(timeoutError())
  }
}

function timeoutError(): Error {
  return errnoError('ETIMEDOUT', `the disk has not responded for ${MAX_SILENT_SECONDS} seconds`)
}
