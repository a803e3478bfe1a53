// The UDP listen port, which the DHT and uTP share: one socket per address family, on the same port number.
// The sockets are replaced when the port or the bound interface changes, so users keep only the `UdpPort`.

import { Socket } from 'node:dgram'
import { descriptorOf } from '@skep/native/node-sockets.ts'
import { formatIPv6, parseIPv6 } from '@skep/wire/net/ip.ts'
import { NativeUdp } from './native-udp.ts'
import type { Network } from './network.ts'
import type { UdpSocket } from './socks.ts'

/** Number of ephemeral ports to try when the chosen port is taken in the other address family. */
const MAX_BIND_ATTEMPTS = 8
/** Maximum number of datagrams that wait for space in a socket's send buffer. Further ones are dropped. */
const MAX_QUEUED_DATAGRAMS = 4096

/**
 * Receives a datagram. Returns false to pass it to the next handler. `bytes` is valid only during the call.
 * `address` is in canonical form.
 */
export type DatagramHandler = (bytes: Buffer, address: string, port: number) => boolean

export class UdpPort {
  port = 0
  /** The address families that could be bound at the start. Through a proxy, only IPv4 is used. */
  readonly families: readonly (4 | 6)[]
  private readonly network: Network
  private readonly host: string
  private readonly handlers: DatagramHandler[] = []
  private readonly stopWatchingNetwork: () => void
  private socketsByFamily = new Map<4 | 6, UdpSocket>()
  private bufferBytes: number | null = null
  private native: NativeUdp | null = null
  /** The file descriptors of the open sockets, once direct system calls are in use. */
  private readonly descriptors = new Map<UdpSocket, number>()

  /**
   * Binds the port, or an ephemeral one if it is 0. The host `::` means all addresses of both families. An
   * unavailable family is reported to `warn` and skipped. Throws if no family can be bound.
   */
  constructor(network: Network, host: string, port: number, warn: (message: string) => void = () => {}) {
    this.network = network
    this.host = host
    const wanted = network.isProxied ? [4] : host === '::' ? [4, 6] : [host.includes(':') ? 6 : 4]
    for (let attempt = 1; ; attempt++) {
      const errors = this.bind(wanted as (4 | 6)[], port, false)
      if (port === 0 && attempt < MAX_BIND_ATTEMPTS && errors.some(({ code }) => code === 'EADDRINUSE'))
        continue
      if (this.socketsByFamily.size === 0) throw errors[0]
      for (const { message } of errors) warn(`cannot use UDP in one address family: ${message}`)
      break
    }
    this.families = [...this.socketsByFamily.keys()]
    this.stopWatchingNetwork = network.onChange((change) => {
      if (change !== 'interface') return
      this.closeSockets()
      for (const { message } of this.bind(this.families, this.port, false))
        warn(`cannot reopen UDP port ${this.port}: ${message}`)
    })
  }

  /** The current sockets. There are none if a proxy is used. */
  get sockets(): readonly Socket[] {
    return [...this.socketsByFamily.values()].filter((socket) => socket instanceof Socket)
  }

  /** Adds a handler. Handlers are called in the order in which they were added. */
  onMessage(handler: DatagramHandler): void {
    this.handlers.push(handler)
  }

  /**
   * Sends a datagram, unless the address is on the blocklist. Errors are treated as packet loss. The caller
   * may reuse `bytes` at once.
   */
  send(bytes: Uint8Array, port: number, address: string): void {
    const socket = this.socketsByFamily.get(address.includes(':') ? 6 : 4)
    if (this.network.isBlocked(address) || socket === undefined) return
    const fd = this.descriptors.get(socket)
    if (fd !== undefined && this.native?.trySend(fd, bytes, port, address)) return
    // Node queues the datagram if the send buffer is full, and its queue has no limit.
    if (socket instanceof Socket && socket.getSendQueueCount() >= MAX_QUEUED_DATAGRAMS) return
    socket.send(Buffer.from(bytes), port, address)
  }

  /** Switches to direct system calls if possible, and requests this size for the sockets' buffers. */
  prepareForBulkTraffic(bytes: number): void {
    this.bufferBytes = bytes
    for (const socket of this.sockets) {
      requestBufferSizes(socket, bytes)
      const fd = descriptorOf(socket)
      if (fd === null) continue
      this.descriptors.set(socket, fd)
      this.native ??= new NativeUdp()
    }
  }

  /** Moves to another port. Throws and keeps the current port if the new one cannot be bound. */
  moveTo(port: number): void {
    if (port === this.port) this.closeSockets()
    const [error] = this.bind(this.families, port, true)
    if (error !== undefined) throw error
  }

  close(): void {
    this.stopWatchingNetwork()
    this.closeSockets()
  }

  private closeSockets(): void {
    for (const socket of this.socketsByFamily.values()) socket.close()
    this.socketsByFamily.clear()
    this.descriptors.clear()
  }

  /**
   * Opens new sockets and closes the current ones. Returns the errors of the families that failed. If there
   * are any and `needsAllFamilies` is set, nothing changes.
   */
  private bind(
    families: readonly (4 | 6)[],
    port: number,
    needsAllFamilies: boolean,
  ): NodeJS.ErrnoException[] {
    const opened = new Map<4 | 6, UdpSocket>()
    const errors: Error[] = []
    let boundPort = port
    for (const family of families)
      try {
        const address = this.host === '::' && family === 4 ? '0.0.0.0' : this.host
        const socket = this.network.openUdp(family, { address, port: boundPort })
        socket.on('message', (bytes, { address, port }) => {
          this.receive(bytes, address.includes(':') ? canonicalIPv6(address) : address, port)
          // A handler may have closed the socket.
          const fd = this.descriptors.get(socket)
          if (fd !== undefined) this.native?.readBatch(fd, this.receive)
        })
        opened.set(family, socket)
        if (socket instanceof Socket) boundPort = socket.address().port
      } catch (error) {
        errors.push(error as Error)
      }
    if (needsAllFamilies && errors.length > 0) for (const socket of opened.values()) socket.close()
    else {
      this.closeSockets()
      this.socketsByFamily = opened
      this.port = boundPort
      if (this.bufferBytes !== null) this.prepareForBulkTraffic(this.bufferBytes)
    }
    return errors
  }

  private readonly receive = (bytes: Buffer, address: string | null, port: number): void => {
    if (address === null || this.network.isBlocked(address)) return
    for (const handler of this.handlers) if (handler(bytes, address, port)) return
  }
}

/** Sets the sizes of a socket's buffers, as far as the system allows. A proxied socket is left as it is. */
export function requestBufferSizes(socket: UdpSocket, bytes: number): void {
  if (!(socket instanceof Socket)) return
  try {
    socket.setRecvBufferSize(bytes)
    socket.setSendBufferSize(bytes)
  } catch {
    // macOS rejects a size above its limit. The default size still works.
  }
}

/** Returns the canonical form of an IPv6 address, or null if it does not parse, as with a zone ID. */
function canonicalIPv6(text: string): string | null {
  const bytes = parseIPv6(text)
  return bytes === null ? null : formatIPv6(bytes)
}
