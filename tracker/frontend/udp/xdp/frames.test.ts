// Compares frame parsing and building with a simple reference that writes frames byte by byte according to
// the RFCs.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Random } from '@skep/testing/sim/random.ts'
import { parseIPv4, parseIPv6 } from '@skep/wire/net/ip.ts'
import { Inbox, Outbox } from '../socket/slots.ts'
import { FrameCodec } from './frames.ts'
import { LinkHeaderTable } from './link-headers.ts'

const PORT = 6969
const FRAME_OFFSET = 2048 + 258
const [CLIENT_MAC, OUR_MAC] = [
  [2, 0, 0, 0, 0, 0xa],
  [2, 0, 0, 0, 0, 0xb],
]

type Datagram = {
  from: string
  to: string
  sourcePort: number
  destinationPort: number
  body: Uint8Array
  vlanTag?: number[]
  /** A UDP checksum to write into the frame instead of the correct one. */
  checksum?: 'none' | 'unfinished' | 'wrong'
}

function onesComplementSum(bytes: readonly number[]): number {
  let sum = 0
  for (let i = 0; i < bytes.length; i += 2) sum += (bytes[i]! << 8) | (bytes[i + 1] ?? 0)
  while (sum > 0xffff) sum = (sum & 0xffff) + Math.floor(sum / 0x10000)
  return sum
}
const uint16Bytes = (n: number): number[] => [n >>> 8, n & 0xff]

/** Builds a complete frame according to RFC 894, 791, 8200 and 768. */
function referenceFrameOf(d: Datagram, macs = [...OUR_MAC, ...CLIENT_MAC]): number[] {
  const v4 = !d.from.includes(':')
  const parse = v4 ? parseIPv4 : parseIPv6
  const addresses = [...parse(d.from)!, ...parse(d.to)!]
  const length = d.body.length + 8
  const pseudo = [...addresses, ...uint16Bytes(0), ...uint16Bytes(17), ...uint16Bytes(length)]
  const udp = [
    ...uint16Bytes(d.sourcePort),
    ...uint16Bytes(d.destinationPort),
    ...uint16Bytes(length),
    0,
    0,
    ...d.body,
  ]
  const correct = ~onesComplementSum([...pseudo, ...udp]) & 0xffff || 0xffff
  const checksum = {
    none: 0,
    unfinished: onesComplementSum(pseudo),
    wrong: correct ^ 0x1001,
    right: correct,
  }[d.checksum ?? 'right']
  udp.splice(6, 2, ...uint16Bytes(checksum))
  const head = v4
    ? [0x45, 0, ...uint16Bytes(length + 20), 0, 0, 0x40, 0, 64, 17, 0, 0, ...addresses]
    : [0x60, 0, 0, 0, ...uint16Bytes(length), 17, 64, ...addresses]
  if (v4) head.splice(10, 2, ...uint16Bytes(~onesComplementSum(head) & 0xffff))
  return [...macs, ...(d.vlanTag ?? []), ...(v4 ? [8, 0] : [0x86, 0xdd]), ...head, ...udp]
}

function setUp() {
  const memory = new ArrayBuffer(3 * 2048)
  const bytes = new Uint8Array(memory)
  const [four, six] = [new Inbox(4, 2), new Inbox(6, 2)]
  const frames = new FrameCodec(memory, PORT, 5)
  const parseFrameIntoInbox = (frame: readonly number[]) => {
    bytes.fill(0xee)
    bytes.set(frame, FRAME_OFFSET)
    return frames.parseFrameIntoInbox(FRAME_OFFSET, frame.length, four, 1, six, 1)
  }
  /** Returns the frame of a response to the most recently read datagram. */
  const buildResponse = (family: 4 | 6, body: Uint8Array): number[] => {
    const inbox = family === 4 ? four : six
    const outbox = new Outbox(family, 2, 1472)
    outbox.bytes.set(body)
    outbox.queueReplyToSender(inbox, 1, body.length)
    bytes.fill(0xee)
    const length = frames.buildResponseFrame(outbox, 0, FRAME_OFFSET)
    return [...bytes.subarray(FRAME_OFFSET, FRAME_OFFSET + length)]
  }
  return { bytes, four, six, frames, parseFrameIntoInbox, buildResponse }
}

const random = new Random(7)
const randomPayload = (length: number): Uint8Array => Uint8Array.from({ length }, () => random.below(256))
const TEST_ADDRESSES = [
  { from: '192.0.2.7', to: '198.51.100.1' },
  { from: '2001:db8::7', to: '2001:db8:1::1' },
]

