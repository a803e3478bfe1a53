// Tests the forwarder's batches, retries, deadlines and limits.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { COMMIT_UNKNOWN, SERVED, SHARD_UNAVAILABLE, UNAUTHORIZED } from '../../announce/outcomes.ts'
import { addCredentialEntry, revokeCredentialEntry } from '../../swarm/credentials/credential-entry.ts'
import { findCredentialByName } from '../../swarm/credentials/credentials.ts'
import { settingsEntry } from '../../swarm/entries/entry.ts'
import { ShardRoutes } from '../../swarm/slots/ring/routes.ts'
import { INITIAL_SHARD_STATE } from '../../swarm/slots/ring/topology.ts'
import { CHANGE_ADDRESS_OFFSET } from '../../swarm/table/change.ts'
import { MAX_HELD_REQUESTS } from './executor.ts'
import { CLOCK_OFFSET_MS, ForwarderFixture, SHARD_COUNT, TIMEOUT_MS } from './fixtures/forwarder.ts'
import { QUEUE_ENTRIES } from './queue.ts'
import * as records from './records.ts'

const { STATUS_MOVED } = records

const SHARE = QUEUE_ENTRIES / SHARD_COUNT

function sizesOf(batches: ForwarderFixture['batches']) {
  return batches.map(({ shard, requests }) => [shard, requests.length])
}

test('requests are sent in one batch per shard, with deadlines on the clock of the recipient', () => {
  const f = new ForwarderFixture(500)
  const entries = [1, 2, 1].map((shard) => f.announce(shard))
  const batches = f.forward()
  assert.deepEqual(sizesOf(batches), [
    [1, 2],
    [2, 1],
  ])
  assert.equal(batches[0]!.requests[0]![records.REQUEST_DEADLINE], 500 + TIMEOUT_MS + CLOCK_OFFSET_MS)
  f.respond(batches[1]!.requests[0]!, SERVED)
  assert.deepEqual(f.takeResponses(), [[entries[1], SERVED]])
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
    assert.deepEqual([f.forward(200), f.takeResponses()], [[], [[entry, SHARD_UNAVAILABLE]]])
  })

test('a request on a lost link is sent again, and its outcome is unknown if that is impossible', () => {
  const f = new ForwarderFixture()
  const entry = f.announce(1)
  f.announce(2)
  const [, other] = f.forward()
  f.forwarder.checkRequestsInFlight(f.nowMs, 2)
  assert.deepEqual(sizesOf(f.forward(10)), [[1, 1]])
  f.respond(other!.requests[0]!, SERVED)
  f.takeResponses()
  f.forwarder.checkRequestsInFlight(f.nowMs, 2)
  f.recipientCounts[1] = 0
  f.forward(TIMEOUT_MS)
  assert.deepEqual(f.takeResponses(), [[entry, COMMIT_UNKNOWN]])
})

test('ignores a response that declares more peers than it has', () => {
  const f = new ForwarderFixture()
  const entry = f.announce(1)
  const request = f.forward()[0]!.requests[0]!
  const response = new Int32Array(records.RESPONSE_HEADER_WORDS + 2)
  response.set([response.length, request[records.REQUEST_ID]!, request[records.REQUEST_ATTEMPT]!, SERVED])
  const responsesTo = (ipv4PeerCount: number) => {
    response[records.RESPONSE_PEER_COUNTS] = ipv4PeerCount
    f.forwarder.receiveResponses(response, 0, response.length, f.nowMs)
    return f.takeResponses()
  }
  assert.deepEqual([responsesTo(2), responsesTo(1)], [[], [[entry, SERVED]]])
})

test('a late response is not given to the next client that uses the same entry', () => {
  const f = new ForwarderFixture()
  const entry = f.announce(1)
  const late = f.forward()[0]!.requests[0]!
  f.forward(TIMEOUT_MS + 1)
  assert.deepEqual(f.takeResponses(), [[entry, COMMIT_UNKNOWN]])
  assert.equal(f.announce(1), entry)
  f.forward()
  f.respond(late, SERVED)
  assert.deepEqual(f.takeResponses(), [])
})

