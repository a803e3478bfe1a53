// A BEP 15 client for tests, built on node:dgram. It supports many concurrent requests with timeouts and does
// not retransmit. For high request rates, use the generator in load/.

import { createSocket, type Socket } from 'node:dgram'
import { once } from 'node:events'
import { decodeUdpResponse, encodeRequest, type Request, type UdpResponse } from '@skep/wire/tracker/udp-tracker.ts'

/** Age at which the connection ID is renewed. BEP 15 lets a client use one for a minute. */
const ID_RENEW_MS = 45_000
/** Maximum number of requests in flight. */
const MAX_IN_FLIGHT = 4096
const BUFFER_BYTES = 4 << 20

type Waiting = { done: (response: UdpResponse | undefined) => void; timer: NodeJS.Timeout }

export type UdpClient = {
  /**
   * Sends a request. Returns the response, or undefined on timeout or if no connection ID could be obtained.
   */
  ask(
    make: (connectionId: bigint, transactionId: number) => Request,
    timeoutMs: number,
  ): Promise<UdpResponse | undefined>
  waiting(): number
  /** Resolves once all datagrams received so far have been processed. */
  drained(): Promise<void>
  /** Discards the connection ID, for example after a tracker restart. */
  forgetId(): void
  close(): void
}

export async function openUdpClient(source: string, address: string, port: number): Promise<UdpClient> {
  const family = address.includes(':') ? 6 : 4
  const socket: Socket = createSocket(family === 6 ? 'udp6' : 'udp4')
  socket.bind(0, source)
  await once(socket, 'listening')
  socket.setRecvBufferSize(BUFFER_BYTES)
  // The socket stays unconnected, because a connected one reports ICMP errors when the tracker is down.
  socket.on('error', () => {})
  const waiting = new Map<number, Waiting>()
  let transaction = Math.floor(Math.random() * 2 ** 31)
  let id: { value: bigint; at: number } | undefined
  let renewing: Promise<void> | undefined
  const own = socket.address().port
  let marks: (() => void)[] = []
  socket.on('message', (message, from) => {
    if (from.port === own && from.address === source) {
      for (const passed of marks) passed()
      marks = []
      return
    }
    const response = decodeUdpResponse(message, family)
    if (response.kind === 'refused') return
    const entry = waiting.get(response.transactionId >>> 0)
    if (entry === undefined) return
    waiting.delete(response.transactionId >>> 0)
    clearTimeout(entry.timer)
    entry.done(response)
  })
  const send = (request: Request, timeoutMs: number): Promise<UdpResponse | undefined> =>
    new Promise((done) => {
      const key = request.transactionId >>> 0
      const timer = setTimeout(() => {
        waiting.delete(key)
        done(undefined)
      }, timeoutMs)
      waiting.set(key, { done, timer })
      socket.send(encodeRequest(request), port, address)
    })
  const next = (): number => (transaction = (transaction + 1) & 0x7fffffff)
  const renew = async (timeoutMs: number): Promise<void> => {
    const response = await send({ kind: 'connect', transactionId: next() }, timeoutMs)
    if (response?.kind === 'connect') id = { value: response.connectionId, at: performance.now() }
  }
  return {
    async ask(make, timeoutMs) {
      if (waiting.size >= MAX_IN_FLIGHT) return undefined
      if (id === undefined || performance.now() - id.at > ID_RENEW_MS) {
        renewing ??= renew(timeoutMs).finally(() => {
          renewing = undefined
        })
        await renewing
      }
      return id === undefined ? undefined : send(make(id.value, next()), timeoutMs)
    },
    waiting: () => waiting.size,
    // Send a marker datagram to this socket. It is delivered after everything that is already queued.
    drained: () =>
      new Promise((done) => {
        marks.push(done)
        socket.send(new Uint8Array(0), own, source)
      }),
    forgetId: () => {
      id = undefined
    },
    close: () => socket.close(),
  }
}
