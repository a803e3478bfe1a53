// Consumer thread for ring.test.ts. Drains changes and words, reports outcomes for the changes, and computes
// checksums of what it read.

import { workerData } from 'node:worker_threads'
import { APPLIED, OutcomeRing, REFUSED } from './outcome.ts'
import type { FrontEndRingBuffers } from './producer.ts'
import { ChangeRing, WordRing } from './ring.ts'
import { SharedReplicaState } from './state.ts'

export type ConsumerThreadOptions = {
  readonly producer: FrontEndRingBuffers
  readonly control: SharedArrayBuffer
  readonly expectedChangeCount: number
  readonly expectedRefreshWordCount: number
  /** Output: checksums of the change records and of the refresh words that the consumer thread has read. */
  readonly checksumBuffer: SharedArrayBuffer
}

const options = workerData as ConsumerThreadOptions
const { producer } = options
const servingState = new SharedReplicaState(options.control)
const changeRing = new ChangeRing(producer.changeRingBuffer)
const refreshRing = new WordRing(producer.peerRefreshRingBuffer)
const commitResultRing = new OutcomeRing(producer.commitResultRingBuffer)
const checksums = new Int32Array(options.checksumBuffer)
const refreshReadBuffer = new Int32Array(64)
let consumedChangeCount = 0
let consumedRefreshWordCount = 0

// Atomics.waitAsync alone does not keep the event loop alive.
const keepAliveTimer = setInterval(() => {}, 60_000)
let wakeup: Promise<void> | undefined
while (
  consumedChangeCount < options.expectedChangeCount ||
  consumedRefreshWordCount < options.expectedRefreshWordCount
) {
  const n = changeRing.readableCount()
  for (let i = 0; i < n; i++) {
    const at = changeRing.at(changeRing.head + i)
    checksums[0] = (checksums[0]! + changeRing.words[at]! + changeRing.words[at + 23]!) | 0
  }
  if (n > 0) {
    const first = changeRing.head
    changeRing.markRecordsRead(n)
    consumedChangeCount += n
    while (!commitResultRing.push(first, n, (first & 1) === 0 ? APPLIED : REFUSED))
      throw new Error('the ring buffer of commit results is full')
    commitResultRing.publishToFrontEnd()
    if (commitResultRing.clearSleepFlag()) commitResultRing.wakeConsumer()
  }
  const m = refreshRing.drain(refreshReadBuffer, 0, 7)
  for (let i = 0; i < m; i++) checksums[1] = (Math.imul(checksums[1]!, 31) + refreshReadBuffer[i]!) | 0
  consumedRefreshWordCount += m
  if (n + m > 0) continue
  wakeup ??= servingState.nextWakeup().then(() => {
    wakeup = undefined
  })
  servingState.setWakeupThreshold(1)
  if (changeRing.readableCount() + refreshRing.readableCount() === 0) await wakeup
  servingState.setWakeupThreshold(0)
}
clearInterval(keepAliveTimer)
