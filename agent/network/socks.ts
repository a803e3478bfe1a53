// A SOCKS5 client (RFC 1928, RFC 1929), and the only module that imports the socks package. Host names are
// sent to the proxy, which resolves them. Errors of that package hold the password, so they are replaced.

import type { Socket as DgramSocket } from 'node:dgram'
import { EventEmitter, once } from 'node:events'
import { createRequire } from 'node:module'
import type { Socket } from 'node:net'
import { unescape as percentDecode } from 'node:querystring'
import { formatIPv6, parseIPv6 } from '@skep/wire/net/ip.ts'
// biome-ignore lint/style/noRestrictedImports: this file wraps the package
import type { SocksRemoteHost } from 'socks'

let socksPackage: typeof import('socks') | undefined

/** Loads the package on demand, because most agents use no proxy. */
function loadSocksClient() {
  return (socksPackage ??= createRequire(import.meta.url)('socks') as typeof import('socks')).SocksClient
}

const DEFAULT_PROXY_PORT = 1080
const MAX_HOST_NAME_BYTES = 255
const ASSOCIATE_TIMEOUT_MS = 10_000
/** After UDP ASSOCIATE has failed, datagrams are rejected for this long before the next attempt. */
const ASSOCIATE_RETRY_MS = 5000
/** Maximum number of datagrams that wait for UDP ASSOCIATE. Further ones are dropped. */
const MAX_WAITING_DATAGRAMS = 1024
/** Minimum interval between warnings with the same text. */
const WARNING_INTERVAL_MS = 3_600_000
/** Interval of TCP keepalive probes on the idle connection that keeps a UDP association alive. */
const KEEPALIVE_MS = 30_000
/** Matches the socks package's errors for a wrong version, method or reply code, or unexpected bytes. */
const MALFORMED_RESPONSE_PATTERN = /invalid(?!.*no accepted)|internal|- (undefined|Granted)$/i

/** The part of `dgram.Socket` that also works through a proxy. There, `address` may be a host name. */
export type UdpSocket = {
  send(bytes: Uint8Array, port: number, address: string, onSent?: (error: Error | null) => void): void
  on(event: 'message', listener: (bytes: Buffer, from: { address: string; port: number }) => void): unknown
  close(): unknown
}

/** The sockets with which the proxy itself is reached, and the receivers of its problems. */
export type ProxyContext = {
  connect(host: string, port: number): Socket
  bindUdpFor(address: string): DgramSocket
  onMalformedMessage(): void
  warn(message: string): void
}

type Association = { readonly control: Socket; readonly udp: DgramSocket }

export class SocksProxy {
  private readonly server: { host: string; port: number; type: 5; userId: string; password: string }
  private readonly context: ProxyContext
  private readonly warnedAtMsByMessage = new Map<string, number>()

  constructor(url: string, context: ProxyContext) {
    const { hostname, port, username, password } = new URL(url)
    this.context = context
    this.server = {
      host: hostname.replace(/^\[(.*)\]$/, '$1'),
      port: Number(port || DEFAULT_PROXY_PORT),
      type: 5,
      userId: percentDecode(username),
      password: percentDecode(password),
    }
  }

  /** Resolves to a connection to the host. Rejects if the proxy is unreachable or refuses. */
  async connect(host: string, port: number, signal: AbortSignal): Promise<Socket> {
    if (Buffer.byteLength(host) > MAX_HOST_NAME_BYTES) throw new Error('the host name is too long for SOCKS5')
    return (await this.request('connect', { host, port }, signal)).socket
  }

