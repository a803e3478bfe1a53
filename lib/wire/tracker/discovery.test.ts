// Tests the LAN discovery protocol: round trips, no amplification, and validation of untrusted responses.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { encode } from '../bittorrent/bencode.ts'
import {
  DISCOVERY_QUERY,
  DISCOVERY_QUERY_BYTES,
  type Discovered,
  datagramKindOf,
  decodeDiscovered,
  encodeDiscovered,
  encodeDiscoveryQuery,
} from './discovery.ts'

const DISCOVERED_CLUSTER: Discovered = {
  announceList: [['udp://192.0.2.1:6969/announce'], ['http://[2001:db8::1]:8168/announce']],
  cluster: '0123456789abcdef'.repeat(2),
  leader: 'r1',
  leaderId: 2,
  members: ['r0', 'r1', 'r2'],
}

test("a response round-trips with the query's transaction ID", () => {
  const query = encodeDiscoveryQuery(0xfedcba98)
  assert.deepEqual(
    [datagramKindOf(query, 0, query.length), query.length],
    [DISCOVERY_QUERY, DISCOVERY_QUERY_BYTES],
  )
  assert.deepEqual([...query.subarray(0, 12)], [...Buffer.from('skep'), 1, 1, 0, 0, 0xfe, 0xdc, 0xba, 0x98])
  assert.deepEqual(decodeDiscovered(encodeDiscovered(0xfedcba98, DISCOVERED_CLUSTER)), {
    transaction: 0xfedcba98,
    found: DISCOVERED_CLUSTER,
  })
  assert.equal(decodeDiscovered(query), null)
})

test('a response is never longer than a query, and drops tiers and then members to fit', () => {
  const tiers = Array.from({ length: 60 }, (_, i) => [`udp://[2001:db8::${i}]:6969/announce`])
  const members = Array.from({ length: 40 }, (_, i) => `replica-${i}.${'x'.repeat(40)}`)
  const many = encodeDiscovered(1, { ...DISCOVERED_CLUSTER, announceList: tiers })
  assert.ok(many.length <= DISCOVERY_QUERY_BYTES && many.length > DISCOVERY_QUERY_BYTES - 60)
  assert.deepEqual(decodeDiscovered(many)?.found.announceList[0], tiers[0])
  const long = encodeDiscovered(1, { ...DISCOVERED_CLUSTER, announceList: tiers, members })
  assert.ok(long.length <= DISCOVERY_QUERY_BYTES)
  assert.equal(decodeDiscovered(long)?.found.announceList.length, 3)
})

test('rejects a response with an unsafe name or URL', () => {
  const response = (change: object): Uint8Array => {
    const { announceList, leaderId: _, ...rest } = DISCOVERED_CLUSTER
    const head = encodeDiscovered(1, DISCOVERED_CLUSTER).subarray(0, 12)
    return Uint8Array.from([...head, ...encode({ 'announce-list': announceList, ...rest, ...change })])
  }
  assert.notEqual(decodeDiscovered(response({ more: 1 })), null)
  for (const id of [undefined, -1, 65_536, 'x'])
    assert.equal(decodeDiscovered(response({ 'leader-id': id }))?.found.leaderId, 0)
  for (const change of [
    { leader: 'r0\u001b[2J' },
    { leader: '' },
    { members: ['r0', 7] },
    { members: 'r0' },
    { cluster: 'abc' },
    { 'announce-list': [['file:///etc/passwd']] },
    { 'announce-list': [['udp://192.0.2.1:6969/announce\nr1 leads']] },
    { 'announce-list': ['udp://192.0.2.1:6969/announce'] },
  ])
    assert.equal(decodeDiscovered(response(change)), null, JSON.stringify(change))
})
