// Tests the ring buffers between two real threads: exactly-once ordered delivery, no lost wakeups, and
// wraparound at 2^32.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Worker } from 'node:worker_threads'
import type { ConsumerThreadOptions } from './fixtures/ring-thread.ts'
import { APPLIED, OutcomeRing, REFUSED } from './outcome.ts'
import { allocateFrontEndRings } from './producer.ts'
import {
  allocateChangeRingBuffer,
  allocateWordRingBuffer,
  ChangeRing,
  WORDS_PER_CHANGE_RECORD,
  WordRing,
} from './ring.ts'
import {
  allocateSharedStateBuffer,
  SERVING,
  SharedReplicaState,
  STOPPING,
  WAITING_FOR_LEADER_OR_LEASE,
} from './state.ts'

const CHANGE_COUNT = 60_000
const WORD_COUNT = 60_000

test('change records and refreshes reach a second thread, which reports a result for each change', async () => {
  const producer = allocateFrontEndRings(64, 128)
  const control = allocateSharedStateBuffer()
  const shared = new SharedReplicaState(control)
  const checksumBuffer = new SharedArrayBuffer(8)
  const options: ConsumerThreadOptions = {
    producer,
    control,
    expectedChangeCount: CHANGE_COUNT,
    expectedRefreshWordCount: WORD_COUNT,
    checksumBuffer,
  }
  const thread = new Worker(new URL('./fixtures/ring-thread.ts', import.meta.url), { workerData: options })
  let over = false
  const ended = new Promise<number>((resolve) => {
    thread.once('exit', (code) => {
      over = true
      resolve(code)
    })
  })
  const changes = new ChangeRing(producer.changeRingBuffer)
  const refreshes = new WordRing(producer.peerRefreshRingBuffer)
  const outcomes = new OutcomeRing(producer.commitResultRingBuffer)
  let freed = 0
  let pushed = 0
  let changeSum = 0
  let wordSum = 0
  const expectOutcomes = () => {
    while (outcomes.readNextOutcome()) {
      assert.equal(outcomes.firstSequenceNumber, freed, 'the result of each change arrives once and in order')
      assert.equal(outcomes.outcome, (outcomes.firstSequenceNumber & 1) === 0 ? APPLIED : REFUSED)
      freed += outcomes.changeCount
    }
  }
  while (!over && (freed < CHANGE_COUNT || pushed < WORD_COUNT)) {
    let busy = false
    while (changes.tail < CHANGE_COUNT && changes.tail - freed < changes.slotCount) {
      const at = changes.at(changes.tail)
      changes.words[at] = Math.imul(changes.tail, 0x9e3779b1)
      changes.words[at + 23] = changes.tail
      changeSum = (changeSum + changes.words[at]! + changes.words[at + 23]!) | 0
      changes.tail++
      busy = true
    }
    while (pushed < WORD_COUNT && refreshes.freeWordCount(1) > 0) {
      refreshes.push(pushed)
      wordSum = (Math.imul(wordSum, 31) + pushed) | 0
      pushed++
      busy = true
    }
    changes.publishToConsumer()
    refreshes.publishToConsumer()
    shared.wakeReplicaThread()
    const before = freed
    expectOutcomes()
    if (busy || freed > before) continue
    outcomes.setFrontEndSleeping(true)
    if (!outcomes.hasUnreadOutcome()) {
      const sleep = outcomes.waitForWakeup(5)
      if (sleep.async) await sleep.value
    }
    outcomes.setFrontEndSleeping(false)
  }
  assert.equal(await ended, 0)
  assert.deepEqual([...new Int32Array(checksumBuffer)], [changeSum, wordSum])
})

test('ring positions wrap at 2^32 without a gap', () => {
  const buffer = allocateWordRingBuffer(8)
  new Int32Array(buffer)[0] = new Int32Array(buffer)[16] = 2 ** 31 - 3
  const producer = new WordRing(buffer)
  const consumer = new WordRing(buffer)
  const out = new Int32Array(8)
  for (let round = 0; round < 20; round++) {
    assert.equal(producer.freeWordCount(8), 8)
    for (let i = 0; i < 5; i++) producer.push(round * 5 + i)
    assert.equal(consumer.readableCount(), 0, 'the consumer sees no words before the producer publishes them')
    producer.publishToConsumer()
    assert.equal(consumer.readableCount(), 5)
    assert.equal(consumer.drain(out, 0, 3) + consumer.drain(out, 3, 8), 5)
    assert.deepEqual(
      [...out.subarray(0, 5)],
      [0, 1, 2, 3, 4].map((i) => round * 5 + i),
    )
  }
  const changes = allocateChangeRingBuffer(4)
  new Int32Array(changes)[0] = new Int32Array(changes)[16] = 2 ** 31 - 2
  const ring = new ChangeRing(changes)
  for (let i = 0; i < 4; i++) {
    assert.equal(ring.at(ring.tail), (ring.tail & 3) * WORDS_PER_CHANGE_RECORD)
    ring.tail = (ring.tail + 1) | 0
  }
  ring.publishToConsumer()
  assert.equal(ring.readableCount(), 4)
})

test('a full ring reports no room, and sizes that are not a power of two are rejected', () => {
  const ring = new WordRing(allocateWordRingBuffer(4))
  for (let i = 0; i < 4; i++) ring.push(i)
  assert.equal(ring.freeWordCount(1), 0)
  const outcomes = new OutcomeRing(allocateWordRingBuffer(8))
  assert.deepEqual(
    [0, 1, 2].map((n) => outcomes.push(n, 1, APPLIED)),
    [true, true, false],
  )
  assert.throws(() => allocateWordRingBuffer(6), RangeError)
  assert.throws(() => new ChangeRing(allocateChangeRingBuffer(6)), RangeError)
})

test('reads need a lease and the serving state; responses to committed changes are also allowed while stopping', () => {
  const control = new SharedReplicaState(allocateSharedStateBuffer())
  control.setLeaseUntil(1000)
  const may = (now: number) => [control.canServeReads(now), control.canRespondAfterCommit(now)]
  assert.deepEqual(may(1), [false, false], 'starting')
  control.setState(SERVING)
  assert.deepEqual(may(999), [true, true])
  assert.deepEqual(may(1000), [false, false])
  control.setState(STOPPING)
  assert.deepEqual(may(999), [false, true])
  control.setState(WAITING_FOR_LEADER_OR_LEASE)
  assert.deepEqual(may(999), [false, false])
})
