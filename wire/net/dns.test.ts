// Tests the mDNS codec with hand-written messages and round trips.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import fc from 'fast-check'
import { type DnsRecord, decodeDns, encodeDns, escapeLabel, labelsOf, sameName } from './dns.ts'

const fromHex = (text: string): Uint8Array => Uint8Array.from(Buffer.from(text.replaceAll(/\s+/g, ''), 'hex'))
const EMPTY_SECTIONS = { questions: [], answers: [], authorities: [], additionals: [] }

test("decodes a question's unicast-response bit and a compressed name", () => {
  // _skep._tcp.local PTR with class 0x8001, then an ANY question whose name points into the first.
  const query = fromHex(`0000 0000 0002 0000 0000 0000
    05 5f736b6570 04 5f746370 05 6c6f63616c 00 000c 8001
    02 6f6b c012 00ff 0001`)
  assert.deepEqual(decodeDns(query)?.questions, [
    { name: '_skep._tcp.local', type: 'PTR', unicast: true },
    { name: 'ok._tcp.local', type: 'ANY', unicast: false },
  ])
})

test('rejects looping, forward and out-of-bounds names, invalid UTF-8 and error codes', () => {
  const head = '0000 0000 0001 0000 0000 0000'
  assert.equal(decodeDns(fromHex(`${head} c00c 000c 0001`)), null, 'to itself')
  assert.equal(decodeDns(fromHex(`${head} 01 61 c00c 000c 0001`)), null, 'to its own start')
  assert.equal(decodeDns(fromHex(`${head} c010 000c 0001 00`)), null, 'forward')
  assert.equal(decodeDns(fromHex(`${head} 3f 61`)), null, 'out of the message')
  assert.equal(decodeDns(fromHex(`${head} 01 ff 00 000c 0001`)), null, 'invalid UTF-8')
  assert.equal(decodeDns(fromHex('0000 0003 0000 0000 0000 0000')), null, 'an error code')
})

test('preserves a dot inside a label and ignores only ASCII case', () => {
  assert.deepEqual(labelsOf(`${escapeLabel('Skep 0.2 \\ one')}._skep._tcp.local`), [
    'Skep 0.2 \\ one',
    '_skep',
    '_tcp',
    'local',
  ])
  assert.ok(sameName('SKEP.Local', 'skep.local'))
  assert.ok(!sameName('ÄB.local', 'äb.local'), 'only ASCII letters are case-folded')
})

test('messages survive an encode and decode round trip', () => {
  const label = fc.string({ minLength: 1, maxLength: 8, unit: 'binary' }).map(escapeLabel)
  const name = fc.array(label, { minLength: 1, maxLength: 4 }).map((labels) => labels.join('.'))
  const text = fc.stringMatching(/^[ -~]{1,255}$/)
  const data = fc.oneof(
    fc.record({ type: fc.constant('PTR' as const), target: name }),
    fc.record({ type: fc.constant('SRV' as const), port: fc.nat(65535), target: name }),
    fc.record({ type: fc.constant('TXT' as const), strings: fc.array(text, { minLength: 1, maxLength: 4 }) }),
    fc.record({ type: fc.constant('A' as const), address: fc.ipV4() }),
    fc.constant({ type: 'AAAA' as const, address: 'fe80::1' }),
  )
  const frame = fc.record({ name, ttlSeconds: fc.nat(2 ** 31), flush: fc.boolean() })
  const record = fc.tuple(frame, data).map(([head, rest]): DnsRecord => ({ ...head, ...rest }))
  const question = fc.record({ name, type: fc.constantFrom('PTR', 'ANY', '99'), unicast: fc.boolean() })
  const message = fc.record({
    id: fc.nat(65535),
    response: fc.boolean(),
    truncated: fc.boolean(),
    questions: fc.array(question, { maxLength: 4 }),
    answers: fc.array(record, { maxLength: 4 }),
    authorities: fc.array(record, { maxLength: 2 }),
    additionals: fc.array(record, { maxLength: 2 }),
  })
  fc.assert(
    fc.property(message, (generated) => {
      const copy = JSON.parse(JSON.stringify(generated))
      assert.deepEqual(decodeDns(encodeDns(copy)), copy)
    }),
  )
})

test('encodes an NSEC type bitmap as in RFC 4034', () => {
  const nsec: DnsRecord = {
    name: 'a.local',
    type: 'NSEC',
    types: ['A', 'AAAA'],
    ttlSeconds: 120,
    flush: true,
  }
  const encoded = encodeDns({ ...EMPTY_SECTIONS, id: 0, response: true, truncated: false, answers: [nsec] })
  const data = '01 61 05 6c6f63616c 00 00 04 40000008'
  assert.ok(
    Buffer.from(encoded)
      .toString('hex')
      .endsWith(fromHex(data).reduce((all, b) => all + b.toString(16).padStart(2, '0'), '')),
  )
})
