// The servers that the agent contacts in the VPN and proxy scenarios: DNS, a UDP and HTTP tracker, and an
// HTTPS server for .torrent URLs, web seeds and Web Push. They run on the hub and record their clients'
// addresses.

import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:https'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { createCertificateAuthority } from '@skep/runtime/tls/certificate-authority.ts'
import { HUB_IPV4_ADDRESS } from '@skep/testing/harness/network.ts'
import dnsPacket from 'dns-packet'
import { startFakeTracker } from '../discovery/trackers/sim/tracker.ts'

/** The host name of the tracker and the HTTPS server. */
const HUB_NAME = 'hub.test'

export type Services = Awaited<ReturnType<typeof startServices>>

/** Starts the servers. The HTTPS server serves the files in `folder`. `addressesByName` are DNS records. */
export async function startServices(folder: string, addressesByName: Readonly<Record<string, string>>) {
  /** The kinds of requests received, each as `KIND from ADDRESS`. */
  const requests = new Set<string>()
  const record = (kind: string, address?: string): void => void requests.add(`${kind} from ${address}`)
  const dns = createSocket('udp4').bind(53, HUB_IPV4_ADDRESS)
  dns.on('message', (bytes, from) => {
    const query = dnsPacket.decode(bytes)
    const { name, type } = query.questions![0]!
    const address = name === HUB_NAME ? HUB_IPV4_ADDRESS : addressesByName[name]
    const answers = type === 'A' && address ? [{ name, type, data: address, ttl: 60 } as const] : []
    record('DNS', from.address)
    dns.send(
      dnsPacket.encode({ ...query, type: 'response', answers, additionals: [] }),
      from.port,
      from.address,
    )
  })
  const tracker = await startFakeTracker(HUB_IPV4_ADDRESS)
  tracker.interceptHttpRequest = (url, { req }) => {
    record(url.startsWith('/announce') ? 'HTTP announce' : 'tracker API', req.socket.remoteAddress)
    return false
  }
  const authority = createCertificateAuthority('Skep test', 2)
  const caFile = join(folder, 'ca.pem')
  writeFileSync(caFile, authority.pair.cert)
  const https = createServer(authority.issue({ names: [HUB_NAME], days: 1 }), (request, response) => {
    const path = join(folder, request.url!)
    const [from, to] = request.headers.range?.match(/\d+/g)?.map(Number) ?? []
    const kind = request.method === 'POST' ? 'push' : from === undefined ? 'URL' : 'web seed'
    record(kind, request.socket.remoteAddress)
    if (!existsSync(path)) response.writeHead(kind === 'push' ? 201 : 404).end()
    else if (from === undefined) response.end(readFileSync(path))
    else {
      const bytes = readFileSync(path)
      response.writeHead(206, { 'content-range': `bytes ${from}-${to}/${bytes.length}` })
      response.end(bytes.subarray(from, to! + 1))
    }
  }).listen(0, HUB_IPV4_ADDRESS)
  await once(https, 'listening')
  return {
    requests,
    tracker,
    caFile,
    origin: `https://${HUB_NAME}:${(https.address() as AddressInfo).port}`,
    udpTrackerUrl: tracker.udpUrl.replace(HUB_IPV4_ADDRESS, HUB_NAME),
    httpTrackerUrl: tracker.httpUrl.replace(HUB_IPV4_ADDRESS, HUB_NAME),
    async [Symbol.asyncDispose]() {
      dns.close()
      https.close().closeAllConnections()
      await tracker.close()
    },
  }
}
