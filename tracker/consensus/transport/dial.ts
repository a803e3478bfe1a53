// Opens outgoing connections, with TLS under a network key. resolver.ts resolves the host names.

import type { Socket } from 'node:net'
import { connect } from 'node:tls'
import type { Psk } from '@skep/runtime/tls/psk.ts'
import { FramedConnection } from './connection.ts'
import type { Frame } from './frames/frame.ts'
import type { Address } from './frames/types.ts'
import { didHandshakeUsePsk, isWrongNetworkKeyError, type NetworkKeys, pskClientOptions } from './psk.ts'
import type { HostResolver } from './resolver.ts'

/** Time limit for an accepted connection to authenticate and identify itself. */
export const HANDSHAKE_TIMEOUT_MS = 5000
const DEFAULT_DIAL_TIMEOUT_MS = 3000

/** All dialed connections of a thread read into this buffer, so that responses create no garbage. */
const READ_BUFFER = new Uint8Array(64 * 1024)

/** The reason why a dial failed, or why its connection closed. */
export type DialFailure = {
  readonly message: string
  /** True if the peer is reachable but has another network key. */
  readonly wrongKey: boolean
}

export type DialOptions = {
  /** The connection is closed when its key is removed from these. */
  readonly networkKeys: NetworkKeys
  readonly now: () => number
  /** Without it, only the system's resolver is used. */
  readonly resolver?: HostResolver | undefined
  /** Name of the dialing replica. */
  readonly name?: string
  /** Time limit for each TLS handshake, and then again for the first frame from the peer. */
  readonly timeoutMs?: number
  /** Called if the peer accepts none of the network keys. `key` is the last one that was tried. */
  readonly onIncompatible?: (address: Address, failure: DialFailure, key: Psk) => void
}

export type DialEvents = {
  /** Called once the connection is authenticated. The dialing side sends the first frame. */
  readonly onOpen: (connection: FramedConnection) => void
  /** Handles a frame, which is valid only during the call. */
  readonly onFrame: (frame: Frame, connection: FramedConnection) => void
  /** Called once if the dial fails or its connection closes, unless it was canceled. */
  readonly onFailure: (failure: DialFailure) => void
}

/** One connection attempt and the resulting connection. It tries each network key in turn, for rotations. */
export class Dial {
  socket!: Socket
  private readonly address: Address
  private readonly options: DialOptions & DialEvents
  private readonly timer: ReturnType<typeof setTimeout>
  private connection: FramedConnection | undefined
  private hasEnded = false

  constructor(address: Address, options: DialOptions & DialEvents) {
    const { timeoutMs = DEFAULT_DIAL_TIMEOUT_MS } = options
    this.address = address
    this.options = options
    this.timer = setTimeout(() => this.fail(`no response within ${timeoutMs} ms`), timeoutMs)
    this.connect(options.networkKeys.primary)
  }

  /** Ends the attempt or closes the connection. No event follows. */
  cancel(reason: string): void {
    this.hasEnded = true
    clearTimeout(this.timer)
    this.connection?.close(reason)
    this.socket.destroy()
  }

  private connect(key: Psk): void {
    const { address, options } = this
    const { networkKeys, resolver, name } = options
    const callback = (length: number): boolean => {
      this.connection?.receive(READ_BUFFER.subarray(0, length))
      return true
    }
    const tls = {
      ...address,
      ...pskClientOptions(key, name),
      lookup: resolver?.lookup,
      onread: { buffer: READ_BUFFER, callback },
    }
    const socket = (this.socket = connect(tls))
    const failHandshake = (message: string, wrongKey = false): void => {
      if (this.hasEnded || socket !== this.socket || this.connection) return
      socket.destroy()
      const nextKey = networkKeys.after(key)
      if (wrongKey && nextKey) {
        this.timer.refresh()
        return void this.connect(nextKey)
      }
      if (wrongKey) options.onIncompatible?.(address, { message, wrongKey }, key)
      this.fail(message, wrongKey)
    }
    socket.once('secureConnect', () => {
      if (!didHandshakeUsePsk(socket))
        failHandshake('the peer did not authenticate with the network key', true)
      else this.open()
    })
    socket.on('error', (error) => {
      if (isWrongNetworkKeyError(error)) failHandshake('wrong network key', true)
      else failHandshake(describeDialError(errorCodeOf(error), address))
    })
    socket.on('close', () => failHandshake('the connection closed during the handshake'))
    networkKeys.closeOnRemoval(socket, key.identity)
  }

  private open(): void {
    const { now, onOpen, onFrame } = this.options
    if (this.hasEnded) return
    this.timer.refresh()
    this.connection = new FramedConnection(this.socket, now, {
      onFrame: (frame) => {
        clearTimeout(this.timer)
        return void onFrame(frame, this.connection!)
      },
      onClosed: (reason) => this.fail(reason),
    })
    onOpen(this.connection)
  }

  private fail(message: string, wrongKey = false): void {
    if (this.hasEnded) return
    this.cancel(message)
    this.options.onFailure({ message, wrongKey })
  }
}

export function errorCodeOf(error: Error): string {
  return (error as NodeJS.ErrnoException).code ?? error.message
}

function describeDialError(code: string, address: Address): string {
  if (code === 'ENOTFOUND') return `cannot resolve the host name ${address.host}`
  if (code === 'ECONNREFUSED') return `connection refused by ${formatAddress(address)}`
  if (code === 'ERR_SSL_WRONG_VERSION_NUMBER' || code === 'ERR_SSL_PACKET_LENGTH_TOO_LONG')
    return `${formatAddress(address)} does not use TLS: check that it is a replica port`
  if (code === 'ERR_SSL_TLSV1_ALERT_NO_APPLICATION_PROTOCOL')
    return `${formatAddress(address)} uses another frame format: run the same release on both replicas`
  return `${formatAddress(address)}: ${code}`
}

export function formatAddress({ host, port }: Address): string {
  return host.includes(':') ? `[${host}]:${port}` : `${host}:${port}`
}
