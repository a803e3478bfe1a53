// A TCP proxy that counts the bytes sent by the upstream server. It applies backpressure, so it buffers no
// more than its sockets do.

import { once } from 'node:events'
import { existsSync, readFileSync } from 'node:fs'
import { type AddressInfo, connect, createServer, type Server, type Socket } from 'node:net'

const TABLE = '/proc/net/tcp'

export class CountingProxy {
  /** Total bytes received from the upstream server. */
  bytes = 0
  private readonly server: Server
  private readonly sockets = new Set<Socket>()
  private waiting: { readonly bytes: number; readonly reached: () => void } | null = null

  private constructor(server: Server) {
    this.server = server
  }

  /** Listens on a free port of `host` and forwards connections to `port` on the same host. */
  static async open(host: string, port: number): Promise<CountingProxy> {
    const server = createServer()
    const tap = new CountingProxy(server)
    server.on('connection', (near) => tap.forward(near, connect(port, host)))
    server.listen(0, host)
    await once(server, 'listening')
    return tap
  }

  get port(): number {
    return (this.server.address() as AddressInfo).port
  }

  /** Resolves once the total reaches `bytes`. Only the most recent caller is notified. */
  reached(bytes: number): Promise<void> {
    return new Promise((reached) => {
      this.waiting = { bytes, reached }
      this.notifyIfReached()
    })
  }

  /**
   * Returns the counted bytes that the client has not read yet. Kernel socket queues are included only on
   * Linux.
   */
  unread(): number {
    let bytes = 0
    for (const socket of this.sockets)
      if (socket.localPort === this.port)
        bytes += socket.writableLength + queued(this.port, socket.remotePort!)
    return bytes
  }

  close(): void {
    this.server.close()
    for (const socket of this.sockets) socket.destroy()
  }

  private notifyIfReached(): void {
    if (this.waiting !== null && this.bytes >= this.waiting.bytes) this.waiting.reached()
  }

  private forward(near: Socket, far: Socket): void {
    far.on('data', ({ length }) => {
      this.bytes += length
      this.notifyIfReached()
    })
    for (const [one, other] of [
      [near, far],
      [far, near],
    ] as const) {
      this.sockets.add(one)
      one.on('error', () => {})
      one.on('close', () => {
        this.sockets.delete(one)
        other.destroy()
      })
      one.pipe(other)
    }
  }
}

/**
 * Returns the bytes in the kernel's send and receive queues between two local ports (see proc_net_tcp(5)).
 */
function queued(near: number, far: number): number {
  const hex = (port: number): string => port.toString(16).toUpperCase().padStart(4, '0')
  let bytes = 0
  for (const line of existsSync(TABLE) ? readFileSync(TABLE, 'utf8').split('\n') : []) {
    const [, local, remote, , queues] = line.trim().split(/\s+/)
    const [sending, received] = queues?.split(':').map((count) => Number.parseInt(count, 16)) ?? []
    if (local?.endsWith(`:${hex(near)}`) && remote?.endsWith(`:${hex(far)}`)) bytes += sending!
    if (local?.endsWith(`:${hex(far)}`) && remote?.endsWith(`:${hex(near)}`)) bytes += received!
  }
  return bytes
}