test('extracts a datagram from its frame and addresses the response to its sender', () => {
  for (const ends of TEST_ADDRESSES)
    for (const vlanTag of [undefined, [0x81, 0, 0x20, 5], [0x88, 0xa8, 0, 9]])
      for (const length of [0, 1, 2, 3, 16, 98, 99, 1472]) {
        const { four, six, parseFrameIntoInbox, buildResponse } = setUp()
        const family = ends.from.includes(':') ? 6 : 4
        const inbox = family === 4 ? four : six
        const ports = { sourcePort: 51413, destinationPort: PORT }
        const tags = vlanTag === undefined ? {} : { vlanTag }
        const body = randomPayload(length)
        assert.equal(parseFrameIntoInbox(referenceFrameOf({ ...ends, ...ports, ...tags, body })), family)
        assert.equal(inbox.lengths[16 + 14], length)
        const at = inbox.strideWords * 4
        assert.deepEqual(inbox.bytes.slice(at, at + length), body)
        const reply = randomPayload(length)
        const back = { from: ends.to, to: ends.from, sourcePort: PORT, destinationPort: 51413, body: reply }
        const expected = referenceFrameOf({ ...back, ...tags }, [...CLIENT_MAC, ...OUR_MAC])
        assert.deepEqual(
          buildResponse(family, reply),
          expected,
          `${ends.from}, ${length} bytes, tag ${vlanTag}`,
        )
      }
})

test('accepts a partial checksum left by checksum offload and rejects a wrong one', () => {
  for (const ends of TEST_ADDRESSES) {
    const datagram = { ...ends, sourcePort: 1, destinationPort: PORT, body: randomPayload(99) }
    const family = ends.from.includes(':') ? 6 : 4
    const { parseFrameIntoInbox } = setUp()
    assert.equal(parseFrameIntoInbox(referenceFrameOf({ ...datagram, checksum: 'unfinished' })), family)
    assert.equal(parseFrameIntoInbox(referenceFrameOf({ ...datagram, checksum: 'wrong' })), 0)
    // The UDP checksum is optional in IPv4 (RFC 768) and mandatory in IPv6 (RFC 8200).
    assert.equal(
      parseFrameIntoInbox(referenceFrameOf({ ...datagram, checksum: 'none' })),
      family === 4 ? 4 : 0,
    )
  }
})

test('drops frames with an unusable source or a truncated payload, and never throws on corrupted ones', () => {
  const { parseFrameIntoInbox } = setUp()
  const base = { to: '198.51.100.1', sourcePort: 9, destinationPort: PORT, body: randomPayload(16) }
  for (const from of ['0.0.0.0', '127.0.0.1', '224.0.0.1', '255.255.255.255'])
    assert.equal(parseFrameIntoInbox(referenceFrameOf({ ...base, from })), 0, from)
  for (const from of ['::', '::1', 'ff02::1'])
    assert.equal(parseFrameIntoInbox(referenceFrameOf({ ...base, from, to: '2001:db8::1' })), 0, from)
  assert.equal(parseFrameIntoInbox(referenceFrameOf({ ...base, from: '192.0.2.1', sourcePort: 0 })), 0)
  const validFrame = referenceFrameOf({ ...base, from: '192.0.2.1' })
  assert.equal(parseFrameIntoInbox(validFrame), 4)
  assert.equal(parseFrameIntoInbox(validFrame.slice(0, -1)), 0)
  for (let i = 0; i < 20_000; i++) {
    const frame = referenceFrameOf({
      ...base,
      ...TEST_ADDRESSES[i % 2]!,
      body: randomPayload(random.below(40)),
    })
    for (let n = random.below(4); n >= 0; n--) frame[random.below(frame.length)] = random.below(256)
    parseFrameIntoInbox(frame.slice(0, 42 + random.below(frame.length)))
  }
})

test('an Ethernet header keeps its ID in the header table until it is evicted, which invalidates the ID', () => {
  const links = new LinkHeaderTable(3)
  const first = links.internHeader(1, 2, 3, 0)
  assert.notEqual(first, links.internHeader(1, 2, 4, 0))
  assert.equal(links.internHeader(1, 2, 3, 0), first)
  assert.equal(links.headerWordAt(links.wordOffsetOfHeader(first) + 2), 3)
  let evicted = false
  for (let i = 0; i < 50_000; i++) {
    const number = links.internHeader(i, 5, 6, 7)
    assert.ok(number >= 0 && number <= 0xffff)
    assert.equal(links.headerWordAt(links.wordOffsetOfHeader(number)), i)
    const at = links.wordOffsetOfHeader(first)
    evicted ||= at < 0
    assert.ok(at < 0 || links.headerWordAt(at + 2) === 3 || evicted)
  }
  assert.ok(evicted)
})
