// TCP as a messenger. Every socket of the process reads into one buffer, and whoever hears copies what it
// keeps: a quarter of the CPU of chunks that are allocated for each read, and no memory for idle peers.
// Refuses: to wait longer than it was told for a connection.

import { createServer, connect as dial, type Server, Socket } from 'node:net'
import type { Hearer, Messenger } from './messenger.ts'

/** Fits into a core's own cache beside what it is copied to: twice as much costs three times the CPU. */
const READ_BYTES = 256 * 1024
/**
 * Of one socket in a turn of the event loop. Node would read 32 times, while the threads that hash and write
 * wait for the next turn to be given more.
 */
const READS_MOST = 4
let reading: Buffer | null = null

/** IPv4 peers of a socket for both families look like this. */
const MAPPED = /^::ffff:(?=\d+\.)/i

class TcpMessenger implements Messenger {
  address: string
  port: number
  readonly incoming: boolean
  readonly encrypted = false
  hears: Hearer
  private readonly socket: Socket
  /** That filled the buffer, one after the other. */
  private reads = 0
  private paused = false
  private fault = 'the peer closed the connection'

  constructor(socket: Socket, address: string, port: number, incoming: boolean, hears: Hearer) {
    this.socket = socket
    this.address = address
    this.port = port
    this.incoming = incoming
    this.hears = hears
    socket.on('error', (error: NodeJS.ErrnoException) => {
      this.fault = error.code ?? error.message
    })
    socket.on('close', () => this.hears.closed(this.fault))
  }

  get waitingBytes(): number {
    return this.socket.writableLength
  }

  gather(): void {
    this.socket.cork()
  }

  send(): void {
    this.socket.uncork()
  }

  write(bytes: Uint8Array, taken?: () => void): void {
    this.socket.write(bytes, taken)
  }

  /** Hands on what was read. */
  read(buffer: Buffer, count: number): void {
    this.hears.bytes(buffer, 0, count)
    if (count < READ_BYTES) this.reads = 0
    else if (++this.reads === READS_MOST) {
      this.socket.pause()
      setImmediate(this.readOn)
    }
  }

  private readonly readOn = (): void => {
    this.reads = 0
    if (!this.paused) this.socket.resume()
  }

  pause(): void {
    this.paused = true
    this.socket.pause()
  }

  resume(): void {
    this.paused = false
    this.socket.resume()
  }

  close(): void {
    this.fault = 'closed locally'
    this.socket.destroy()
  }
}

/** What a socket needs to read into the common buffer; `of` is known only after the socket. */
function common(of: { messenger: TcpMessenger | null }) {
  reading ??= Buffer.allocUnsafeSlow(READ_BYTES)
  const buffer = reading
  const callback = (count: number): boolean => {
    of.messenger?.read(buffer, count)
    return true
  }
  return { buffer, callback }
}

/** Dials; `opened` is called once there is a connection, and otherwise `hears.closed` with the reason. */
export function dialTcp(
  address: string,
  port: number,
  timeoutMs: number,
  hears: Hearer,
  opened: () => void,
): Messenger {
  const of: { messenger: TcpMessenger | null } = { messenger: null }
  const socket = dial({ host: address, port, noDelay: true, onread: common(of) })
  const messenger = new TcpMessenger(socket, address, port, false, hears)
  of.messenger = messenger
  const late = setTimeout(() => socket.destroy(new Error('no response')), timeoutMs)
  socket.once('connect', () => {
    clearTimeout(late)
    opened()
  })
  socket.once('close', () => clearTimeout(late))
  return messenger
}

/** Listens on `host` (both families where it is `::`); rejects where the port is taken. */
export function listenTcp(
  host: string,
  port: number,
  accept: (messenger: Messenger) => void,
): Promise<Server> {
  const server = createServer({ pauseOnConnect: true, noDelay: true }, (accepted) => {
    const address = accepted.remoteAddress?.replace(MAPPED, '')
    const remotePort = accepted.remotePort
    if (address === undefined || remotePort === undefined) accepted.destroy()
    else {
      const of: { messenger: TcpMessenger | null } = { messenger: null }
      const socket = withCommonBuffer(accepted, of)
      of.messenger = new TcpMessenger(socket, address, remotePort, true, NOBODY)
      accept(of.messenger)
      socket.resume()
    }
  })
  return new Promise((resolve, reject) => {
    server.once('error', reject)
    server.listen({ host, port }, () => {
      server.off('error', reject)
      // Without file descriptors a connection is not taken; the next ones may be.
      server.on('error', () => {})
      resolve(server)
    })
  })
}

const NOBODY: Hearer = { bytes: () => {}, closed: () => {} }

type WithHandle = { _handle?: object | null }

/**
 * Node lets only those who dial choose where a socket reads to. So an accepted connection is given to a
 * second socket, which may; where Node no longer has its handle in that place, the first
 * one reads as it always did.
 */
function withCommonBuffer(accepted: Socket, of: { messenger: TcpMessenger | null }): Socket {
  const handle = (accepted as WithHandle)._handle
  if (handle === undefined || handle === null) {
    accepted.on('data', (chunk: Buffer) => of.messenger?.hears.bytes(chunk, 0, chunk.length))
    return accepted
  }
  ;(accepted as WithHandle)._handle = null
  accepted.destroy()
  return new Socket({ handle, onread: common(of) } as ConstructorParameters<typeof Socket>[0])
}
