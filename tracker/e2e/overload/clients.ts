// Clients of each protocol that send one change after another, and retry at once after a failure.

import { once } from 'node:events'
import { connect as connectHttp2 } from 'node:http2'
import { connect, type Socket } from 'node:net'
import { text } from 'node:stream/consumers'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect as connectTls, createSecureContext } from 'node:tls'
import { hashFromNumber, UdpClient } from '@skep/testing/harness/udp-client.ts'
import { until, withTimeout } from '@skep/testing/harness/wait.ts'
import { WebSocket } from 'ws'
import type { Replica } from '../../harness/cluster/replicas.ts'

/** libtorrent gives up on an announce after this long. */
const TIMEOUT_MS = 10_000
/** A UDP client sends its request again after this long, because a dropped one gets no response. */
const UDP_TIMEOUT_MS = 1000
const secureContext = createSecureContext()

type Target = Replica & { readonly token: string }
type Connection = {
  /** Sends a change for the client with this number. Resolves to true if it was stored. */
  change(client: number): Promise<boolean>
  close(): void
}
export type Protocol = {
  readonly connectionCount: number
  /** The number of clients that share a connection. */
  readonly clientsPerConnection?: number
  open(target: Target, localAddress: string): Promise<Connection>
}

let passkeyCount = 0

export const PROTOCOLS: Record<string, Protocol> = {
  udp: { connectionCount: 40, clientsPerConnection: 50, open: openUdp },
  http: { connectionCount: 400, open: oneConnectionPerRequest('httpPort', false, announceRequest) },
  https: { connectionCount: 100, open: oneConnectionPerRequest('httpPort', true, announceRequest) },
  // So many that the last would wait for longer than their timeout.
  'https-excess': { connectionCount: 1000, open: oneConnectionPerRequest('httpPort', true, announceRequest) },
  'keep-alive': { connectionCount: 600, open: openKeepAlive },
  http2: { connectionCount: 10, clientsPerConnection: 30, open: openHttp2 },
  rpc: { connectionCount: 100, open: oneConnectionPerRequest('httpPort', false, rpcAnnounceRequest) },
  websocket: { connectionCount: 600, open: openWebSocket },
  control: { connectionCount: 48, open: oneConnectionPerRequest('controlPort', false, addPasskeyRequest) },
}

/** The handshakes alone take a slow machine several seconds under the CPU limit. */
const RECONNECT_TIMEOUT_MS = 30_000

/** Runs the clients of a protocol until it is disposed. */
export class Load implements AsyncDisposable {
  /** The time of each success, from `performance.now()`. */
  private readonly successTimes: number[] = []
  private readonly connections = new Set<Connection>()
  private readonly loops: Promise<void>[]
  private openedCount = 0
  private isStopped = false

  constructor(protocol: Protocol, target: Target) {
    this.loops = Array.from({ length: protocol.connectionCount }, (_, n) => this.run(protocol, target, n))
  }

  /** Returns the successes per second in a period. */
  rateOf(fromMs: number, durationMs: number): number {
    return (
      (1000 * this.successTimes.filter((ms) => ms >= fromMs && ms < fromMs + durationMs).length) / durationMs
    )
  }

  /** Closes all connections, and resolves when their clients have opened as many new ones. */
  async reconnect(): Promise<void> {
    const wantedCount = this.openedCount + this.connections.size
    this.disconnect()
    await until('the clients have reconnected', RECONNECT_TIMEOUT_MS, () => this.openedCount >= wantedCount)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.isStopped = true
    this.disconnect()
    await Promise.all(this.loops)
  }

  private disconnect(): void {
    for (const connection of this.connections) connection.close()
    this.connections.clear()
  }

  private async run({ open, clientsPerConnection = 1 }: Protocol, target: Target, n: number): Promise<void> {
    while (!this.isStopped) {
      const connection = await open(target, `127.1.${n >> 7}.${1 + (n & 127)}`).catch(() => sleep(100))
      if (connection === undefined) continue
      const closed = Promise.withResolvers<false>()
      const tracked = { ...connection, close: () => closed.resolve(false) }
      this.connections.add(tracked)
      this.openedCount++
      const runClient = async (client: number): Promise<void> => {
        while (this.connections.has(tracked) && !this.isStopped)
          if (await connection.change(client)) this.successTimes.push(performance.now())
      }
      const clients = Array.from({ length: clientsPerConnection }, (_, i) =>
        runClient(n * clientsPerConnection + i),
      )
      await Promise.race([closed.promise, Promise.all(clients).catch(() => {})])
      this.connections.delete(tracked)
      connection.close()
    }
  }
}

