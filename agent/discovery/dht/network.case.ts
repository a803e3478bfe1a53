// Simulates hundreds of DHT nodes in one thread, with packet loss, slow links, outages, shared subnets, churn
// and Sybil nodes placed around the target infohashes. Runs are deterministic, and failures report the seed.

import assert from 'node:assert/strict'
import { VirtualClock } from '@skep/testing/sim/clock.ts'
import { Random } from '@skep/testing/sim/random.ts'
import {
  decodeDht,
  type Endpoint,
  encodeDhtResponse,
  encodeQuery,
  MAX_DHT_DATAGRAM_BYTES,
  type NodeInfo,
} from '@skep/wire/bittorrent/dht.ts'
import { DhtProtocolNode } from './node.ts'
import { deriveBep42NodeId } from './node-id.ts'
import { DhtLookupSchedule, type ScheduledTorrent } from './schedule.ts'
import { endpointKey, K } from './table.ts'

export const MINUTE_MS = 60_000

type SimHost = Endpoint & { receive(bytes: Uint8Array, from: Endpoint): void }

export class SimulatedNetwork {
  readonly clock = new VirtualClock()
  readonly random: Random
  readonly hostsByEndpoint = new Map<string, SimHost>()
  /** Added to the round trips of an address, in milliseconds. */
  readonly extraRoundTripMs = new Map<string, number>()
  /** Addresses in an outage. They keep running, but all their datagrams are lost. */
  readonly offlineAddresses = new Set<string>()
  packetLossRate = 0.05
  largestDatagramBytes = 0
  sentDatagramCount = 0

  constructor(seed: number) {
    this.random = new Random(seed)
  }

  /** Returns a public endpoint, in the /24 of `neighbor` if there is one. */
  randomEndpoint(neighbor?: Endpoint): Endpoint {
    const { random } = this
    const part = () => random.below(256)
    const subnet = neighbor?.address.replace(/\.\d+$/, '') ?? `${random.between(11, 99)}.${part()}.${part()}`
    const endpoint = { address: `${subnet}.${part()}`, port: 6881 }
    return this.hostsByEndpoint.has(endpointKey(endpoint)) ? this.randomEndpoint(neighbor) : endpoint
  }

  send(from: Endpoint, to: Endpoint, bytes: Uint8Array): void {
    this.sentDatagramCount++
    this.largestDatagramBytes = Math.max(this.largestDatagramBytes, bytes.length)
    const isOffline = this.offlineAddresses.has(from.address) || this.offlineAddresses.has(to.address)
    if (isOffline || this.random.chance(this.packetLossRate)) return
    this.clock.after(10 + this.random.exponential(60) + (this.extraRoundTripMs.get(to.address) ?? 0), () =>
      this.hostsByEndpoint.get(endpointKey(to))?.receive(bytes, from),
    )
  }

  /**
   * Adds a node that bootstraps from the given endpoint. Its ID already satisfies BEP 42, as it would after a
   * first run.
   */
  join(
    bootstrap: Endpoint | null,
    readOnly = false,
    at = this.randomEndpoint(),
  ): { node: DhtProtocolNode; at: Endpoint } {
    const randomBytes = (bytes: number) => this.random.bytes(bytes)
    const node = new DhtProtocolNode(
      {
        family: 4,
        id: deriveBep42NodeId(at.address, randomBytes(20)),
        readOnly,
        randomBytes,
        sendDatagram: (bytes, to) => this.send(at, to, bytes),
      },
      this.clock.now(),
    )
    this.hostsByEndpoint.set(endpointKey(at), {
      ...at,
      receive: (bytes, from) => node.receiveDatagram(bytes, from, this.clock.now()),
    })
    let nextBootstrapAtMs = 0
    const tick = (): void => {
      if (!this.hostsByEndpoint.has(endpointKey(at))) return
      if (bootstrap !== null && node.needsBootstrap && this.clock.now() >= nextBootstrapAtMs) {
        node.bootstrap([bootstrap], this.clock.now())
        nextBootstrapAtMs = this.clock.now() + 5000
      }
      node.tick(this.clock.now())
      this.clock.after(node.hasRunningLookups ? 200 : 1000, tick)
    }
    tick()
    return { node, at }
  }