  private async request(command: 'connect' | 'associate', destination: SocksRemoteHost, signal: AbortSignal) {
    const socket = this.context.connect(this.server.host, this.server.port).on('error', () => {})
    let isConnected = false
    try {
      await once(socket, 'connect', { signal })
      isConnected = true
      // Keep a listener for errors, because the client also emits one when an aborted socket closes.
      const client = new (loadSocksClient())({ proxy: this.server, command, destination }).on(
        'error',
        () => {},
      )
      client.connect(socket)
      const [reply] = (await once(client, 'established', { signal })) as [{ remoteHost?: SocksRemoteHost }]
      if (reply.remoteHost === undefined) throw new Error('invalid address type in the reply')
      return { socket, boundPort: reply.remoteHost.port }
    } catch (error) {
      socket.destroy()
      const reason = signal.aborted ? 'no response' : (error as Error).message
      if (isConnected && MALFORMED_RESPONSE_PATTERN.test(reason)) this.context.onMalformedMessage()
      const message = `${isConnected ? 'the proxy request failed' : 'cannot connect to the proxy'}: ${reason}`
      if (isConnected ? /authentication/i.test(reason) : !signal.aborted) this.warn(message)
      else if (command === 'associate')
        this.warn(`UDP trackers and the DHT are unavailable, because the proxy does not relay UDP: ${reason}`)
      throw new Error(message)
    }
  }

  private warn(message: string): void {
    const nowMs = performance.now()
    if (nowMs - (this.warnedAtMsByMessage.get(message) ?? -Infinity) < WARNING_INTERVAL_MS) return
    this.warnedAtMsByMessage.set(message, nowMs)
    this.context.warn(message)
  }

  /** Returns a socket that associates at its first datagram, and again whenever the association has ended. */
  openUdp(): UdpSocket {
    const events = new EventEmitter()
    const closing = new AbortController()
    let current: Promise<Association> | null = null
    let waitingCount = 0
    const associate = (): Promise<Association> => {
      const signal = AbortSignal.any([closing.signal, AbortSignal.timeout(ASSOCIATE_TIMEOUT_MS)])
      const association = this.associate(events, signal)
      const forget = (): void => void (current = null)
      association.then(
        ({ control }) => control.once('close', forget),
        () => setTimeout(forget, ASSOCIATE_RETRY_MS).unref(),
      )
      return association
    }
    return {
      on: (event, listener) => events.on(event, listener),
      send: (bytes, port, host, onSent = () => {}) => {
        if (closing.signal.aborted || waitingCount >= MAX_WAITING_DATAGRAMS) return
        const data = Buffer.from(bytes)
        waitingCount++
        current ??= associate()
        current
          .finally(() => waitingCount--)
          .then(({ udp }) =>
            udp.send(loadSocksClient().createUDPFrame({ remoteHost: { host, port }, data }), onSent),
          )
          .catch(onSent)
      },
      close: () => {
        closing.abort()
        current?.then(({ control }) => control.destroy()).catch(() => {})
      },
    }
  }

  private async associate(events: EventEmitter, signal: AbortSignal): Promise<Association> {
    const { socket: control, boundPort } = await this.request(
      'associate',
      { host: '0.0.0.0', port: 0 },
      signal,
    )
    try {
      // Ignore the relay address in the reply. A proxy behind a NAT reports a private address, and a hostile
      // proxy could name another host.
      const relayAddress = control.remoteAddress!
      const udp = this.context.bindUdpFor(relayAddress)
      control.setKeepAlive(true, KEEPALIVE_MS).once('close', () => udp.close())
      udp.connectSync(boundPort, relayAddress)
      udp.on('message', (frame) => {
        const datagram = decodeUdpFrame(frame)
        if (datagram === null) this.context.onMalformedMessage()
        else events.emit('message', datagram.bytes, datagram.from)
      })
      return { control, udp }
    } catch (error) {
      control.destroy()
      throw error
    }
  }
}

/**
 * Decodes a relayed datagram (RFC 1928 section 7): 2 reserved bytes, the fragment number, the address type,
 * the sender's address and port, and the data. Returns null if it is malformed or a fragment.
 */
export function decodeUdpFrame(
  frame: Buffer,
): { bytes: Buffer; from: { address: string; port: number } } | null {
  const addressBytes = frame[3] === 1 ? 4 : frame[3] === 4 ? 16 : frame[3] === 3 ? 1 + (frame[4] ?? 0) : null
  if (addressBytes === null || frame[2] !== 0 || frame.length < 4 + addressBytes + 2) return null
  const { remoteHost, data } = loadSocksClient().parseUDPFrame(frame)
  const ipv6 = parseIPv6(remoteHost.host)
  return {
    bytes: data,
    from: { address: ipv6 === null ? remoteHost.host : formatIPv6(ipv6), port: remoteHost.port },
  }
}
