// Tests DHT messages against the examples in BEP 5 and with malformed input.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { decode, encode, latin1 } from './bencode.ts'
import { type DhtMessage, decodeDht, encodeDhtResponse, encodeQuery, MAX_DHT_DATAGRAM_BYTES } from './dht.ts'

function latin1Bytes(text: string): Uint8Array {
  return Uint8Array.from(text, (character) => character.charCodeAt(0))
}

const NODE_ID = latin1Bytes('abcdefghij0123456789')
const TARGET = latin1Bytes('mnopqrstuvwxyz123456')
const LOCAL_ENDPOINT = { address: '192.0.2.7', port: 6881 }

/** Removes `v` and `ip`, which the examples in BEP 5 omit. */
function withoutOptionalKeys(message: Uint8Array): string {
  const decoded = decode(message)
  assert.ok(decoded.ok && decoded.value instanceof Map)
  const members = new Map(decoded.value)
  members.delete('v')
  members.delete('ip')
  return latin1(encode(members))
}

test('encodes queries exactly as in BEP 5', () => {
  const t = latin1Bytes('aa')
  const query = (query: Parameters<typeof encodeQuery>[2]) =>
    withoutOptionalKeys(encodeQuery(t, NODE_ID, query, false))
  assert.equal(query({ method: 'ping' }), 'd1:ad2:id20:abcdefghij0123456789e1:q4:ping1:t2:aa1:y1:qe')
  assert.equal(
    query({ method: 'find_node', target: TARGET, want: null }),
    'd1:ad2:id20:abcdefghij01234567896:target20:mnopqrstuvwxyz123456e1:q9:find_node1:t2:aa1:y1:qe',
  )
  assert.equal(
    query({ method: 'get_peers', target: TARGET, want: null }),
    'd1:ad2:id20:abcdefghij01234567899:info_hash20:mnopqrstuvwxyz123456e1:q9:get_peers1:t2:aa1:y1:qe',
  )
  assert.equal(
    query({ method: 'announce_peer', target: TARGET, port: 6881, token: latin1Bytes('aoeusnth') }),
    'd1:ad2:id20:abcdefghij01234567899:info_hash20:mnopqrstuvwxyz1234564:porti6881e5:token8:aoeusnthe' +
      '1:q13:announce_peer1:t2:aa1:y1:qe',
  )
})

test('decodes responses with peers of both families, nodes and our external address', () => {
  const message = decodeDht(
    encode({
      ip: latin1Bytes('\xc0\0\x02\x07\x1a\xe1'),
      r: {
        id: TARGET,
        nodes: latin1Bytes(`${latin1(NODE_ID)}\x0a\0\0\x01\x1a\xe1${latin1(NODE_ID)}\x0a\0\0\x02\0\0`),
        token: 'aoeusnth',
        values: ['axje.u', latin1Bytes(`\x20\x01\x0d\xb8${'\0'.repeat(11)}\x01\0\x05`), 'short'],
      },
      t: 'aa',
      y: 'r',
    }),
  )
  assert.ok(message?.kind === 'response')
  assert.deepEqual(message.externalEndpoint, LOCAL_ENDPOINT)
  assert.deepEqual(message.response.peers, [
    { address: '97.120.106.101', port: 11893 },
    { address: '2001:db8::1', port: 5 },
  ])
  // The second node has port 0 and is dropped.
  assert.deepEqual(message.response.nodes4, [{ id: NODE_ID, address: '10.0.0.1', port: 6881 }])
})

test('decodes an invalid query to its error code, and a non-message to null', () => {
  const code = (message: Parameters<typeof encode>[0]): DhtMessage | number | null => {
    const read = decodeDht(encode(message))
    return read?.kind === 'refused' ? read.code : read
  }
  const q = { t: 'aa', y: 'q' }
  assert.equal(code({ ...q, q: 'get_peers', a: { id: NODE_ID } }), 203)
  assert.equal(code({ ...q, q: 'get_peers', a: { id: 'short', info_hash: TARGET } }), 203)
  assert.equal(
    code({ ...q, q: 'announce_peer', a: { id: NODE_ID, info_hash: TARGET, port: 0, token: 'x' } }),
    203,
  )
  assert.equal(code({ ...q, q: 'put', a: { id: NODE_ID, v: 'x' } }), 204)
  assert.equal(code({ y: 'q', q: 'ping', a: { id: NODE_ID } }), null)
  assert.equal(code(['q']), null)
  const unknownMethod = decodeDht(
    encode({ ...q, q: 'sample_infohashes', a: { id: NODE_ID, target: TARGET } }),
  )
  assert.ok(unknownMethod?.kind === 'query' && unknownMethod.query.method === 'find_node')
})

test('a response is filled with peers up to the datagram limit, in both families', () => {
  for (const address of ['10.1.2.3', '2001:db8:1:2:3:4:5:6']) {
    const nodes = Array.from({ length: 8 }, () => ({ id: NODE_ID, address, port: 6881 }))
    const peers = Array.from({ length: 500 }, (_, i) => ({ address, port: i + 1 }))
    const response = {
      id: NODE_ID,
      nodes4: nodes.map((node) => ({ ...node, address: '10.1.2.3' })),
      token: NODE_ID,
      peers,
    }
    const sent = encodeDhtResponse(
      latin1Bytes('aaaa'),
      { ...response, nodes6: address.includes(':') ? nodes : [] },
      LOCAL_ENDPOINT,
    )
    const each = address.includes(':') ? 21 : 8
    assert.ok(
      sent.length <= MAX_DHT_DATAGRAM_BYTES && sent.length > MAX_DHT_DATAGRAM_BYTES - each,
      `${sent.length} bytes`,
    )
    const read = decodeDht(sent)
    assert.ok(read?.kind === 'response' && read.response.peers!.length >= 15)
  }
})

test('decodes the 300 peers that bittorrent-dht 11.0.12 sends in one response', () => {
  const values = Array.from({ length: 300 }, (_, i) => Uint8Array.of(10, 0, i >> 8, i, 0, 1))
  const message = decodeDht(encode({ r: { id: TARGET, token: NODE_ID, values }, t: 'aa', y: 'r' }))
  assert.equal(message?.kind === 'response' && message.response.peers!.length, 300)
})
