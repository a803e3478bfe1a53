// A minimal HTTP/1.1 server for the bridge. Scripts send small sequential requests with identical heads over
// keep-alive connections, so the parsed head is cached per connection. node:http would use more CPU per
// request than all the rest of the bridge. Chunked bodies and oversized heads or bodies are rejected.

import { once } from 'node:events'
import { createServer, type Socket } from 'node:net'

export type Head = {
  readonly method: string
  readonly url: string
  /** Header names are in lower case. */
  readonly headers: Readonly<Record<string, string>>
}
export type Reply = (type: string, body: Uint8Array) => void
export type Refusal = readonly [status: number, text: string]
export type Refuse = (...refusal: Refusal) => void
/** How to handle requests with a given head. It is reused while a connection repeats that head. */
export type Route =
  | { readonly refusal: Refusal }
  | { readonly answer: (body: Buffer, reply: Reply, refuse: Refuse) => void }
  /** Hands the connection over to another protocol. */
  | { readonly upgrade: (socket: Socket, refuse: Refuse) => void }

/** Maximum size of a request head. */
const MAX_HEAD_BYTES = 8192
const MAX_CONNECTIONS = 20_000
const END = '\r\n\r\n'

export type HttpListener = { readonly port: number; close(): void }

/** Listens on 127.0.0.1. `maxBodyBytes` limits the size of request bodies. */
export async function serveHttp(
  port: number,
  maxBodyBytes: number,
  routeOf: (head: Head) => Route,
): Promise<HttpListener> {
  const sockets = new Set<Socket>()
  const server = createServer({ noDelay: true }, (socket) => {
    sockets.add(socket)
    socket.on('close', () => sockets.delete(socket))
    socket.on('error', () => {})
    const connection = new Connection(socket, maxBodyBytes, routeOf)
    socket.on('data', connection.take)
  })
  server.maxConnections = MAX_CONNECTIONS
  server.listen(port, '127.0.0.1')
  await once(server, 'listening')
  return {
    port: (server.address() as { port: number }).port,
    close() {
      server.close()
      for (const socket of sockets) socket.destroy()
    },
  }
}

class Connection {
  private readonly socket: Socket
  private readonly maxBodyBytes: number
  private readonly routeOf: (head: Head) => Route
  /** The raw bytes of the last head, with its route and body length. */
  private head = Buffer.alloc(0)
  private route: Route = { refusal: [400, 'no request'] }
  private bodyBytes = 0
  /** Buffered input: an incomplete request, or pipelined requests that wait for the current one. */
  private rest: Buffer = this.head
  private busy = false

  constructor(socket: Socket, maxBodyBytes: number, routeOf: (head: Head) => Route) {
    this.socket = socket
    this.maxBodyBytes = maxBodyBytes
    this.routeOf = routeOf
  }

  readonly take = (data: Buffer): void => {
    this.rest = this.rest.length === 0 ? data : Buffer.concat([this.rest, data])
    if (!this.busy) this.next()
    else if (this.rest.length > MAX_HEAD_BYTES + this.maxBodyBytes)
      this.refuse(400, 'one request after another')
  }

  private next(): void {
    const { rest } = this
    if (rest.length === 0 || (!this.repeatsHead() && !this.readHead())) return
    const { route, head } = this
    if ('refusal' in route) {
      this.refuse(...route.refusal)
      return
    }
    const end = head.length + this.bodyBytes
    if (rest.length < end) return
    this.rest = rest.subarray(end)
    if ('upgrade' in route) {
      this.socket.off('data', this.take)
      route.upgrade(this.socket, this.refuse)
      return
    }
    this.busy = true
    route.answer(rest.subarray(head.length, end), this.reply, this.refuse)
  }

  private repeatsHead(): boolean {
    const { length } = this.head
    return (
      length > 0 && this.rest.length >= length && this.rest.compare(this.head, 0, length, 0, length) === 0
    )
  }

  /** Parses and routes a new head. Returns false if it is incomplete or too large. */
  private readHead(): boolean {
    const end = this.rest.indexOf(END)
    if (end > MAX_HEAD_BYTES || (end < 0 && this.rest.length > MAX_HEAD_BYTES)) {
      this.refuse(431, `a head has at most ${MAX_HEAD_BYTES} bytes`)
      return false
    }
    if (end < 0) return false
    this.head = Buffer.from(this.rest.subarray(0, end + END.length))
    const head = parseHead(this.head.toString('latin1', 0, end))
    this.bodyBytes = Number(head?.headers['content-length'] ?? 0)
    this.route =
      head === undefined || !Number.isInteger(this.bodyBytes) || this.bodyBytes < 0
        ? { refusal: [400, 'this is no HTTP/1.1'] }
        : head.headers['transfer-encoding'] !== undefined
          ? { refusal: [411, 'a body needs its content-length'] }
          : this.bodyBytes > this.maxBodyBytes
            ? { refusal: [413, `a message has at most ${this.maxBodyBytes} bytes`] }
            : this.routeOf(head)
    return true
  }

  private readonly reply: Reply = (type, body) => {
    this.busy = false
    if (this.socket.destroyed) return
    const head = `HTTP/1.1 200 OK\r\ncontent-type: ${type}\r\ncontent-length: ${body.length}${END}`
    const all = Buffer.allocUnsafe(head.length + body.length)
    all.write(head, 'latin1')
    all.set(body, head.length)
    this.socket.write(all)
    if (this.rest.length > 0) this.next()
  }

  private readonly refuse: Refuse = (status, text) => {
    // Discard the rest of the request. Unread input would reset the connection before the client sees the
    // response.
    this.socket.off('data', this.take).resume()
    this.socket.end(
      `HTTP/1.1 ${status} Refused\r\ncontent-type: text/plain\r\nconnection: close\r\n` +
        `content-length: ${text.length + 1}${END}${text}\n`,
    )
  }
}

function parseHead(text: string): Head | undefined {
  const [first = '', ...lines] = text.split('\r\n')
  const [, method, url] = /^([A-Z]+) (\/\S*) HTTP\/1\.1$/.exec(first) ?? []
  if (method === undefined || url === undefined) return undefined
  const headers: Record<string, string> = {}
  for (const line of lines) {
    const [, name, value] = /^([^:\s]+):[ \t]*(.*?)[ \t]*$/.exec(line) ?? []
    if (name === undefined || value === undefined) return undefined
    headers[name.toLowerCase()] = value
  }
  return { method, url, headers }
}
