// Consumer thread for ring.test.ts. Drains changes and words, reports outcomes for the changes, and computes
// checksums of what it read.

import { workerData } from 'node:worker_threads'
import { APPLIED, OutcomeRing, REFUSED } from './outcome.ts'
import type { ProducerBuffers } from './producer.ts'
import { ChangeRing, WordRing } from './ring.ts'
import { Control } from './state.ts'

export type ConsumerOptions = {
  readonly producer: ProducerBuffers
  readonly control: SharedArrayBuffer
  readonly changes: number
  readonly words: number
  /** Output: checksums of the change records and of the refresh words that the consumer thread has read. */
  readonly sums: SharedArrayBuffer
}

const options = workerData as ConsumerOptions
const { producer } = options
const control = new Control(options.control)
const changes = new ChangeRing(producer.changes)
const refreshes = new WordRing(producer.refreshes)
const outcomes = new OutcomeRing(producer.outcomes)
const sums = new Int32Array(options.sums)
const scratch = new Int32Array(64)
let consumedChanges = 0
let consumedWords = 0

// Atomics.waitAsync alone does not keep the event loop alive.
const keepAliveTimer = setInterval(() => {}, 60_000)
while (consumedChanges < options.changes || consumedWords < options.words) {
  const n = changes.available()
  for (let i = 0; i < n; i++) {
    const at = changes.at(changes.head + i)
    sums[0] = (sums[0]! + changes.words[at]! + changes.words[at + 23]!) | 0
  }
  if (n > 0) {
    const first = changes.head
    changes.consume(n)
    consumedChanges += n
    while (!outcomes.push(first, n, (first & 1) === 0 ? APPLIED : REFUSED))
      throw new Error('outcome ring full')
    outcomes.publish()
    if (outcomes.clearSleepFlag()) Atomics.notify(outcomes.control, 32)
  }
  const m = refreshes.drain(scratch, 0, 7)
  for (let i = 0; i < m; i++) sums[1] = (Math.imul(sums[1]!, 31) + scratch[i]!) | 0
  consumedWords += m
  if (n + m > 0) continue
  const sleep = control.sleepReplica(1000)
  if (changes.available() > 0 || refreshes.available() > 0) {
    control.clearReplicaSleepFlag()
    continue
  }
  if (sleep.async) await sleep.value
  control.clearReplicaSleepFlag()
}
clearInterval(keepAliveTimer)