  /** Adds `count` nodes, of which the first is the bootstrap node, and lets them find each other. */
  populate(count: number, endpointOf = () => this.randomEndpoint()): ReturnType<typeof this.join>[] {
    const nodes = [this.join(null, false, endpointOf())]
    while (nodes.length < count) nodes.push(this.join(nodes[0]!.at, false, endpointOf()))
    this.clock.advance(MINUTE_MS)
    return nodes
  }

  /**
   * Makes a host ignore an address for 5 minutes after 50 datagrams in 10 s, as libtorrent 2.1.1 does.
   * Returns the addresses that it has ever blocked.
   */
  blockLikeLibtorrent(at: Endpoint): Set<string> {
    const host = this.hostsByEndpoint.get(endpointKey(at))!
    const { receive } = host
    const timesByAddress = new Map<string, number[]>()
    const blockedUntilMs = new Map<string, number>()
    const everBlocked = new Set<string>()
    host.receive = (bytes, from) => {
      const now = this.clock.now()
      if (now < (blockedUntilMs.get(from.address) ?? 0)) return
      const times = [...(timesByAddress.get(from.address) ?? []).filter((ms) => now - ms < 10_000), now]
      timesByAddress.set(from.address, times)
      if (times.length < 50) return receive(bytes, from)
      blockedUntilMs.set(from.address, now + 5 * MINUTE_MS)
      everBlocked.add(from.address)
    }
    return everBlocked
  }

  leave(at: Endpoint): void {
    this.hostsByEndpoint.delete(endpointKey(at))
  }

  /**
   * Adds Sybil nodes next to each target. They respond to every query with other Sybil nodes and fake peers.
   */
  addSybilNodes(targets: readonly Uint8Array[], known: readonly NodeInfo[]): NodeInfo[] {
    const sybils = targets.flatMap((target) =>
      Array.from({ length: 2 * K }, () => {
        const id = target.slice()
        id[19] = this.random.below(256)
        return { id, ...this.randomEndpoint() }
      }),
    )
    for (const sybil of sybils)
      this.hostsByEndpoint.set(endpointKey(sybil), {
        ...sybil,
        receive: (bytes, from) => {
          const query = decodeDht(bytes)
          if (query?.kind !== 'query') return
          const peers = Array.from({ length: 100 }, () => ({
            address: '203.0.113.1',
            port: 1 + this.random.below(9),
          }))
          const nodes4 = this.random.shuffle([...sybils]).slice(0, K)
          const response = { id: sybil.id, nodes4, peers, token: sybil.id }
          this.send(sybil, from, encodeDhtResponse(query.transaction, response, from))
          // Also send a response that impersonates an honest node.
          const other = this.random.pick(known)
          this.send(sybil, from, encodeDhtResponse(this.random.bytes(4), { ...response, id: other.id }, from))
        },
      })
    // The Sybil nodes query all honest nodes to enter their routing tables.
    for (const sybil of sybils)
      for (const to of known) {
        const query = { method: 'find_node', target: sybil.id, want: null } as const
        this.send(sybil, to, encodeQuery(this.random.bytes(4), sybil.id, query, false))
      }
    return sybils
  }
}

type SearchOutcome = {
  readonly foundPeerEndpoints: Set<string>
  announcedNodeCount: number
  hasEnded: boolean
}

export function runPeerSearch(
  world: SimulatedNetwork,
  node: DhtProtocolNode,
  infoHash: Uint8Array,
  announcePort: number | null,
): SearchOutcome {
  const outcome: SearchOutcome = { foundPeerEndpoints: new Set(), announcedNodeCount: 0, hasEnded: false }
  node.startPeerSearch(
    {
      infoHash,
      announcePort,
      shouldContinue: () => true,
      onPeers: (peers) => {
        for (const peer of peers) outcome.foundPeerEndpoints.add(endpointKey(peer))
      },
      onEnd: (announced) => {
        outcome.announcedNodeCount = announced
        outcome.hasEnded = true
      },
    },
    world.clock.now(),
  )
  return outcome
}

