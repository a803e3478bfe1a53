// Tests write coalescing and the size limit of a connection's send queue.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { HEADER_BYTES, newRaftHeaderFields, RAFT_MESSAGE_FRAME } from './frames/frame.ts'
import { FrameDecoder } from './frames/frame-decoder.ts'
import { Outbox } from './outbox.ts'

const SAMPLE_HEADER_FIELDS = {
  kind: RAFT_MESSAGE_FRAME,
  maxClusterVersion: 1,
  clusterIdHighWord: 0,
  clusterIdLowWord: 0,
  from: 1,
  to: 2,
  senderTimestampUs: 0,
}

function pushFrame(box: Outbox, bytes: number, fill = 1): boolean {
  return box.queueFrame(SAMPLE_HEADER_FIELDS, newRaftHeaderFields(), new Uint8Array(bytes).fill(fill))
}

test('frames are coalesced while the socket has too much in flight', () => {
  const box = new Outbox(10_000_000)
  assert.equal(box.takeCoalescedWrite(), null)
  pushFrame(box, 300_000, 7)
  const first = box.takeCoalescedWrite()!
  assert.equal(first.frameCount, 1)
  pushFrame(box, 10, 8)
  pushFrame(box, 10, 9)
  assert.equal(box.takeCoalescedWrite(), null)
  assert.equal(box.queuedBytes, 300_020 + 3 * HEADER_BYTES)
  const seen = Uint8Array.from(first.bytes)
  box.onWriteFinished(first)
  const second = box.takeCoalescedWrite()!
  assert.equal(second.frameCount, 2)
  const decoder = new FrameDecoder(1_000_000)
  const fills: number[] = []
  for (const bytes of [seen, second.bytes]) {
    decoder.push(bytes)
    for (let f = decoder.nextFrame(); f !== null; f = decoder.nextFrame()) fills.push(f.body[0]!)
  }
  assert.deepEqual(fills, [7, 8, 9])
})

test('a buffer in flight is not overwritten', () => {
  const box = new Outbox(1_000_000)
  pushFrame(box, 100, 1)
  const first = box.takeCoalescedWrite()!
  pushFrame(box, 100, 2)
  const second = box.takeCoalescedWrite()!
  assert.equal(first.bytes[HEADER_BYTES], 1)
  assert.equal(second.bytes[HEADER_BYTES], 2)
  box.onWriteFinished(first)
  pushFrame(box, 100, 3)
  assert.equal(box.takeCoalescedWrite()!.bytes[HEADER_BYTES], 3)
  assert.equal(second.bytes[HEADER_BYTES], 2)
})

test('the limit includes bytes in flight, and an empty outbox accepts any frame', () => {
  const box = new Outbox(1000)
  assert.equal(pushFrame(box, 5000), true)
  const turn = box.takeCoalescedWrite()!
  assert.equal(pushFrame(box, 1), false)
  box.onWriteFinished(turn)
  assert.equal(pushFrame(box, 500), true)
  assert.equal(pushFrame(box, 372), true)
  assert.equal(pushFrame(box, 1), false)
})
