// Tests extension protocol messages and the sanitizing of untrusted names.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { encode } from './bencode.ts'
import {
  decodeExtendedHandshake,
  decodeMetadata,
  decodePex,
  type ExtendedHandshake,
  encodeExtendedHandshake,
  encodeMetadata,
  encodePex,
  MAX_AGENT_NAME_BYTES,
} from './extensions.ts'

const HANDSHAKE: ExtendedHandshake = {
  metadata: 1,
  pex: 2,
  holePunch: 3,
  client: 'Skep 0.3.0',
  name: 'Küche',
  maxRequests: 1000,
  port: 6881,
  yourAddress: '2001:db8::7',
  metadataBytes: 40_000,
  uploadOnly: true,
}

test('an extended handshake round-trips and omits unset fields', () => {
  const body = encodeExtendedHandshake(HANDSHAKE)
  assert.equal(body[0], 0)
  assert.deepEqual(decodeExtendedHandshake(body.subarray(1)), HANDSHAKE)
  const nothing = {
    ...HANDSHAKE,
    metadata: 0,
    pex: 0,
    holePunch: 0,
    client: '',
    name: '',
    maxRequests: 0,
    port: 0,
  }
  const minimal = { ...nothing, yourAddress: null, metadataBytes: 0, uploadOnly: false }
  assert.equal(
    Buffer.from(encodeExtendedHandshake(minimal)).toString('latin1'),
    '\0d1:md12:ut_holepunchi0e11:ut_metadatai0e6:ut_pexi0eee',
  )
  assert.deepEqual(decodeExtendedHandshake(encode({})), minimal)
})

test('strips control and bidirectional characters from a name and limits its length', () => {
  const named = (name: string): string | undefined =>
    decodeExtendedHandshake(encode({ skep_name: name }))?.name
  assert.equal(named('a\x1b[2Jb\u202Ec\u2028d\0'), 'a[2Jbcd')
  assert.equal(named('ü'.repeat(100)), 'ü'.repeat(Math.floor(MAX_AGENT_NAME_BYTES / 2)))
  assert.equal(decodeExtendedHandshake(encode({ skep_name: 7, m: [], reqq: -1 }))?.name, '')
  assert.equal(decodeExtendedHandshake(Uint8Array.of(1, 2)), null)
})

test('metadata messages round-trip, with the piece data after the dictionary', () => {
  const data = { kind: 'data' as const, part: 2, totalBytes: 40_000, bytes: Uint8Array.of(100, 101, 0) }
  assert.deepEqual(decodeMetadata(encodeMetadata(3, data).subarray(1)), data)
  const request = { kind: 'request' as const, part: 0 }
  assert.equal(Buffer.from(encodeMetadata(3, request)).toString('latin1'), '\x03d8:msg_typei0e5:piecei0ee')
  assert.deepEqual(decodeMetadata(encodeMetadata(3, request).subarray(1)), request)
  assert.equal(decodeMetadata(encode({ msg_type: 7, piece: 0 })), null, 'an unknown message type')
})

test('decodes the empty last metadata piece that rTorrent 0.9.8 sends for a multiple of 16 KiB', () => {
  assert.deepEqual(decodeMetadata(encode({ msg_type: 1, piece: 1, total_size: 32_768 })), {
    kind: 'data',
    part: 1,
    totalBytes: 32_768,
    bytes: new Uint8Array(),
  })
})

test('PEX messages carry both address families and seed flags, and are capped at 50 peers', () => {
  const peers = [
    { address: '10.0.0.1', port: 6881, seeder: true },
    { address: '2001:db8::1', port: 51413, seeder: false },
  ]
  assert.deepEqual(decodePex(encodePex(2, peers, []).subarray(1)), peers)
  const many = new Uint8Array(6 * 1000).fill(9)
  assert.equal(decodePex(encode({ added: many }))?.length, 50)
  assert.deepEqual(decodePex(encode({ added: new Uint8Array(7) })), [])
})

test('a metadata size of up to 32 MiB is accepted', () => {
  const sizeOf = (size: number) =>
    decodeExtendedHandshake(Buffer.from(`d13:metadata_sizei${size}ee`))!.metadataBytes
  assert.deepEqual([2 ** 25, 2 ** 25 + 1].map(sizeOf), [2 ** 25, 0])
})
