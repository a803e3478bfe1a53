// Manages the listening sockets of the HTTP port. They are closed at the connection limit and reopened later.
// A refused connection makes a client try its next tracker at once, whereas some clients stall for many
// minutes after an accepted connection is reset.

import { type AddressInfo, createServer, type Server, type Socket } from 'node:net'
import { ListenError } from './listen-error.ts'

/** Listen backlog. The connection limit can briefly be exceeded by this many connections. */
const LISTEN_BACKLOG = 1024
/** Number of response bytes that Node buffers for a client before backpressure applies. */
export const WRITE_HIGH_WATER_MARK_BYTES = 4096

export class Listeners {
  /** The hosts actually listened on. An address family that the machine lacks is skipped. */
  readonly hosts: string[] = []
  port: number
  private readonly requestedHosts: readonly string[]
  private readonly onConnection: (socket: Socket) => void
  private readonly servers: Server[] = []
  /** True while the sockets are closed and connections are refused. */
  isRefusingConnections = false
  private isReopeningListeners = false

  constructor(hosts: readonly string[], port: number, connected: (socket: Socket) => void) {
    this.requestedHosts = hosts
    this.port = port
    this.onConnection = connected
  }

  /** Starts listening. Rejects with a ListenError. `failed` is called if a socket fails later. */
  async open(failed: (error: Error) => void): Promise<void> {
    for (const host of this.requestedHosts) {
      const server = createServer(
        { allowHalfOpen: true, noDelay: true, highWaterMark: WRITE_HIGH_WATER_MARK_BYTES },
        this.onConnection,
      )
      try {
        await this.listen(server, host)
      } catch (error) {
        const code = (error as NodeJS.ErrnoException).code ?? 'unknown'
        const familyMissing = host === '::' && this.requestedHosts.length > 1
        if (familyMissing && ['EAFNOSUPPORT', 'EADDRNOTAVAIL'].includes(code)) continue
        for (const other of this.servers) other.close()
        throw new ListenError(code, host, this.port)
      }
      server.on('error', (error) => this.isReopeningListeners || failed(error))
      this.servers.push(server)
      this.hosts.push(host)
      this.port = (server.address() as AddressInfo).port
    }
  }

  private listen(server: Server, host: string): Promise<void> {
    const ipv6Only = host === '::' && this.requestedHosts.includes('0.0.0.0')
    return new Promise((resolve, reject) => {
      server.once('error', reject)
      server.listen({ host, port: this.port, ipv6Only, backlog: LISTEN_BACKLOG }, () => {
        server.off('error', reject)
        resolve()
      })
    })
  }

  /**
   * Closes the listening sockets, so that new connections are refused. Returns false if they are already
   * closed.
   */
  stopListening(): boolean {
    if (this.isRefusingConnections) return false
    this.isRefusingConnections = true
    for (const server of this.servers) server.close()
    return true
  }

  /**
   * Accepts connections again. Returns false if there was nothing to resume, or if another program has taken
   * the port, in which case the caller should retry.
   */
  async resumeListening(): Promise<boolean> {
    if (!this.isRefusingConnections || this.isReopeningListeners) return false
    this.isReopeningListeners = true
    try {
      for (const [i, server] of this.servers.entries())
        if (!server.listening) await this.listen(server, this.hosts[i]!)
      this.isRefusingConnections = false
    } catch {
      // Listening on the port again failed. Connections are still refused, and the caller retries later.
    }
    this.isReopeningListeners = false
    return !this.isRefusingConnections
  }
}
