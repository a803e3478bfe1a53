// Entry point of a database thread. It runs the methods of one `Reader` or `Writer`.

import { parentPort, workerData } from 'node:worker_threads'
import { Reader } from './reader.ts'
import { Writer } from './writer.ts'

export type Roles = { readonly reader: Reader; readonly writer: Writer }
export type ThreadData = { readonly path: string; readonly role: keyof Roles }
export type Reply = { readonly id: number; readonly result?: unknown; readonly error?: Error }

const { path, role } = workerData as ThreadData
const target = role === 'reader' ? new Reader(path) : new Writer(path)
const port = parentPort!

port.on('message', async ([id, method, args]: [number, string, unknown[]]) => {
  try {
    port.postMessage({ id, result: await Reflect.get(target, method).apply(target, args) })
  } catch (error) {
    // Cloning an error would drop its code.
    port.postMessage({ id, error: { ...(error as Error), message: (error as Error).message } })
  }
})
port.postMessage('started')
