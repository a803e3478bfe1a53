// A wrapper for a TCP socket that exists only after a DNS lookup or a SOCKS handshake. HTTP connection pools
// need a socket at once: without one they neither count the connection nor can abort it.

import type { Socket } from 'node:net'
import { Duplex } from 'node:stream'

/**
 * Returns a stream that emits `connect` when `open` resolves, and then forwards to that socket. Destroying it
 * aborts `signal`. Of the methods of `net.Socket`, it has those that HTTP, TLS and WebSocket clients call.
 */
export function openPendingSocket(open: (signal: AbortSignal) => Promise<Socket>): Socket {
  return new PendingSocket(open) as Duplex as Socket
}

class PendingSocket extends Duplex {
  private socket: Socket | null = null
  private readonly opening = new AbortController()

  constructor(open: (signal: AbortSignal) => Promise<Socket>) {
    super({ allowHalfOpen: false })
    open(this.opening.signal).then(
      (socket) => (this.destroyed ? socket.destroy() : this.attach(socket)),
      (error: Error) => this.destroy(error),
    )
  }

  private attach(socket: Socket): void {
    this.socket = socket
    socket.on('data', (chunk: Buffer) => this.push(chunk) || socket.pause())
    socket.on('end', () => this.push(null))
    socket.on('timeout', () => this.emit('timeout'))
    socket.on('error', (error) => this.destroy(error))
    // After a normal end, the reader must still get the buffered data.
    socket.on('close', () => socket.readableEnded || this.destroy())
    this.emit('connect')
  }

  private whenConnected(action: (socket: Socket) => void): this {
    if (this.socket === null) return this.once('connect', () => action(this.socket!))
    action(this.socket)
    return this
  }

  override _read(): void {
    this.socket?.resume()
  }

  override _writev(chunks: { chunk: Buffer }[], done: (error?: Error | null) => void): void {
    this.whenConnected((socket) => {
      socket.cork()
      for (const [i, { chunk }] of chunks.entries())
        socket.write(chunk, i === chunks.length - 1 ? done : undefined)
      socket.uncork()
    })
  }

  override _final(done: () => void): void {
    this.whenConnected((socket) => socket.end(() => done()))
  }

  override _destroy(error: Error | null, done: (error: Error | null) => void): void {
    this.opening.abort()
    this.socket?.destroy()
    done(error)
  }

  get remoteAddress(): string | undefined {
    return this.socket?.remoteAddress
  }

  readonly setTimeout = (ms: number): this => this.whenConnected((socket) => socket.setTimeout(ms))
  readonly setNoDelay = (on?: boolean): this => this.whenConnected((socket) => socket.setNoDelay(on))
  readonly setKeepAlive = (on?: boolean, delayMs?: number): this =>
    this.whenConnected((socket) => socket.setKeepAlive(on, delayMs))
  readonly ref = (): this => this.whenConnected((socket) => socket.ref())
  readonly unref = (): this => this.whenConnected((socket) => socket.unref())
}
