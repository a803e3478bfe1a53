// Entry point of the database's thread. It runs the methods of one `Connection`, and exits after `close`.

import { type MessagePort, workerData } from 'node:worker_threads'
import { Connection } from './connection.ts'

export type Method = 'read' | 'commit' | 'copy' | 'checkpoint' | 'close'
export type Reply = { readonly id: number; readonly result?: unknown; readonly error?: Error }
/** `replyCount` counts the replies, so that the main thread can block until the next one. */
export type ThreadData = {
  readonly path: string
  readonly port: MessagePort
  readonly replyCount: Int32Array
}

const { path, port, replyCount } = workerData as ThreadData
const connection = new Connection(path)

function reply(message: Reply): void {
  port.postMessage(message)
  Atomics.add(replyCount, 0, 1)
  Atomics.notify(replyCount, 0)
}

port.on('message', async ([id, method, args]: [number, Method, [never, never]]) => {
  try {
    reply({ id, result: await connection[method](...args) })
  } catch (error) {
    // Cloning an error would drop its code.
    reply({ id, error: { ...(error as Error), message: (error as Error).message } })
  }
  if (method === 'close') port.close()
})
reply({ id: 0 })