/** Calls `tryQueue` until it fails, and returns the number of requests that it queued. */
function fill(tryQueue: (n: number) => number): number {
  let count = 0
  while (tryQueue(count) >= 0) count++
  return count
}

test('a shard without a quorum takes only its share of the queue', () => {
  const f = new ForwarderFixture()
  f.recipientCounts[1] = 0
  assert.equal(
    fill((address) => f.announce(1, address)),
    SHARE,
  )
  f.announce(2)
  assert.deepEqual(sizesOf(f.forward()), [[2, 1]])
  f.recipientCounts[1] = 1
  assert.equal(f.forward(10).flatMap(({ requests }) => requests).length, SHARE)
})

test('clients that flood a slow shard leave room for others, and get their share back', () => {
  const f = new ForwarderFixture()
  const scrape = (words: number[], v6 = false) =>
    f.queue.tryQueueScrape(
      Int32Array.of(1, 0, 0, 0, 0),
      0,
      { address: { v6, words }, credentialNumber: 0 },
      f.nowMs,
    )
  for (let round = 0; round < 2; round++) {
    assert.equal(
      fill((host) => scrape([7, 7, 0, host], true)),
      (SHARE * 3) / 8,
      'an IPv6 /64 is one client',
    )
    assert.ok(scrape([7, 8, 0, 0], true) >= 0)
    for (let address = 1; address <= 4; address++) assert.ok(fill(() => f.announce(1, address)) > 0)
    assert.ok(f.announce(1, 5) >= 0)
    assert.equal(
      fill(() => f.announce(2, 1)),
      (SHARE * 3) / 4,
    )
    f.forward(TIMEOUT_MS + 1)
    f.takeResponses()
  }
})

test('all recipients of a shard get requests, and each client keeps to one', () => {
  const f = new ForwarderFixture()
  f.recipientCounts[1] = 5
  const addressesByReplica = () => {
    for (let address = 0; address < 1000; address++) f.announce(1, address)
    const batches = f.forward().sort((a, b) => a.replica - b.replica)
    return batches.map(({ requests }) => requests.map((request) => request[CHANGE_ADDRESS_OFFSET]))
  }
  const first = addressesByReplica()
  assert.deepEqual(
    first.map(({ length }) => length > 150),
    [true, true, true, true, true],
  )
  assert.deepEqual(addressesByReplica(), first)
})

test('every request gets a response even if the front end reads none for a while', () => {
  const f = new ForwarderFixture()
  for (let shard = 0; shard < SHARD_COUNT; shard++) fill((address) => f.announce(shard, address))
  for (const request of f.forward().flatMap(({ requests }) => requests)) f.respond(request, SERVED, 0, 300)
  assert.equal(new Set(f.takeResponses().map(([entry]) => entry)).size, QUEUE_ENTRIES)
  assert.equal(f.queue.pendingCount, 0)
})

test('the owning shard rejects a scrape whose passkey it has revoked or requires', () => {
  const f = new ForwarderFixture()
  const { store, apply } = f.table
  const executor = f.createExecutor()
  const scrape = (credentialNumber: number) => {
    f.queue.tryQueueScrape(new Int32Array(5), 0, { address: null, credentialNumber }, f.nowMs)
    const request = f.forward()[0]!.requests[0]!
    const receive = (words: Int32Array, count: number) =>
      f.forwarder.receiveResponses(words, 0, count, f.nowMs)
    executor.execute(request, 0, request.length, receive, f.nowMs)
    return f.takeResponses()[0]![1]
  }
  assert.equal(scrape(0), SERVED)
  const passkey = { kind: 'passkey', name: 'ann' } as const
  const initialSigningKeyBytes = new Uint8Array(64).fill(1)
  apply.apply(addCredentialEntry({ ...passkey, createdAtSeconds: 0, proposalId: 0, initialSigningKeyBytes }))
  apply.apply(settingsEntry({ passkeys: 'required' }))
  const { number } = findCredentialByName(store, 'passkey', 'ann')!
  assert.deepEqual([scrape(number), scrape(0)], [SERVED, UNAUTHORIZED])
  apply.apply(revokeCredentialEntry(passkey))
  assert.equal(scrape(number), UNAUTHORIZED)
})

