// Load sockets built on Linux's recvmmsg, sendmmsg and UDP segmentation offload. They let a JavaScript
// generator spend less CPU per request than the server under test.

import { constants } from 'node:os'
import { DatagramBatch } from '@skep/native/datagrams.ts'
import { errno } from '@skep/native/koffi.ts'
import { allocateWords } from '@skep/native/memory.ts'
import { CONTROL_HEADER_WORDS } from '@skep/native/mmsghdr.ts'
import { Poller } from '@skep/native/poll.ts'
import * as sockets from '@skep/native/sockets.ts'
import { parseIpAddress } from '@skep/wire/net/ip.ts'
import type { LoadSockets, SocketOptions } from './sockets.ts'
import { MAX_RECEIVE_BATCH, MAX_SEGMENTS, MAX_SLOTS, SEGMENT_BYTES, SLOT_BYTES } from './sockets.ts'

const { EINVAL, EIO, ENOPROTOOPT } = constants.errno
const BUFFER_BYTES = 16 << 20

/** Opens one connected socket per source. Throws without native calls. */
export function openMmsg({ target, sourceAddresses, maxResponseBytes }: SocketOptions): LoadSockets {
  const fds = sourceAddresses.map((source) => openSocket(source, target))
  let poller = new Poller(fds)
  const segments = new Uint8Array(MAX_SEGMENTS * SEGMENT_BYTES)
  // A UDP_SEGMENT control message makes the kernel split one buffer into equal datagrams.
  const controls = allocateWords(CONTROL_HEADER_WORDS + 2)
  const joined = new DatagramBatch({ count: 1, bytes: segments, strideBytes: 0, controls })
  joined.setControlType('UDP_SEGMENT')
  let separate: DatagramBatch | undefined
  const slots = allocateBatch(MAX_SLOTS, SLOT_BYTES)
  const incoming = allocateBatch(MAX_RECEIVE_BATCH, maxResponseBytes)
  const receivedLengths = new Int32Array(MAX_RECEIVE_BATCH)
  let segmentation = true
  return {
    engine: 'mmsg',
    socketCount: fds.length,
    segmentSendBuffer: segments,
    maxSegments: MAX_SEGMENTS,
    sendSegments(k, count, size) {
      if (segmentation && count > 1) {
        joined.setLength(0, count * size)
        controls[CONTROL_HEADER_WORDS] = size
        if (joined.send(fds[k]!, 1) === 1) return count
        // After these errors, the kernel or device lacks segmentation, so use sendmmsg from now on.
        if (![EIO, EINVAL, ENOPROTOOPT].includes(errno())) return 0
        segmentation = false
      }
      if (separate?.memory.strideBytes !== size)
        separate = new DatagramBatch({ count: MAX_SEGMENTS, bytes: segments, strideBytes: size })
      return Math.max(separate.send(fds[k]!, count), 0)
    },
    slotSendBuffer: slots.memory.bytes,
    slotBytes: SLOT_BYTES,
    maxSlots: MAX_SLOTS,
    sendSlots(k, count, lengths) {
      for (let i = 0; i < count; i++) slots.setLength(i, lengths[i]!)
      return Math.max(slots.send(fds[k]!, count), 0)
    },
    receive(k) {
      const n = incoming.receive(fds[k]!, true)
      for (let i = 0; i < n; i++) receivedLengths[i] = incoming.receivedLength(i)
      return n
    },
    receiveBuffer: incoming.memory.bytes,
    receiveSlotBytes: maxResponseBytes,
    receivedLengths,
    waitUntilReadable: (milliseconds) => poller.wait(milliseconds),
    isReadable: (k) => poller.isReady(k),
    // Block this thread. A wake-up from another thread would cost more than all the rest of handling a
    // response.
    onceReadable(milliseconds, done) {
      poller.wait(milliseconds)
      setImmediate(done)
    },
    async reopen(k) {
      const old = fds[k]!
      fds[k] = openSocket(sourceAddresses[k]!, target)
      sockets.closeDescriptor(old)
      poller = new Poller(fds)
    },
    close() {
      for (const fd of fds.splice(0)) sockets.closeDescriptor(fd)
    },
  }
}

function allocateBatch(count: number, strideBytes: number): DatagramBatch {
  return new DatagramBatch({ count, strideBytes, bytes: new Uint8Array(count * strideBytes) })
}

function openSocket(source: string, target: SocketOptions['target']): number {
  try {
    return sockets.openUdpSocket(target.family, (fd) => {
      sockets.requestBufferSizes(fd, BUFFER_BYTES, BUFFER_BYTES)
      sockets.bindSocket(fd, parseIP(source), 0)
      sockets.connectSocket(fd, parseIP(target.address), target.port)
    })
  } catch (cause) {
    throw new Error(`cannot send from ${source} to ${target.address}: ${(cause as Error).message}`, { cause })
  }
}

function parseIP(address: string): Uint8Array {
  const ip = parseIpAddress(address)
  if (ip === null) throw new Error(`${address} is not a numeric IP address`)
  return ip
}