function idOf(client: number): string {
  return String(client).padStart(20, '0')
}

function announcePath(client: number): string {
  return `/announce?info_hash=${idOf(client % 100)}&peer_id=${idOf(client)}&port=${1000 + client}&left=1&compact=1&event=started`
}

function announceRequest(client: number): string {
  return `GET ${announcePath(client)} HTTP/1.1\r\nHost: t\r\nConnection: close\r\n\r\n`
}

function rpcRequest(path: string, message: object, headers = ''): string {
  const body = JSON.stringify(message)
  return `POST ${path} HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\nContent-Type: application/json\r\nContent-Length: ${body.length}\r\n${headers}\r\n${body}`
}

function rpcAnnounceRequest(client: number): string {
  const [infoHash, peerId] = [client % 100, client].map((n) => idOf(n).repeat(2))
  return rpcRequest('/skep.tracker.v1.Tracker/Announce', {
    infoHash,
    peerId,
    port: 1000 + client,
    event: 'EVENT_STARTED',
  })
}

function addPasskeyRequest(_: number, { token }: Target): string {
  const message = { name: `user${passkeyCount++}` }
  return rpcRequest('/skep.cluster.v1.Cluster/AddPasskey', message, `Authorization: Bearer ${token}\r\n`)
}

function isSuccess(response: string): boolean {
  return response.startsWith('HTTP/1.1 200') && !response.includes('failure reason')
}

function dial(port: number, localAddress: string): Socket {
  const socket = connect({ host: '127.0.0.1', port, localAddress }).on('error', () => {})
  return socket.setTimeout(TIMEOUT_MS, () => socket.destroy(new Error('timed out')))
}

function oneConnectionPerRequest(
  port: 'httpPort' | 'controlPort',
  usesTls: boolean,
  requestOf: (client: number, target: Target) => string,
): Protocol['open'] {
  return async (target, localAddress) => {
    let socket: Socket | undefined
    return {
      async change(client) {
        socket = dial(target[port], localAddress)
        const stream = usesTls ? connectTls({ socket, secureContext, rejectUnauthorized: false }) : socket
        stream.write(requestOf(client, target))
        return isSuccess(await text(stream))
      },
      close: () => socket?.destroy(),
    }
  }
}

async function openKeepAlive({ httpPort }: Target, localAddress: string): Promise<Connection> {
  const socket = dial(httpPort, localAddress)
  return {
    async change(client) {
      socket.write(`GET ${announcePath(client)} HTTP/1.1\r\nHost: t\r\n\r\n`)
      return isSuccess(String(await once(socket, 'data')))
    },
    close: () => socket.destroy(),
  }
}

async function openHttp2({ httpPort }: Target, localAddress: string): Promise<Connection> {
  const createConnection = () => dial(httpPort, localAddress)
  const session = connectHttp2('http://t', { createConnection }).on('error', () => {})
  return {
    change: async (client) =>
      (await text(session.request({ ':path': announcePath(client) }))).includes('8:interval'),
    close: () => session.destroy(),
  }
}

async function openWebSocket({ httpPort }: Target, localAddress: string): Promise<Connection> {
  const socket = new WebSocket(`ws://127.0.0.1:${httpPort}/announce`, { localAddress }).on('error', () => {})
  await once(socket, 'open')
  let count = 0
  return {
    async change(client) {
      // A repeated `started` would change nothing.
      const fields = { info_hash: idOf(client), peer_id: idOf(client), left: count++ % 2, event: 'started' }
      socket.send(JSON.stringify({ action: 'announce', ...fields }))
      const response = await withTimeout('announce', TIMEOUT_MS, once(socket, 'message'))
      return String(response[0]).includes('"interval"')
    },
    close: () => socket.terminate(),
  }
}

async function openUdp({ udpPort }: Target, localAddress: string): Promise<Connection> {
  const udp = await UdpClient.open('127.0.0.1', udpPort, localAddress)
  const infoHashes = Array.from({ length: 100 }, (_, n) => hashFromNumber(n))
  return {
    async change(client) {
      const fields = { infoHash: infoHashes[client % 100]!, port: 1000 + client }
      return (await udp.tryAnnounce(fields, UDP_TIMEOUT_MS))?.kind === 'announce'
    },
    close: () => udp.close(),
  }
}
