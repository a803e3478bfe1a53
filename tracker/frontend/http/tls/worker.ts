// Entry point of a TLS worker. It performs the handshakes of the connections that the main thread lends it,
// and then relays their plaintext. The main thread applies all limits, and ends a connection by closing its
// end of the socket pair.

import { Socket } from 'node:net'
import { setImmediate as nextIteration } from 'node:timers/promises'
import { parentPort, workerData } from 'node:worker_threads'
import type { Certificate } from '@skep/runtime/tls/certificates.ts'
import { TlsAcceptor } from '@skep/runtime/tls/server-tls.ts'
import {
  CLIENT_CLOSE_TIMEOUT_MS,
  SOCKET_OPTIONS,
  UNREAD_RESPONSE_TIMEOUT_MS,
} from '../request/socket-limits.ts'
import {
  ADOPTED_COUNT,
  CLOSED_COUNT,
  type LentConnection,
  type TlsCommand,
  type TlsEvent,
} from './messages.ts'
import { MAX_HANDSHAKES_PER_ITERATION } from './queue.ts'

const port = parentPort!
const counters: Int32Array = workerData
const certificate = {} as { value: Pick<Certificate, 'pem'> }
const acceptor = new TlsAcceptor(certificate)
const waiting: LentConnection[] = []

port.on('message', (command: TlsCommand) => {
  if (command.kind === 'certificate') certificate.value = { pem: command.pem }
  else if (command.kind === 'connections') schedule(command.connections)
  else void flush()
})
report('ready')

function report(event: TlsEvent): void {
  port.postMessage(event)
}

async function flush(): Promise<void> {
  // The first may end before the sockets are polled.
  await nextIteration()
  await nextIteration()
  report('flushed')
}

/** Node.js reads no socket while messages keep arriving, so handshakes must not run in their callback. */
function schedule(connections: readonly LentConnection[]): void {
  if (waiting.length === 0) setImmediate(adoptSome)
  waiting.push(...connections)
}

function adoptSome(): void {
  for (const connection of waiting.splice(0, MAX_HANDSHAKES_PER_ITERATION)) adopt(connection)
  if (waiting.length > 0) setImmediate(adoptSome)
  // The main thread sends more while this one computes its last handshakes.
  else Atomics.notify(counters, ADOPTED_COUNT)
}

function adopt({ clientFd, plaintextFd, hello }: LentConnection): void {
  Atomics.add(counters, ADOPTED_COUNT, 1)
  const client = new Socket({ ...SOCKET_OPTIONS, fd: clientFd })
  const plaintext = new Socket({ ...SOCKET_OPTIONS, fd: plaintextFd })
  const close = (): void => void client.destroy()
  client.once('close', () => {
    plaintext.destroy()
    Atomics.add(counters, CLOSED_COUNT, 1)
  })
  plaintext.on('end', close).on('error', close)
  acceptor.accept(client, Buffer.from(hello, 'latin1'), (secured) => {
    if (secured === null) report('handshake failed')
    else relay(secured, plaintext.off('end', close).off('error', close))
  })
}

/** Passes on one chunk at a time in each direction, so that the main thread notices a slow client. */
function relay(secured: Socket, plaintext: Socket): void {
  let timer: NodeJS.Timeout | undefined
  const close = (): void => void secured.destroy()
  const closeAfter = (ms: number): void => {
    clearTimeout(timer)
    if (!secured.destroyed) timer = setTimeout(close, ms)
  }
  const end = (): void => {
    if (secured.writableEnded) return
    closeAfter(UNREAD_RESPONSE_TIMEOUT_MS)
    secured.end(() => closeAfter(CLIENT_CLOSE_TIMEOUT_MS))
  }
  secured.on('data', (chunk) => plaintext.write(chunk, () => secured.resume()) || secured.pause())
  secured.on('end', () => plaintext.end())
  secured.on('error', close).on('close', () => clearTimeout(timer))
  plaintext.on('data', (chunk) => {
    plaintext.pause()
    // While this thread does not read, it cannot see that the main thread has closed the connection.
    closeAfter(UNREAD_RESPONSE_TIMEOUT_MS)
    secured.write(chunk, () => {
      if (!secured.writableEnded) clearTimeout(timer)
      plaintext.resume()
    })
  })
  plaintext.on('end', end).on('error', end)
}
