// An HTTP origin for tests of publishing. It serves files from memory with entity tags and ranges, and counts
// the bytes that it sends.

import { hash } from 'node:crypto'
import { once } from 'node:events'
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'

export class Origin {
  /** The files by URL path, such as `/model.bin`. */
  readonly files = new Map<string, Buffer>()
  /** Body bytes that have been handed to the network. */
  sentBytes = 0
  /** Runs before each request, and returns true if it has handled the request itself. */
  intercept: (request: IncomingMessage, response: ServerResponse) => boolean = () => false
  private readonly server: Server = createServer((request, response) => this.respond(request, response))
  private host = ''

  static async start(host = '127.0.0.1'): Promise<Origin> {
    const origin = new Origin()
    origin.host = host
    await once(origin.server.listen(0, host), 'listening')
    return origin
  }

  get hostPort(): string {
    return `${this.host}:${(this.server.address() as AddressInfo).port}`
  }

  /** Serves `bytes` at `path`, and returns their URL. */
  serve(path: string, bytes: Buffer): string {
    this.files.set(path, bytes)
    return `http://${this.hostPort}${path}`
  }

  close(): void {
    this.server.close()
    this.server.closeAllConnections()
  }

  private respond(request: IncomingMessage, response: ServerResponse): void {
    if (this.intercept(request, response)) return
    const bytes = this.files.get(request.url!.split('?')[0]!)
    if (bytes === undefined) return void response.writeHead(404).end()
    const etag = entityTagOf(bytes)
    const { range = '', 'if-range': validator = etag, 'if-none-match': known } = request.headers
    if (known === etag) return void response.writeHead(304).end()
    const [, from, to] = (validator === etag && /^bytes=(\d+)-(\d*)$/.exec(range)) || []
    const [start, end] = [Number(from ?? 0), to ? Number(to) + 1 : bytes.length]
    response.writeHead(from === undefined ? 200 : 206, {
      etag,
      'content-length': end - start,
      ...(from !== undefined && { 'content-range': `bytes ${start}-${end - 1}/${bytes.length}` }),
    })
    this.sentBytes += end - start
    response.end(bytes.subarray(start, end))
  }
}

export const entityTagOf = (bytes: Buffer): string => `"${hash('sha1', bytes)}"`