test('the target of a migration holds a request for a while, unless the slot is served or has moved on', () => {
  const f = new ForwarderFixture()
  const executor = f.createExecutor()
  const { control } = f.table.store
  const statuses: number[] = []
  const sink = (words: Int32Array, count: number) => {
    for (let at = 0; at < count; at += words[at + records.RESPONSE_LENGTH]!)
      statuses.push(words[at + records.RESPONSE_STATUS]!)
  }
  f.announce(0)
  const request = f.forward()[0]!.requests[0]!
  const sendAt = (ms: number) => {
    executor.execute(request, 0, request.length, sink, CLOCK_OFFSET_MS + ms)
    return statuses.splice(0)
  }
  const checkAt = (ms: number) => {
    executor.releaseHeldRequests(CLOCK_OFFSET_MS + ms)
    return statuses.splice(0)
  }
  const migration = { from: 1, fromSerial: 1, to: 0, toSerial: 0, attempt: 1, term: 1, slots: [0] }
  const incoming = { ...migration, chunks: 1, isOverCapacity: false }
  new ShardRoutes(f.table.store).update(() => ({ ...INITIAL_SHARD_STATE, incoming }))
  control.isSharded = control.configVersion = control.slots[0] = 1
  assert.deepEqual([sendAt(0), checkAt(500), checkAt(1000), sendAt(1000)], [[], [], [STATUS_MOVED], []])
  control.slots[0] = 0
  assert.deepEqual(sendAt(1001), [SERVED, SERVED], 'a new request does not overtake the held one')
  control.slots[0] = 2
  assert.deepEqual(sendAt(1002), [STATUS_MOVED], 'another shard owns the slot')
  control.slots[0] = 1
  assert.deepEqual(sendAt(TIMEOUT_MS - 500), [STATUS_MOVED], 'the deadline could pass')
  const unheld = Array.from({ length: MAX_HELD_REQUESTS + 1 }, () => sendAt(1003)).flat()
  assert.deepEqual([unheld, checkAt(2003).length], [[STATUS_MOVED], MAX_HELD_REQUESTS])
})

for (const index of [100, 2 ** 31, 2 ** 32 + 5])
  test(`a new recipient serves requests only once it has caught up with the previous one, at index ${index}`, () => {
    const f = new ForwarderFixture()
    const executeAt = (appliedIndex: number, afterMs: number): number[] => {
      const executor = f.createExecutor(() => appliedIndex)
      for (const request of f.forward(afterMs).flatMap(({ requests }) => requests)) {
        const sink = (words: Int32Array, count: number) =>
          f.forwarder.receiveResponses(words, 0, count, f.nowMs)
        executor.execute(request, 0, request.length, sink, f.nowMs + CLOCK_OFFSET_MS)
      }
      return f.takeResponses().map(([, status]) => status)
    }
    f.announce(0)
    assert.deepEqual(executeAt(index, 0), [SERVED])
    f.announce(0)
    assert.deepEqual(executeAt(index - 10, 0), [])
    assert.deepEqual(executeAt(index - 1, 100), [])
    assert.deepEqual(executeAt(index, 100), [SERVED])

    f.forward(5000)
    f.announce(0)
    assert.deepEqual(executeAt(index - 10, 0), [SERVED], 'a shard with a shorter log serves again')
  })
