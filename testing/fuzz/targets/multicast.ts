// Fuzz targets for the sidecar's multicast messages. A decoded discovery response must be printable ASCII,
// and a decoded neighbor message must survive an encode/decode round trip.

import type { Random } from '@skep/testing/sim/random.ts'
import { DISCOVERY_QUERY_BYTES, decodeDiscovered, encodeDiscovered } from '@skep/wire/tracker/discovery.ts'
import { decodeNeighbor, encodeNeighbor, type SealingKey } from '@skep/wire/tracker/neighbor.ts'
import { mutateBytes, randomBytes } from './mutate.ts'
import { defineTarget, type FuzzTarget } from './parsers.ts'

const CLUSTER_ID = 'c1'.repeat(16)
const DISCOVERED_CLUSTER = {
  announceList: [['udp://192.0.2.1:6969/announce'], ['http://[2001:db8::1]:8168/announce']],
  cluster: CLUSTER_ID,
  leader: 'r1',
  leaderId: 2,
  members: ['r0', 'r1', 'r2'],
}
const NEIGHBOR_MESSAGE = {
  neighbor: { name: 'r1', addresses: ['192.0.2.1', '2001:db8::1'], udpPort: 6969, httpPort: 8168 },
  session: '0123456789abcdef',
  counter: 7,
  seenSessions: ['00'.repeat(8), 'ff'.repeat(8)],
}
/**
 * A key that neither encrypts nor authenticates. With a real key, every mutation would fail the tag check
 * before it reached the parser.
 */
const NULL_KEY: SealingKey = {
  name: '00000000',
  seal: (_nonce, _head, body) => Uint8Array.from([...body, ...new Uint8Array(16)]),
  open: (_nonce, _head, sealed) => sealed.subarray(0, sealed.length - 16),
}

export function lanTargets(): FuzzTarget[] {
  return [
    defineTarget('discovery responses', (random: Random, keep) => {
      const bytes = mutateBytes(
        random,
        encodeDiscovered(random.nextUint32(), DISCOVERED_CLUSTER),
        DISCOVERY_QUERY_BYTES + 99,
      )
      keep(bytes)
      const read = decodeDiscovered(bytes)
      if (read !== null && !/^[\x20-\x7e]*$/.test(JSON.stringify(read)))
        throw new Error('the decoded text contains control characters')
    }),
    defineTarget('sidecar messages', (random, keep) => {
      const good = encodeNeighbor(CLUSTER_ID, NULL_KEY, NEIGHBOR_MESSAGE)
      const bytes = random.below(8) === 0 ? randomBytes(random, 200) : mutateBytes(random, good, 1500)
      keep(bytes)
      const decoded = decodeNeighbor(bytes, CLUSTER_ID, [NULL_KEY])
      if (decoded.kind !== 'message') return
      const again = decodeNeighbor(encodeNeighbor(CLUSTER_ID, NULL_KEY, decoded.message), CLUSTER_ID, [
        NULL_KEY,
      ])
      if (again.kind !== 'message') throw new Error('the message was accepted but cannot be encoded again')
    }),
  ]
}
