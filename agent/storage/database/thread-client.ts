// Calls the methods of a `Connection` in a thread of its own (thread.ts).

import { MessageChannel, type MessagePort, receiveMessageOnPort, Worker } from 'node:worker_threads'
import { WORKER_FLAGS } from '@skep/runtime/worker-flags.ts'
import { errnoError } from '../fs/file-state.ts'
import type { Method, Reply, ThreadData } from './thread.ts'

const MAX_BLOCKING_MS = 60_000

export class DatabaseThread {
  /** Resolves when the thread accepts calls. Rejects if it cannot start. */
  readonly started: Promise<unknown>
  hasExited = false
  private readonly port: MessagePort
  private readonly replyCount = new Int32Array(new SharedArrayBuffer(4))
  private readonly waitingById = new Map<number, (reply: Reply) => void>()
  private nextId = 0

  constructor(path: string) {
    const { port1, port2: port } = new MessageChannel()
    const workerData: ThreadData = { path, port, replyCount: this.replyCount }
    let error: Error = errnoError('EIO', `the thread of ${path} has exited`)
    new Worker(new URL('./thread.ts', import.meta.url), {
      ...WORKER_FLAGS,
      workerData,
      // Otherwise Node.js adds listeners to the standard streams of the program that uses the library.
      stdout: true,
      stderr: true,
      resourceLimits: { maxYoungGenerationSizeMb: 1 },
      transferList: [port],
    })
      .on('error', (cause: Error) => (error = cause))
      .on('exit', () => {
        this.hasExited = true
        for (const id of this.waitingById.keys()) this.onReply({ id, error })
        port1.close()
      })
    this.port = port1.on('message', (reply) => this.onReply(reply))
    this.started = this.nextReply()
  }

  call(method: Method, ...args: unknown[]): Promise<unknown> {
    this.port.postMessage([this.nextId, method, args])
    return this.nextReply()
  }

  /** Blocks until the thread has finished its current call and this one. */
  callSync(method: Method, ...args: unknown[]): unknown {
    const id = this.nextId++
    this.port.postMessage([id, method, args])
    for (;;) {
      const count = Atomics.load(this.replyCount, 0)
      const reply: Reply | undefined = receiveMessageOnPort(this.port)?.message
      if (reply?.id === id) return resultOf(reply)
      if (reply) this.onReply(reply)
      else if (Atomics.wait(this.replyCount, 0, count, MAX_BLOCKING_MS) === 'timed-out')
        throw errnoError('ETIMEDOUT', "the disk with the agent's state does not respond")
    }
  }

  private nextReply(): Promise<unknown> {
    return new Promise<Reply>((resolve) => this.waitingById.set(this.nextId++, resolve)).then(resultOf)
  }

  private onReply(reply: Reply): void {
    this.waitingById.get(reply.id)?.(reply)
    this.waitingById.delete(reply.id)
  }
}

function resultOf({ result, error }: Reply): unknown {
  if (error) throw Object.assign(new Error(error.message), error)
  return result
}
