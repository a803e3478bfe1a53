// The interface that the three port mapping protocols implement, and the UDP exchange that they share.
//
// No protocol authenticates the router, and a device on the LAN can forge a source address. The agent
// therefore contacts only the gateway of its route to the Internet, and not any device that responds to SSDP.

import type { PortMappingProtocol } from '@skep/wire/agent/reachability.ts'
import type { MappingRequest } from '@skep/wire/net/pcp.ts'
import type { Network } from '../network.ts'
import type { Route } from './route.ts'

/** The wait for a response starts at 250 ms and doubles (RFC 6886 section 3.1), for 3.75 s in total. */
const RESPONSE_TIMEOUTS_MS = [250, 500, 1000, 2000]

/** A router that has responded to one protocol. Its methods reject with a message for the user. */
export type Router = {
  readonly protocol: PortMappingProtocol
  /** Creates or renews a mapping, and returns it with the granted port and lifetime. */
  map(request: MappingRequest): Promise<MappingRequest>
  unmap(granted: MappingRequest): Promise<unknown>
  /** Returns the external address as the router reports it. Call it after `map`. */
  getExternalAddress(): Promise<string | undefined>
}

export type RouterLink = Route & {
  readonly network: Network
  /** Proves to a PCP server that a request comes from the owner of the mapping. */
  readonly pcpNonce: Uint8Array
  /** Cancels all requests. */
  readonly signal: AbortSignal
  readonly onRejectedMessage: () => void
}

/** Resolves to the router if it supports a protocol, and rejects otherwise. `signal` cancels the search. */
export type DiscoverRouter = (link: RouterLink, signal: AbortSignal) => Promise<Router>

/**
 * Sends datagrams until `accept` returns a value for a datagram from the router. Other datagrams are dropped
 * and counted. Rejects after the last timeout, or when `link.signal` aborts.
 */
export async function exchangeDatagrams<T>(
  { network, localAddress, routerAddress, signal, onRejectedMessage }: RouterLink,
  requests: readonly (readonly [bytes: Uint8Array, port: number, address: string])[],
  accept: (bytes: Uint8Array) => T | null,
): Promise<T> {
  const socket = network.bindUdp(4, { address: localAddress })
  const { promise, resolve, reject } = Promise.withResolvers<T>()
  const fail = (): void => reject(new Error('no response'))
  let timer: NodeJS.Timeout | undefined
  const send = (attempt: number): void => {
    if (signal.aborted || attempt === RESPONSE_TIMEOUTS_MS.length) {
      fail()
      return
    }
    // Treat send errors as packet loss.
    for (const [bytes, port, address] of requests) socket.send(bytes, port, address, () => {})
    timer = setTimeout(send, RESPONSE_TIMEOUTS_MS[attempt], attempt + 1)
  }
  socket.on('error', reject).on('message', (bytes, { address }) => {
    const response = address === routerAddress ? accept(bytes) : null
    if (response === null) onRejectedMessage()
    else resolve(response)
  })
  signal.addEventListener('abort', fail)
  try {
    socket.setMulticastInterface(localAddress)
    send(0)
    return await promise
  } finally {
    clearTimeout(timer)
    signal.removeEventListener('abort', fail)
    socket.close()
  }
}
