// Simulates hundreds of DHT nodes in one thread, with packet loss, churn and Sybil nodes placed around the
// target infohashes. Runs are deterministic, and failures report the seed.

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
import { endpointKey, K } from './table.ts'

export const MINUTE_MS = 60_000
const PACKET_LOSS_RATE = 0.05

type SimHost = Endpoint & { receive(bytes: Uint8Array, from: Endpoint): void }

export class SimulatedNetwork {
  readonly clock = new VirtualClock()
  readonly random: Random
  readonly hostsByEndpoint = new Map<string, SimHost>()
  largestDatagramBytes = 0
  sentDatagramCount = 0

  constructor(seed: number) {
    this.random = new Random(seed)
  }

  randomEndpoint(): Endpoint {
    const { random } = this
    const part = () => random.below(256)
    return { address: `${random.between(11, 99)}.${part()}.${part()}.${part()}`, port: 6881 }
  }

  send(from: Endpoint, to: Endpoint, bytes: Uint8Array): void {
    this.sentDatagramCount++
    this.largestDatagramBytes = Math.max(this.largestDatagramBytes, bytes.length)
    if (this.random.chance(PACKET_LOSS_RATE)) return
    this.clock.after(10 + this.random.exponential(60), () =>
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
    // The Sybil nodes ping all honest nodes to enter their routing tables.
    for (const sybil of sybils)
      for (const to of known)
        this.send(sybil, to, encodeQuery(this.random.bytes(4), sybil.id, { method: 'ping' }, false))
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

/**
 * Asserts that peers find each other although a fifth of the nodes leave and 16 Sybil nodes surround each
 * infohash.
 */
export function assertPeersFoundUnderAttack(seed: number, nodesCount: number, torrentsCount: number): void {
  const world = new SimulatedNetwork(seed)
  const { random, clock } = world
  const first = world.join(null)
  const nodes = [first]
  while (nodes.length < nodesCount) {
    nodes.push(world.join(first.at))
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
  clock.advance(10 * MINUTE_MS)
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
