// Tests a DHT node in small simulated networks. Larger networks are in node.slow.test.ts.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Random } from '@skep/testing/sim/random.ts'
import { decode, encode } from '@skep/wire/bittorrent/bencode.ts'
import { decodeDht, type Endpoint, encodeDhtResponse } from '@skep/wire/bittorrent/dht.ts'
import {
  assertPeersFoundUnderAttack,
  MINUTE_MS,
  runPeerSearch,
  SimulatedNetwork,
} from './fixtures/network.ts'
import { DhtProtocolNode } from './node.ts'
import { deriveBep42NodeId } from './node-id.ts'
import { endpointKey, K } from './table.ts'

test('peers find each other among 40 nodes with churn and 16 Sybil nodes', () =>
  assertPeersFoundUnderAttack(1, 40, 1))

test('an isolated group of nodes joins the main network once the bootstrap node responds', () => {
  const world = new SimulatedNetwork(7)
  const bootstrap = world.randomEndpoint()
  const island = Array.from({ length: 2 * K }, () => world.join(bootstrap))
  for (const { node } of island) for (const { at } of island) node.pingToAddNode(at, 0)
  world.clock.advance(MINUTE_MS)
  assert.ok(island.every(({ node }) => node.knownNodeCount >= K))
  const mainland = [world.join(null, false, bootstrap)]
  while (mainland.length < 2 * K) mainland.push(world.join(bootstrap))
  world.clock.advance(MINUTE_MS)
  const infoHash = world.random.bytes(20)
  runPeerSearch(world, mainland[1]!.node, infoHash, 7000)
  world.clock.advance(MINUTE_MS)
  const { foundPeerEndpoints } = runPeerSearch(world, island[0]!.node, infoHash, null)
  world.clock.advance(MINUTE_MS)
  assert.deepEqual([...foundPeerEndpoints], [`${mainland[1]!.at.address}|7000`])
})

test('in a DHT of only two nodes, one node finds the peer that the other announced', () => {
  const world = new SimulatedNetwork(8)
  const { node, at } = world.join(null)
  const other = world.join(at)
  world.clock.advance(MINUTE_MS)
  const infoHash = world.random.bytes(20)
  assert.equal(runPeerSearch(world, node, infoHash, 7000).foundPeerEndpoints.size, 0)
  world.clock.advance(MINUTE_MS)
  assert.deepEqual(
    [...runPeerSearch(world, other.node, infoHash, null).foundPeerEndpoints],
    [`${at.address}|7000`],
  )
})

test('the nodes in its LAN do not take the places of those that a node tells a public one', () => {
  const world = new SimulatedNetwork(9)
  const bootstrap = world.join(null)
  for (let i = 1; i <= 3 * K; i++) world.join(bootstrap.at, false, { address: `192.168.0.${i}`, port: 6881 })
  const others = Array.from({ length: 3 }, () => world.join(bootstrap.at))
  world.clock.advance(MINUTE_MS)
  const { node } = world.join(bootstrap.at)
  world.clock.advance(1000)
  assert.equal(node.knownNodeCount, 1 + others.length)
})

test('a read-only node is not added to routing tables', () => {
  const world = new SimulatedNetwork(4)
  const { node, at } = world.join(null)
  const quiet = world.join(at, true)
  world.clock.advance(MINUTE_MS)
  assert.equal(quiet.node.knownNodeCount, 1)
  assert.equal(node.knownNodeCount, 0)
  const open = world.join(at)
  world.clock.advance(MINUTE_MS)
  assert.equal(node.knownNodeCount, 1)
  assert.equal(open.node.knownNodeCount, 1)
})

