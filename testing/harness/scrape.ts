// A one-shot UDP scrape (BEP 15), for checking the size of a swarm in tests.

import { createSocket } from 'node:dgram'
import { isIP } from 'node:net'
import { type Counts, decodeUdpResponse, encodeRequest } from '@skep/wire/tracker/udp-tracker.ts'

const RESPONSE_TIMEOUT_MS = 500

/** Sends one datagram and returns the response, or undefined on timeout or error. */
function exchange(address: string, port: number, bytes: Uint8Array): Promise<Uint8Array | undefined> {
  const socket = createSocket(isIP(address) === 6 ? 'udp6' : 'udp4')
  return new Promise((done) => {
    const end = (response: Uint8Array | undefined): void => {
      clearTimeout(timer)
      socket.close()
      done(response)
    }
    const timer = setTimeout(() => end(undefined), RESPONSE_TIMEOUT_MS)
    socket.once('error', () => end(undefined))
    socket.once('message', end)
    socket.send(bytes, port, address)
  })
}

let transaction = 1

/** Returns the counts of one swarm, or undefined if the tracker does not respond with them. */
export async function scrape(
  address: string,
  port: number,
  infoHash: Uint8Array,
): Promise<Counts | undefined> {
  const family = isIP(address) === 6 ? 6 : 4
  const first = await exchange(
    address,
    port,
    encodeRequest({ kind: 'connect', transactionId: transaction++ }),
  )
  if (first === undefined) return undefined
  const connected = decodeUdpResponse(first, family)
  if (connected.kind !== 'connect') return undefined
  const { connectionId } = connected
  const request = {
    kind: 'scrape',
    connectionId,
    transactionId: transaction++,
    infoHashes: [infoHash],
  } as const
  const second = await exchange(address, port, encodeRequest(request))
  if (second === undefined) return undefined
  const response = decodeUdpResponse(second, family)
  return response.kind === 'scrape' ? response.counts[0] : undefined
}
