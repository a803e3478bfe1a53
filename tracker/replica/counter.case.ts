// Test helpers for the Raft loop: a counter state machine and a single replica, without swarms, threads or a
// real clock.

import { type Core, loadCore } from '@skep/raft'
import type { EntrySource } from './batches/source.ts'
import { initializeLog } from './log/initialize.ts'
import type { LogStore } from './log/log.ts'
import { ITERATION_DID_WORK, ITERATION_IDLE, Replica, type ReplicaOptions } from './ready-loop/replica.ts'
import { restoreSnapshot } from './ready-loop/snapshots.ts'
import type { MachineSnapshot, StateMachine } from './ready-loop/state-machine.ts'

/** State machine that sums the uint32 at the start of each entry and records the calls that it receives. */
export class CounterMachine implements StateMachine {
  sum = 0
  recordedCalls: string[] = []
  apply(index: number, _term: number, data: Uint8Array): void {
    const n = new DataView(data.buffer, data.byteOffset).getUint32(0, true)
    this.sum += n
    this.recordedCalls.push(`${index}:${n}`)
  }
  onEntriesApplied(index: number): void {
    this.recordedCalls.push(`applied ${index}`)
  }
  snapshot(): MachineSnapshot {
    const text = Buffer.from(String(this.sum))
    return {
      estimatedBytes: text.length,
      async *chunks() {
        for (const byte of text) yield Uint8Array.of(byte)
      },
      release() {},
    }
  }
  async restore(chunks: AsyncIterable<Uint8Array>): Promise<void> {
    let text = ''
    for await (const c of chunks) text += Buffer.from(c).toString()
    this.sum = Number(text)
  }
}

/** Entry source that proposes each queued number immediately, one per entry. */
export class NumberEntrySource implements EntrySource {
  numbersToPropose: number[] = []
  entrySizeBytes = 8
  leadershipEvents: string[] = []
  nextDueMs(nowMs: number): number {
    return this.numbersToPropose.length > 0 ? nowMs : Number.POSITIVE_INFINITY
  }
  nextEntry(): Uint8Array | null {
    if (this.numbersToPropose.length === 0) return null
    const data = new Uint8Array(this.entrySizeBytes)
    new DataView(data.buffer).setUint32(0, this.numbersToPropose[0]!, true)
    return data
  }
  onProposed(appended: boolean): void {
    if (appended) this.numbersToPropose.shift()
  }
  onBecameLeader(): void {
    this.leadershipEvents.push('leading')
  }
  onLostLeadership(): void {
    this.leadershipEvents.push('lost')
  }
}

let sharedCore: Promise<Core> | null = null

/** Returns a core shared by all tests of a file. Its groups are independent. */
export function sharedTestCore(): Promise<Core> {
  return (sharedCore ??= loadCore({ random: () => 0.5, now: () => 1 }))
}

export type ReplicaFixture = {
  replica: Replica
  counter: CounterMachine
  entrySource: NumberEntrySource
  nowMs: number
}

export async function startReplica(
  log: LogStore,
  options: Partial<ReplicaOptions> = {},
): Promise<ReplicaFixture> {
  await initializeLog(log, [1])
  const counter = new CounterMachine()
  await restoreSnapshot(log, counter)
  const entrySource = new NumberEntrySource()
  const replica = new Replica(
    {
      core: await sharedTestCore(),
      memberId: 1,
      log,
      machine: counter,
      entrySource,
      transport: { send: () => {} },
      tickMs: 100,
      electionTicks: 20,
      heartbeatTicks: 10,
      snapshotLogBytes: 64 * 1024 * 1024,
      ...options,
    },
    0,
  )
  replica.campaign()
  return { replica, counter, entrySource, nowMs: 0 }
}

/** Runs the loop until it is idle. */
export async function runReplicaUntilIdle(w: ReplicaFixture): Promise<void> {
  for (;;) {
    const what = w.replica.runOnce(w.nowMs)
    if (what === ITERATION_IDLE) return
    if (what === ITERATION_DID_WORK) continue
    await w.replica.pendingLogWrite
    w.replica.finishAfterLogWrite(w.nowMs)
  }
}
