// A minimal HTTP tracker (BEP 3, BEP 23) for the agent benchmark. It also records the time at which each
// client announces completion. Clients are identified by port, because source addresses are not meaningful
// within one network namespace. Peers never expire.

import { createServer, type Server } from 'node:http'
import type { AddressInfo } from 'node:net'
import { encode } from '@skep/wire/bittorrent/bencode.ts'
import { encodePeers, type Peer } from '@skep/wire/bittorrent/compact.ts'

const ANNOUNCE_INTERVAL_SECONDS = 1800
/** Maximum number of peers in a response. It must cover the largest simulated swarm. */
const MAX_PEERS = 400

export type BenchTracker = {
  readonly url: string
  /**
   * Adds peers that do not announce. They are returned to every leecher of the torrent. `infoHash` is in hex.
   */
  addStaticPeers(infoHash: string, peers: readonly Peer[]): void
  /** Sets the function that returns further leechers for each announce of a seeder. */
  setLeecherSource(source: () => readonly Peer[]): void
  /** Sets the address to return for the client with this port. */
  setAddress(port: number, address: string): void
  /** Resolves to the `performance.now()` time of that port's first announce with `left=0`. */
  waitForCompletion(port: number, infoHash: string): Promise<number>
  /** Returns the number of torrents that this port has announced as a seeder. */
  countSeededTorrents(port: number): number
  clearSwarms(): void
  close(): void
}

type CompletionWaiter = { readonly portAndInfoHash: string; readonly onCompleted: (at: number) => void }

export async function openTracker(address: string): Promise<BenchTracker> {
  const addresses = new Map<number, string>()
  const staticPeers = new Map<string, readonly Peer[]>()
  /** Maps an info hash to its peers' ports, each with true for a seeder. */
  const swarms = new Map<string, Map<number, boolean>>()
  const complete = new Map<string, number>()
  let leecherSource: (() => readonly Peer[]) | undefined
  let waiting: CompletionWaiter[] = []

  const announce = (url: string): Uint8Array => {
    const query = url.slice(url.indexOf('?') + 1)
    const value = (name: string): string => new RegExp(`(?:^|&)${name}=([^&]*)`).exec(query)?.[1] ?? ''
    const infoHash = percentDecode(value('info_hash')).toString('hex')
    const port = Number(value('port'))
    const swarm = swarms.get(infoHash) ?? new Map<number, boolean>()
    swarms.set(infoHash, swarm)
    const isSeeder = value('left') === '0'
    if (value('event') === 'stopped') swarm.delete(port)
    else swarm.set(port, isSeeder)
    const key = `${port} ${infoHash}`
    if (isSeeder && !complete.has(key)) {
      complete.set(key, performance.now())
      for (const { onCompleted } of waiting.filter((one) => one.portAndInfoHash === key))
        onCompleted(complete.get(key)!)
      waiting = waiting.filter((one) => one.portAndInfoHash !== key)
    }
    const peers = [...swarm.keys()]
      .filter((other) => other !== port && !(isSeeder && swarm.get(other)))
      .map((other) => ({ address: addresses.get(other) ?? address, port: other }))
    const silentPeers = isSeeder ? leecherSource?.() : staticPeers.get(infoHash)
    const all = [...(silentPeers ?? []), ...peers].slice(0, MAX_PEERS)
    return encode({ interval: ANNOUNCE_INTERVAL_SECONDS, peers: encodePeers(all, 4) })
  }

  const server: Server = createServer((request, response) => {
    const body = announce(request.url ?? '')
    response.writeHead(200, { 'content-type': 'text/plain', 'content-length': body.length })
    response.end(body)
  })
  await new Promise<void>((done) => server.listen(0, address, done))
  return {
    url: `http://${address}:${(server.address() as AddressInfo).port}/announce`,
    addStaticPeers: (infoHash, peers) =>
      void staticPeers.set(infoHash, [...(staticPeers.get(infoHash) ?? []), ...peers]),
    setLeecherSource: (source) => void (leecherSource = source),
    setAddress: (port, where) => void addresses.set(port, where),
    waitForCompletion(port, infoHash) {
      const portAndInfoHash = `${port} ${infoHash}`
      const at = complete.get(portAndInfoHash)
      if (at !== undefined) return Promise.resolve(at)
      return new Promise((onCompleted) => waiting.push({ portAndInfoHash, onCompleted }))
    },
    countSeededTorrents: (port) => [...swarms.values()].filter((swarm) => swarm.get(port) === true).length,
    clearSwarms() {
      swarms.clear()
      complete.clear()
      staticPeers.clear()
      leecherSource = undefined
      waiting = []
    },
    close: () => {
      server.close()
      server.closeAllConnections()
    },
  }
}

/** Decodes percent-encoded bytes. Clients differ in which bytes they escape. */
function percentDecode(text: string): Buffer {
  return Buffer.from(
    text.replace(/%([0-9a-f]{2})/gi, (_, hex: string) => String.fromCharCode(Number.parseInt(hex, 16))),
    'latin1',
  )
}
