// Tests the forwarder's batches, retries, deadlines and limits.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { CLOCK_OFFSET_MS, ForwarderFixture, SHARD_COUNT, TIMEOUT_MS } from './forwarder.case.ts'
import { QUEUE_ENTRIES } from './queue.ts'
import * as records from './records.ts'

const { STATUS_BUSY, STATUS_MOVED, STATUS_OK, STATUS_UNAVAILABLE, STATUS_UNKNOWN } = records

const sizesOf = (batches: ForwarderFixture['batches']) =>
  batches.map(({ shard, requests }) => [shard, requests.length])

test('requests are sent in one batch per shard, with deadlines on the clock of the recipient', () => {
  const f = new ForwarderFixture(500)
  const entries = [1, 2, 1].map((shard) => f.announce(shard))
  const batches = f.forward()
  assert.deepEqual(sizesOf(batches), [
    [1, 2],
    [2, 1],
  ])
  assert.equal(batches[0]!.requests[0]![records.REQUEST_DEADLINE], 500 + TIMEOUT_MS + CLOCK_OFFSET_MS)
  f.respond(batches[1]!.requests[0]!, STATUS_OK)
  assert.deepEqual(f.takeResponses(), [[entries[1], STATUS_OK]])
})

test('a request follows one moved response at once, and is parked after a second one', () => {
  const f = new ForwarderFixture()
  f.announce(1)
  f.respond(f.forward()[0]!.requests[0]!, STATUS_MOVED, 2)
  const [retry] = f.forward()
  assert.equal(retry!.shard, 2)
  f.respond(retry!.requests[0]!, STATUS_MOVED, 1)
  assert.deepEqual([f.forward(), f.takeResponses()], [[], []])
  assert.deepEqual(sizesOf(f.forward(10)), [[1, 1]])
})

for (const startMs of [0, 2 ** 31 - 1000, 2 ** 32 - 1000])
  test(`a request for a slot that stays frozen is parked until its deadline, from clock ${startMs}`, () => {
    const f = new ForwarderFixture(startMs)
    const entry = f.announce(1)
    let attempts = 0
    for (let ms = 0; ms < TIMEOUT_MS; ms++)
      for (const { requests } of f.forward(1)) {
        attempts++
        f.respond(requests[0]!, STATUS_MOVED, 1)
      }
    assert.ok(attempts > 10 && attempts < 100, `${attempts} attempts`)
    assert.deepEqual(f.takeResponses(), [])
    assert.deepEqual([f.forward(200), f.takeResponses()], [[], [[entry, STATUS_UNAVAILABLE]]])
  })

test('a request on a lost link is sent again, and its outcome is unknown if that is impossible', () => {
  const f = new ForwarderFixture()
  const entry = f.announce(1)
  f.announce(2)
  const [, other] = f.forward()
  f.forwarder.checkRequestsInFlight(f.nowMs, 2)
  assert.deepEqual(sizesOf(f.forward(10)), [[1, 1]])
  f.respond(other!.requests[0]!, STATUS_OK)
  f.takeResponses()
  f.forwarder.checkRequestsInFlight(f.nowMs, 2)
  f.unavailableShards.add(1)
  f.forward(TIMEOUT_MS)
  assert.deepEqual(f.takeResponses(), [[entry, STATUS_UNKNOWN]])
})

test('a late response is not given to the next client that uses the same entry', () => {
  const f = new ForwarderFixture()
  const entry = f.announce(1)
  const late = f.forward()[0]!.requests[0]!
  f.forward(TIMEOUT_MS + 1)
  assert.deepEqual(f.takeResponses(), [[entry, STATUS_UNKNOWN]])
  assert.equal(f.announce(1), entry)
  f.forward()
  f.respond(late, STATUS_OK)
  assert.deepEqual(f.takeResponses(), [])
})

test('a shard without a quorum takes only its share of the queue', () => {
  const f = new ForwarderFixture()
  f.unavailableShards.add(1)
  for (let i = 0; i < QUEUE_ENTRIES / SHARD_COUNT; i++) f.announce(1)
  const rejected = f.announce(1)
  f.announce(2)
  assert.deepEqual([sizesOf(f.forward()), f.takeResponses()], [[[2, 1]], [[rejected, STATUS_BUSY]]])
  f.unavailableShards.clear()
  assert.equal(f.forward(10).flatMap(({ requests }) => requests).length, QUEUE_ENTRIES / SHARD_COUNT)
})

test('every request gets a response even if the front end reads none for a while', () => {
  const f = new ForwarderFixture()
  for (let i = 0; i < QUEUE_ENTRIES; i++) f.announce(i % SHARD_COUNT)
  for (const request of f.forward().flatMap(({ requests }) => requests)) f.respond(request, STATUS_OK, 0, 300)
  assert.equal(new Set(f.takeResponses().map(([entry]) => entry)).size, QUEUE_ENTRIES)
  assert.equal(f.queue.freeEntryCount, QUEUE_ENTRIES)
})
