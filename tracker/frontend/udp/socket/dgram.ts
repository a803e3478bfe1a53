// Portable UDP socket over node:dgram, for platforms without batched system calls or FFI. It uses the same
// slots and worker loop as the native socket, but is driven by events. It has two limitations that come from
// node:dgram. On a wildcard address it cannot respond from the address that a request was sent to, and it
// cannot count kernel drops.

import { createSocket, type Socket } from 'node:dgram'
import { ipOf, portOf, SOCKADDR, SOCKADDR_WORDS, writeSockaddr } from '@skep/native/sockaddr.ts'
import { formatIPv4, formatIPv6, parseIPv4, parseIPv6 } from '@skep/wire/net/ip.ts'
import { StallDetector } from '../../../threads/stall-detector.ts'
import { monotonicMs } from '../../../threads/state.ts'
import { MIN_BUFFER_BYTES_PER_DATAGRAM } from './arrival-time.ts'
import { Inbox, Outbox } from './slots.ts'
import { UdpOpenError, type UdpSocket, type UdpSocketOptions } from './socket.ts'

export type EventDrivenSocket = UdpSocket & {
  /**
   * Registers `onReadable`, which is called when datagrams are ready: once the inbox is full, or at the end
   * of the event loop iteration.
   */
  setReadableCallback(onReadable: () => void): void
}

/** Opens and binds a socket. Rejects with a UdpOpenError. */
export async function openDgram(options: UdpSocketOptions): Promise<EventDrivenSocket> {
  const { host, port } = options
  const family = parseIPv4(host) !== null ? 4 : parseIPv6(host) !== null ? 6 : 0
  if (family === 0) throw new UdpOpenError('EINVAL', host, port, 'parsing the address')
  const socket = createSocket({
    type: family === 4 ? 'udp4' : 'udp6',
    // Setting this on an IPv4 socket is an error.
    ipv6Only: family === 6,
    reusePort: options.reusePort,
  })
  try {
    await new Promise<void>((resolve, reject) => {
      socket.once('error', reject)
      socket.bind({ port, address: host, exclusive: true }, () => {
        socket.removeListener('error', reject)
        resolve()
      })
    })
  } catch (error) {
    socket.close()
    const { code = 'unknown', syscall = 'bind' } = error as NodeJS.ErrnoException
    throw new UdpOpenError(code, host, port, syscall)
  }
  try {
    socket.setRecvBufferSize(options.receiveBufferBytes)
    socket.setSendBufferSize(options.sendBufferBytes)
  } catch {
    // The requested buffer size exceeds the system limit. Keep the default, which the socket then reports.
  }
  return new DatagramSocket(socket, family, options)
}

class DatagramSocket implements EventDrivenSocket {
  readonly family: 4 | 6
  readonly port: number
  readonly receiveBufferBytes: number
  readonly inbox: Inbox
  readonly outbox: Outbox
  sendErrorCount = 0
  private readonly socket: Socket
  /** Zone names of link-local addresses. The address slot stores index + 1 as the scope ID. */
  private readonly ipv6ZoneNames: string[] = []
  /** Ticks with each `receive`, which an idle worker calls more often than the shortest stall. */
  private readonly stallDetector = new StallDetector(0)
  private readonly receiveQueue = this.stallDetector.addQueue(
    () => this.receiveBufferBytes / MIN_BUFFER_BYTES_PER_DATAGRAM,
  )
  private onReadable: () => void = () => {}
  private unreadDatagramCount = 0
  private onReadableScheduled = false
  private sendsInFlight = 0
  private closing = false

  constructor(socket: Socket, family: 4 | 6, options: UdpSocketOptions) {
    this.socket = socket
    this.family = family
    this.port = socket.address().port
    this.receiveBufferBytes = socket.getRecvBufferSize() >> (process.platform === 'linux' ? 1 : 0)
    this.inbox = new Inbox(family, options.maxBatchSize, undefined, options)
    this.outbox = new Outbox(family, options.maxBatchSize, options.maxResponseBytes)
    // Errors on a bound socket usually concern single datagrams (ICMP, no route). A fatal one ends the worker
    // at its next use of the socket.
    socket.on('error', () => {
      this.sendErrorCount++
    })
    socket.on('message', (data, { address, port }) => this.onMessage(data, address, port))
  }

  setReadableCallback(onReadable: () => void): void {
    this.onReadable = onReadable
    if (this.unreadDatagramCount > 0) this.scheduleOnReadable()
  }

  private scheduleOnReadable(): void {
    if (this.onReadableScheduled) return
    this.onReadableScheduled = true
    setImmediate(() => {
      this.onReadableScheduled = false
      this.onReadable()
    })
  }

  private onMessage(data: Uint8Array, address: string, port: number): void {
    const { inbox } = this
    this.stallDetector.dequeue(this.receiveQueue, monotonicMs())
    if (this.unreadDatagramCount === inbox.slotCount) this.onReadable()
    if (this.unreadDatagramCount === inbox.slotCount) return
    const i = this.unreadDatagramCount++
    const length = Math.min(data.length, inbox.maxDatagramBytes)
    inbox.bytes.set(length < data.length ? data.subarray(0, length) : data, i * inbox.strideWords * 4)
    inbox.setLength(i, length)
    const percent = address.indexOf('%')
    const host = percent < 0 ? address : address.slice(0, percent)
    const scope = percent < 0 ? 0 : this.scopeIdOfIpv6Zone(address.slice(percent))
    const ip = this.family === 4 ? parseIPv4(host) : parseIPv6(host)
    writeSockaddr(inbox.senders, i * SOCKADDR_WORDS, ip!, port, scope)
    this.scheduleOnReadable()
  }

  private scopeIdOfIpv6Zone(name: string): number {
    const known = this.ipv6ZoneNames.indexOf(name)
    return known < 0 ? this.ipv6ZoneNames.push(name) : known + 1
  }

  /** After a stall, the event loop reads the kernel's buffer over many iterations. */
  get hasMoreQueued(): boolean {
    return this.stallDetector.isDraining
  }

  receive(): number {
    this.stallDetector.tick(monotonicMs())
    const n = this.unreadDatagramCount
    this.unreadDatagramCount = 0
    return n
  }

  send(): number {
    const { outbox } = this
    const n = outbox.queuedCount
    outbox.queuedCount = 0
    for (let o = 0; o < n; o++) {
      const from = o * outbox.strideWords * 4
      const to = outbox.recipients
      const at = o * SOCKADDR_WORDS
      const zone = this.family === 4 ? 0 : to[at + SOCKADDR.scope]!
      const address =
        this.family === 4
          ? formatIPv4(ipOf(to, at), 0)
          : formatIPv6(ipOf(to, at), 0) + (zone === 0 ? '' : this.ipv6ZoneNames[zone - 1])
      // Copy the response, because the slot is reused before the socket sends it.
      const response = outbox.bytes.slice(from, from + outbox.lengthOf(o))
      this.sendsInFlight++
      this.socket.send(response, portOf(to, at), address, (error) => {
        if (error !== null) this.sendErrorCount++
        if (--this.sendsInFlight === 0 && this.closing) this.socket.close()
      })
    }
    return n
  }

  receiveDropCount(): number {
    return 0
  }

  /** Closes the socket after the queued responses have been sent. */
  close(): void {
    this.closing = true
    if (this.sendsInFlight === 0) this.socket.close()
  }
}
