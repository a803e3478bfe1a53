// Opens outgoing connections, with TLS under a network key. DNS results are not cached, so each dial finds a
// moved member.

import type { LookupFunction, OnReadOpts, Socket } from 'node:net'
import { connect } from 'node:tls'
import type { Address } from './frames/types.ts'
import {
  didHandshakeUsePsk,
  isWrongNetworkKeyError,
  type NetworkKeys,
  type Psk,
  pskClientOptions,
} from './psk.ts'

/** Time limit for a new connection to authenticate and identify itself. */
export const HANDSHAKE_TIMEOUT_MS = 5000

/** The reason why a dial failed. */
export type DialFailure = {
  readonly message: string
  /** True if the peer is reachable but has another network key. */
  readonly wrongKey: boolean
}

export type DialOptions = {
  readonly address: Address
  readonly key: Psk
  /** The connection is closed when `key` is removed from these. */
  readonly networkKeys: NetworkKeys
  readonly lookup?: LookupFunction | undefined
  /** Name of the dialing replica. */
  readonly name?: string
  /** Receives the input in a reused buffer, instead of `data` events. */
  readonly onread?: OnReadOpts
}

/**
 * Makes one connection attempt. Calls either `opened`, once the connection is authenticated, or `failed`,
 * exactly once. The caller enforces a timeout by destroying the socket.
 */
export const dial = (
  { address, key, networkKeys, lookup, name, onread }: DialOptions,
  opened: (socket: Socket) => void,
  failed: (failure: DialFailure) => void,
): Socket => {
  let settled = false
  const once = (act: () => void): void => {
    if (settled) return
    settled = true
    act()
  }
  const fail = (message: string, wrongKey = false): void => once(() => failed({ message, wrongKey }))
  const socket = connect({ ...address, ...pskClientOptions(key, name), lookup, ...(onread && { onread }) })
  socket.once('secureConnect', () => {
    if (didHandshakeUsePsk(socket)) return once(() => opened(socket))
    socket.destroy()
    fail('the peer did not authenticate with the network key', true)
  })
  socket.on('error', (error) => {
    if (isWrongNetworkKeyError(error)) fail('wrong network key', true)
    else fail(describeDialError(errorCodeOf(error), address))
  })
  socket.on('close', () => fail('the connection closed during the handshake'))
  networkKeys.closeOnRemoval(socket, key.identity)
  return socket
}

export const errorCodeOf = (error: Error): string => (error as NodeJS.ErrnoException).code ?? error.message

const describeDialError = (code: string, { host, port }: Address): string => {
  if (code === 'ENOTFOUND') return `cannot resolve the host name ${host}`
  if (code === 'ECONNREFUSED') return `connection refused by ${formatAddress({ host, port })}`
  if (code === 'ERR_SSL_WRONG_VERSION_NUMBER' || code === 'ERR_SSL_PACKET_LENGTH_TOO_LONG')
    return `${formatAddress({ host, port })} does not use TLS: check that it is a replica port`
  return `${formatAddress({ host, port })}: ${code}`
}

export const formatAddress = ({ host, port }: Address): string =>
  host.includes(':') ? `[${host}]:${port}` : `${host}:${port}`