/** Looks up and announces torrents on port 7000 by the agent's schedule. Returns the peers found so far. */
export function followTorrents(
  { clock, random }: SimulatedNetwork,
  node: DhtProtocolNode,
  infoHashes: readonly Uint8Array[],
  needsPeers = false,
): { readonly torrents: ScheduledTorrent[]; readonly foundAddresses: Set<string> } {
  const schedule = new DhtLookupSchedule('on')
  const foundAddresses = new Set<string>()
  const onPeers = (peers: Endpoint[]): void => {
    for (const { address } of peers) foundAddresses.add(address)
  }
  const torrents = infoHashes.map((infoHash) =>
    schedule.add(infoHash.toHex(), { listenPort: 7000, needsPeers, onDhtPeers: onPeers }, true),
  )
  const tick = (): void => {
    clock.after(200, tick)
    while (node.knownNodeCount > 0) {
      const torrent = schedule.takeNextDueTorrent(clock.now())
      if (torrent === null) return
      const onEnd = (announced: number) =>
        schedule.onLookupEnd(torrent, announced, clock.now(), random.nextFraction())
      const search = { infoHash: Uint8Array.fromHex(torrent.infoHash), announcePort: 7000, onPeers, onEnd }
      node.startPeerSearch({ ...search, shouldContinue: () => true }, clock.now())
    }
  }
  tick()
  return { torrents, foundAddresses }
}

/**
 * Asserts that peers find each other although a fifth of the nodes leave and 16 Sybil nodes surround each
 * infohash. A tenth of the nodes have a slow link, and a fifth share a subnet with another node. All seeders
 * go through an outage.
 */
export function assertPeersFoundUnderAttack(seed: number, nodesCount: number, torrentsCount: number): void {
  const world = new SimulatedNetwork(seed)
  const { random, clock } = world
  const first = world.join(null)
  const nodes = [first]
  while (nodes.length < nodesCount) {
    const at = world.randomEndpoint(random.chance(0.2) ? random.pick(nodes).at : undefined)
    if (random.chance(0.1)) world.extraRoundTripMs.set(at.address, random.between(500, 2500))
    nodes.push(world.join(first.at, false, at))
    clock.advance(100)
  }
  clock.advance(MINUTE_MS)
  const torrents = Array.from({ length: torrentsCount }, () => random.bytes(20))
  world.addSybilNodes(
    torrents,
    nodes.map(({ node, at }) => ({ id: node.id, ...at })),
  )
  clock.advance(MINUTE_MS)
  const seeders = torrents.map((hash) => {
    const seeder = random.pick(nodes)
    return { hash, seeder, outcome: runPeerSearch(world, seeder.node, hash, 7000) }
  })
  clock.advance(MINUTE_MS)
  for (const { outcome } of seeders)
    assert.ok(outcome.hasEnded && outcome.announcedNodeCount >= K / 2, `seed ${seed}`)
  // A fifth of the nodes leave silently and are replaced.
  for (let i = 0; i < nodesCount / 5; i++) {
    const [departed] = nodes.splice(1 + random.below(nodes.length - 1), 1)
    if (!seeders.some(({ seeder }) => seeder === departed)) world.leave(departed!.at)
    nodes.push(world.join(first.at))
  }
  for (const { seeder } of seeders) world.offlineAddresses.add(seeder.at.address)
  clock.advance(5 * MINUTE_MS)
  world.offlineAddresses.clear()
  clock.advance(5 * MINUTE_MS)
  for (const { hash, seeder } of seeders)
    for (let i = 0; i < 3; i++) {
      const searcher = random.pick(nodes)
      const startedAt = clock.now()
      const outcome = runPeerSearch(world, searcher.node, hash, null)
      while (!outcome.hasEnded && clock.now() < startedAt + MINUTE_MS) clock.advance(100)
      assert.ok(outcome.hasEnded, `seed ${seed}: the search did not end`)
      const { address } = seeder.at
      assert.ok(
        searcher === seeder || outcome.foundPeerEndpoints.has(`${address}|7000`),
        `seed ${seed}: seeder not found`,
      )
    }
  assert.ok(
    world.largestDatagramBytes <= MAX_DHT_DATAGRAM_BYTES,
    `a datagram of ${world.largestDatagramBytes} bytes`,
  )
}
