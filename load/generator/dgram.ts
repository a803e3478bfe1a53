// Load sockets built on node:dgram, the fallback where mmsg.ts is unavailable. It is slower, so the generator
// may become the bottleneck. Responses arrive only when the event loop runs.

import { createSocket, type Socket } from 'node:dgram'
import type { LoadSockets, SocketOptions } from './sockets.ts'
import { MAX_RECEIVE_BATCH, MAX_SEGMENTS, MAX_SLOTS, SEGMENT_BYTES, SLOT_BYTES } from './sockets.ts'

/** Maximum number of unread responses per socket. More are dropped, as by a full kernel buffer. */
const MAX_QUEUED_DATAGRAMS = 8192

const BUFFER_BYTES = 4 << 20

async function openSocket(
  options: SocketOptions,
  source: string,
  waiting: Buffer[],
  onMessage: () => void,
): Promise<Socket> {
  const { target } = options
  const socket = createSocket({ type: target.family === 4 ? 'udp4' : 'udp6' })
  await new Promise<void>((done, fail) => {
    socket.once('error', fail)
    socket.bind({ port: 0, address: source }, () => socket.connect(target.port, target.address, () => done()))
  })
  socket.removeAllListeners('error')
  socket.on('error', () => {})
  socket.on('message', (message) => {
    if (waiting.length < MAX_QUEUED_DATAGRAMS) waiting.push(message)
    onMessage()
  })
  try {
    socket.setRecvBufferSize(BUFFER_BYTES)
  } catch {}
  return socket
}

export async function openDgram(options: SocketOptions): Promise<LoadSockets> {
  const waiting: Buffer[][] = options.sourceAddresses.map(() => [])
  let isClosed = false
  let wake = (): void => {}
  const onMessage = (): void => wake()
  const sockets = await Promise.all(
    options.sourceAddresses.map((source, k) => openSocket(options, source, waiting[k]!, onMessage)),
  )
  const segmentSendBuffer = new Uint8Array(MAX_SEGMENTS * SEGMENT_BYTES)
  const slotSendBuffer = new Uint8Array(MAX_SLOTS * SLOT_BYTES)
  const receiveBuffer = new Uint8Array(MAX_RECEIVE_BATCH * options.maxResponseBytes)
  const receivedLengths = new Int32Array(MAX_RECEIVE_BATCH)
  // The callback takes the error of a failed send. The request then counts as lost.
  const send = (k: number, bytes: Uint8Array): void => sockets[k]!.send(bytes, () => {})
  return {
    engine: 'dgram',
    socketCount: sockets.length,
    segmentSendBuffer,
    maxSegments: MAX_SEGMENTS,
    sendSegments(k, count, size) {
      for (let i = 0; i < count; i++) send(k, segmentSendBuffer.slice(i * size, (i + 1) * size))
      return count
    },
    slotSendBuffer,
    slotBytes: SLOT_BYTES,
    maxSlots: MAX_SLOTS,
    sendSlots(k, count, lengths) {
      for (let i = 0; i < count; i++)
        send(k, slotSendBuffer.slice(i * SLOT_BYTES, i * SLOT_BYTES + lengths[i]!))
      return count
    },
    receive(k) {
      const taken = waiting[k]!.splice(0, MAX_RECEIVE_BATCH)
      for (const [i, message] of taken.entries()) {
        receiveBuffer.set(message.subarray(0, options.maxResponseBytes), i * options.maxResponseBytes)
        receivedLengths[i] = message.length
      }
      return taken.length
    },
    receiveBuffer,
    receiveSlotBytes: options.maxResponseBytes,
    receivedLengths,
    waitUntilReadable: () => {},
    isReadable: (k) => waiting[k]!.length > 0,
    onceReadable(milliseconds, done) {
      const timer = setTimeout(() => wake(), milliseconds)
      wake = () => {
        wake = () => {}
        clearTimeout(timer)
        done()
      }
      if (waiting.some(({ length }) => length > 0)) setImmediate(wake)
    },
    async reopen(k) {
      const socket = await openSocket(options, options.sourceAddresses[k]!, waiting[k]!, onMessage)
      if (isClosed) return void socket.close()
      sockets[k]!.close()
      sockets[k] = socket
    },
    close: () => {
      isClosed = true
      for (const socket of sockets) socket.close()
    },
  }
}
