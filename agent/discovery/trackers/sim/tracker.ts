// A minimal UDP and HTTP tracker on loopback for tests, with hooks to simulate faulty trackers. Peers never
// expire.

import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { createServer, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { encodeScrapeReply } from '@skep/wire/tracker/fixtures/http-tracker.ts'
import { decodeRequest } from '@skep/wire/tracker/fixtures/udp-tracker.ts'
import { encodeAnnounceReply } from '@skep/wire/tracker/http-tracker.ts'
import { type AnnounceRequest, encodeUdpResponse } from '@skep/wire/tracker/udp-tracker.ts'

export type RecordedAnnounce = {
  readonly infoHash: string
  readonly event: string
  readonly port: number
  readonly bytesLeft: number
  readonly numwant: number
  readonly announceKeyHex: string
  /** Path and query, from the BEP 41 URL data or the HTTP request. */
  readonly url: string
  readonly clientAddress: string
}

export type FakeTracker = {
  readonly udpUrl: string
  readonly httpUrl: string
  /** Announces received, oldest first. */
  readonly receivedAnnounces: RecordedAnnounce[]
  /** Number of datagrams received, including dropped ones. */
  receivedDatagramCount: number
  /** Resolves to the first announce, past or future, that matches the predicate. */
  waitForAnnounce(predicate: (one: RecordedAnnounce) => boolean): Promise<RecordedAnnounce>
  /**
   * Intercepts a UDP request. Return undefined for the normal response, bytes to send instead, or null to
   * drop it.
   */
  interceptUdpRequest: (request: Uint8Array) => Uint8Array | null | undefined
  /** Intercepts an HTTP request. Return true if the hook handled it. */
  interceptHttpRequest: (url: string, response: ServerResponse) => boolean
  close(): Promise<void>
}

const UDP_EVENT_NAMES = ['', 'completed', 'started', 'stopped']

export async function startFakeTracker(host = '127.0.0.1', udpPort = 0): Promise<FakeTracker> {
  const swarms = new Map<string, Map<string, { address: string; port: number }>>()
  const waiting = new Set<() => void>()
  /** Records an announce and returns the other peers in the swarm. */
  const announce = (one: RecordedAnnounce): { address: string; port: number }[] => {
    const swarm = swarms.get(one.infoHash) ?? new Map<string, { address: string; port: number }>()
    swarms.set(one.infoHash, swarm)
    const name = `${one.clientAddress} ${one.port}`
    if (one.event === 'stopped') swarm.delete(name)
    else swarm.set(name, { address: one.clientAddress, port: one.port })
    tracker.receivedAnnounces.push(one)
    for (const check of waiting) check()
    return [...swarm].filter(([other]) => other !== name).map(([, peer]) => peer)
  }
  const socket = createSocket(host.includes(':') ? 'udp6' : 'udp4')
  socket.bind(udpPort, host)
  await once(socket, 'listening')
  socket.on('message', (bytes, { address, port }) => {
    tracker.receivedDatagramCount++
    const hookResponse = tracker.interceptUdpRequest(bytes)
    const response = hookResponse === undefined ? buildUdpResponse(bytes, address, announce) : hookResponse
    if (response !== null) socket.send(response, port, address)
  })
  const server = createServer((request, response) => {
    if (tracker.interceptHttpRequest(request.url!, response)) return
    // The gRPC/Connect API is not implemented.
    if (request.method !== 'GET') {
      response.writeHead(404).end()
      return
    }
    if (request.url!.startsWith('/scrape')) {
      const hashes = [...request.url!.matchAll(/info_hash=([^&]+)/g)].map(([, text]) =>
        percentEncodedToHex(text!),
      )
      const files = new Map(
        hashes.map((hash) => [
          hash,
          { complete: SCRAPE_COUNTS.seeders, incomplete: SCRAPE_COUNTS.leechers, downloaded: 0 },
        ]),
      )
      response.end(encodeScrapeReply({ kind: 'scrape', files }))
      return
    }
    const peers = announce(parseHttpAnnounceUrl(request.url!, request.socket.remoteAddress!))
    response.end(encodeAnnounceReply({ kind: 'announce', intervalSeconds: 1800, peers }))
  })
  server.listen(0, host)
  await once(server, 'listening')
  const urlHost = host.includes(':') ? `[${host}]` : host
  const tracker: FakeTracker = {
    udpUrl: `udp://${urlHost}:${socket.address().port}/announce`,
    httpUrl: `http://${urlHost}:${(server.address() as AddressInfo).port}/announce`,
    receivedAnnounces: [],
    receivedDatagramCount: 0,
    interceptUdpRequest: () => undefined,
    interceptHttpRequest: () => false,
    waitForAnnounce: (predicate) =>
      new Promise((resolve) => {
        const check = (): void => {
          const found = tracker.receivedAnnounces.find(predicate)
          if (found === undefined) return
          waiting.delete(check)
          resolve(found)
        }
        waiting.add(check)
        check()
      }),
    async close() {
      socket.close()
      server.closeAllConnections()
      server.close()
      await once(server, 'close')
    },
  }
  return tracker
}

/** The swarm counts that the fake tracker returns for every scrape. */
const SCRAPE_COUNTS = { seeders: 7, completed: 0, leechers: 1 }

function toHex(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString('hex')
}

function buildUdpResponse(
  bytes: Uint8Array,
  from: string,
  announce: (one: RecordedAnnounce) => { address: string; port: number }[],
): Uint8Array | null {
  const request = decodeRequest(bytes)
  const family = from.includes(':') ? 6 : 4
  if (request.kind === 'connect') return encodeUdpResponse({ ...request, connectionId: 0x5eedn }, family)
  if (request.kind === 'refused') return null
  const { transactionId } = request
  if (request.kind === 'scrape')
    return encodeUdpResponse(
      { kind: 'scrape', transactionId, counts: request.infoHashes.map(() => SCRAPE_COUNTS) },
      family,
    )
  const peers = announce(toRecordedUdpAnnounce(request, from))
  return encodeUdpResponse(
    { kind: 'announce', transactionId, intervalSeconds: 1800, leechers: peers.length, seeders: 0, peers },
    family,
  )
}

function toRecordedUdpAnnounce(request: AnnounceRequest, clientAddress: string): RecordedAnnounce {
  return {
    infoHash: toHex(request.infoHash),
    event: UDP_EVENT_NAMES[request.event] ?? '?',
    port: request.port,
    clientAddress,
    bytesLeft: Number(request.left),
    numwant: request.numWant,
    url: new TextDecoder().decode(request.urlData),
    announceKeyHex: request.key.toString(16).toUpperCase().padStart(8, '0'),
  }
}

/** Converts a percent-encoded info_hash to hex. */
function percentEncodedToHex(text: string): string {
  return text
    .replace(/%(..)|(.)/g, (_, code: string | undefined, plain: string) => code ?? toHex(Buffer.from(plain)))
    .toLowerCase()
}

function parseHttpAnnounceUrl(url: string, clientAddress: string): RecordedAnnounce {
  const params = new Map(
    url
      .slice(url.indexOf('?') + 1)
      .split('&')
      .map((param) => param.split('=') as [string, string]),
  )
  return {
    infoHash: percentEncodedToHex(params.get('info_hash')!),
    event: params.get('event') ?? '',
    port: Number(params.get('port')),
    bytesLeft: Number(params.get('left')),
    numwant: Number(params.get('numwant')),
    url,
    clientAddress,
    announceKeyHex: params.get('key') ?? '',
  }
}