test('accepts a response only from the queried endpoint and with the matching transaction ID', () => {
  const sent: { bytes: Uint8Array; to: Endpoint }[] = []
  const sendDatagram = (bytes: Uint8Array, to: Endpoint) => void sent.push({ bytes, to })
  const random = new Random(5)
  const node = new DhtProtocolNode(
    { family: 4, id: random.bytes(20), readOnly: false, randomBytes: (n) => random.bytes(n), sendDatagram },
    0,
  )
  const [queried, other] = [
    { address: '192.0.2.1', port: 1 },
    { address: '192.0.2.2', port: 1 },
  ]
  node.pingToAddNode(queried, 0)
  const query = decode(sent[0]!.bytes)
  assert.ok(query.ok && query.value instanceof Map)
  const response = encodeDhtResponse(query.value.get('t') as Uint8Array, { id: random.bytes(20) }, queried)
  node.receiveDatagram(response, other, 1)
  node.receiveDatagram(encodeDhtResponse(random.bytes(4), { id: random.bytes(20) }, queried), queried, 1)
  assert.deepEqual([node.knownNodeCount, node.counters.unsolicited], [0, 2])
  node.receiveDatagram(response, queried, 1)
  assert.equal(node.knownNodeCount, 1)
  node.receiveDatagram(encode({ t: 'aa', y: 'q', q: 'ping', a: {} }), queried, 1)
  assert.match(Buffer.from(sent.at(-1)!.bytes).toString('latin1'), /^d1:eli203e/)
})

test('ignores local addresses returned by a public node', () => {
  const sent: { bytes: Uint8Array; to: Endpoint }[] = []
  const random = new Random(9)
  const node = new DhtProtocolNode(
    {
      family: 4,
      id: random.bytes(20),
      readOnly: false,
      randomBytes: (n) => random.bytes(n),
      sendDatagram: (bytes, to) => void sent.push({ bytes, to }),
    },
    0,
  )
  const publicNode = { address: '93.184.216.34', port: 1 }
  const [near, far] = ['192.168.1.1', '81.2.69.142'].map((address) => ({ address, port: 80 })) as [
    Endpoint,
    Endpoint,
  ]
  node.bootstrap([publicNode], 0)
  const found: Endpoint[] = []
  const search = {
    infoHash: random.bytes(20),
    announcePort: null,
    shouldContinue: () => true,
    onEnd: () => {},
  }
  node.startPeerSearch({ ...search, onPeers: (peers) => found.push(...peers) }, 0)
  const nodes4 = [near, far].map((at) => ({ id: random.bytes(20), ...at }))
  for (const { bytes } of sent.splice(0)) {
    const query = decodeDht(bytes)!
    const response = { id: search.infoHash, nodes4, peers: [near, far] }
    node.receiveDatagram(encodeDhtResponse(query.transaction, response, publicNode), publicNode, 1)
  }
  assert.deepEqual(found, [far])
  assert.deepEqual(new Set(sent.map(({ to }) => to.address)), new Set([far.address]))
  assert.equal(node.counters.outOfScope, 3)
})

test('changes to a valid BEP 42 ID once enough nodes report its external address', () => {
  const world = new SimulatedNetwork(6)
  const others = [world.join(null)]
  while (others.length < 50) others.push(world.join(others[0]!.at))
  world.clock.advance(MINUTE_MS)
  const at = world.randomEndpoint()
  const randomBytes = (bytes: number) => world.random.bytes(bytes)
  const id = new Uint8Array(20)
  const node = new DhtProtocolNode(
    { family: 4, id, readOnly: false, randomBytes, sendDatagram: (bytes, to) => world.send(at, to, bytes) },
    0,
  )
  world.hostsByEndpoint.set(endpointKey(at), {
    ...at,
    receive: (bytes, from) => node.receiveDatagram(bytes, from, world.clock.now()),
  })
  node.bootstrap([others[0]!.at], world.clock.now())
  for (let second = 0; second < 60; second++) {
    world.clock.advance(1000)
    node.tick(world.clock.now())
  }
  assert.notDeepEqual(node.id, id)
  assert.deepEqual(deriveBep42NodeId(at.address, node.id), node.id)
  assert.ok(node.knownNodeCount >= K, `${node.knownNodeCount} nodes are still known`)
})
