// Fuzz targets for the DHT (BEP 5). Decoded queries must survive an encode/decode round trip. A node that
// receives mutated queries and responses must send only valid bencode within the datagram size limit.

import { isDeepStrictEqual } from 'node:util'
import { DhtProtocolNode } from '@skep/agent/discovery/dht/node.ts'
import type { Random } from '@skep/testing/sim/random.ts'
import { decode } from '@skep/wire/bittorrent/bencode.ts'
import {
  type DhtQuery,
  decodeDht,
  type Endpoint,
  encodeDhtError,
  encodeDhtResponse,
  encodeQuery,
  MAX_DHT_DATAGRAM_BYTES,
  type NodeInfo,
} from '@skep/wire/bittorrent/dht.ts'
import { mutateBytes, randomBytes, withResultPool } from './mutate.ts'
import { defineTarget, type FuzzTarget } from './parsers.ts'

const MAX_DATAGRAM_BYTES = 1600

/** Returns an endpoint from a small pool, so that endpoints repeat. */
function randomEndpoint(random: Random): Endpoint {
  return {
    address: `${random.pick([10, 81, 93])}.0.${random.below(4)}.${random.below(9)}`,
    port: 1 + random.below(3),
  }
}

function randomNodes(random: Random): NodeInfo[] {
  return Array.from({ length: random.below(9) }, () => ({
    id: randomBytes(random, 20),
    ...randomEndpoint(random),
  }))
}

function randomQuery(random: Random): DhtQuery {
  const target = randomBytes(random, 20)
  const want = random.pick([null, { 4: true, 6: true }, { 4: false, 6: true }])
  const token = randomBytes(random, 8)
  return random.pick<DhtQuery>([
    { method: 'ping' },
    { method: 'find_node', target, want },
    { method: 'get_peers', target, want },
    { method: 'announce_peer', target, port: random.below(65_536), token },
  ])
}

function randomMessage(random: Random, transaction: Uint8Array): Uint8Array {
  const id = randomBytes(random, 20)
  const kind = random.below(5)
  if (kind === 0) return encodeDhtError(transaction, 203)
  if (kind < 3) return encodeQuery(transaction, id, randomQuery(random), random.below(8) === 0)
  const peers = Array.from({ length: random.below(200) }, () => randomEndpoint(random))
  const response = { id, nodes4: randomNodes(random), peers, token: randomBytes(random, random.below(70)) }
  return encodeDhtResponse(transaction, response, randomEndpoint(random))
}

function dhtMessageTarget(): FuzzTarget {
  const good = withResultPool((random) => randomMessage(random, randomBytes(random, 1 + random.below(4))))
  return defineTarget('DHT messages', (random, keep) => {
    const bytes = mutateBytes(random, good(random), MAX_DATAGRAM_BYTES)
    keep(bytes)
    const read = decodeDht(bytes)
    if (read?.kind !== 'query') return
    const again = decodeDht(encodeQuery(read.transaction, read.id, read.query, read.readOnly))
    if (!isDeepStrictEqual(again, read))
      throw new Error('the message changes in a decode and encode round trip')
  })
}

function dhtNodeTarget(): FuzzTarget {
  let now = 0
  let sent: { transaction: Uint8Array; to: Endpoint }[] = []
  let dhtNode: DhtProtocolNode | null = null
  const sendDatagram = (bytes: Uint8Array, to: Endpoint): void => {
    if (bytes.length > MAX_DHT_DATAGRAM_BYTES) throw new Error(`a datagram of ${bytes.length} bytes`)
    const decoded = decode(bytes)
    if (!decoded.ok || !(decoded.value instanceof Map))
      throw new Error('the node sent a message that cannot be decoded')
    if (decoded.value.has('q'))
      sent = [...sent.slice(-50), { transaction: decoded.value.get('t') as Uint8Array, to }]
  }
  return defineTarget('DHT node', (random, keep) => {
    const bytesOf = (length: number) => randomBytes(random, length)
    dhtNode ??= new DhtProtocolNode(
      { family: 4, id: bytesOf(20), readOnly: false, randomBytes: bytesOf, sendDatagram },
      now,
    )
    now += random.below(100)
    if (random.below(100) === 0)
      dhtNode.startPeerSearch(
        {
          infoHash: bytesOf(20),
          announcePort: 7000,
          shouldContinue: () => true,
          onPeers: () => {},
          onEnd: () => {},
        },
        now,
      )
    if (random.below(10) === 0) dhtNode.tick(now)
    // Half of the messages use the transaction ID and destination of a query that the node sent.
    const sentQuery = sent.length > 0 && random.below(2) === 0 ? random.pick(sent) : null
    const good = randomMessage(random, sentQuery?.transaction ?? bytesOf(4))
    const bytes = random.below(4) === 0 ? good : mutateBytes(random, good, MAX_DATAGRAM_BYTES)
    keep(bytes)
    dhtNode.receiveDatagram(bytes, sentQuery?.to ?? randomEndpoint(random), now)
  })
}

export function dhtTargets(): FuzzTarget[] {
  return [dhtMessageTarget(), dhtNodeTarget()]
}
