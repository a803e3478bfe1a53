// Test helpers: a fake front end, and a replica running in its own thread.

import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Announcer } from '../swarm/queries/announce.ts'
import {
  CHANGE_IDENTITY_TAG_OFFSET,
  CHANGE_INFO_HASH_OFFSET,
  KIND_PUT_PEER,
  SEEDER_FLAG,
} from '../swarm/table/change.ts'
import { DEFAULT_SETTINGS } from '../swarm/table/settings.ts'
import { Store } from '../swarm/table/store.ts'
import { OutcomeRing } from '../threads/outcome.ts'
import { allocateFrontEndRings, type FrontEndRingBuffers } from '../threads/producer.ts'
import { ChangeRing } from '../threads/ring.ts'
import { allocateSharedStateBuffer, monotonicMs, SharedReplicaState } from '../threads/state.ts'
import { openReplica, type ReplicaHandle } from './handle.ts'
import type { ReplicaOptions } from './messages.ts'

export const SWARM_TABLE_MEMORY_BYTES = 32 * 1024 * 1024

/** A fake front end that writes changes directly into its ring buffer. */
export class FakeFrontEnd {
  readonly ringBuffers: FrontEndRingBuffers = allocateFrontEndRings(1024, 1024)
  readonly changeRing = new ChangeRing(this.ringBuffers.changeRingBuffer)
  readonly commitResultRing = new OutcomeRing(this.ringBuffers.commitResultRingBuffer)
  readonly control: SharedReplicaState
  /** Set when the replica has failed, so that `addPeers` throws instead of waiting. */
  replicaFailure: Error | null = null
  constructor(control: SharedArrayBuffer) {
    this.control = new SharedReplicaState(control)
  }
  /** Adds peers first..first+count-1 to swarm `hash`. Returns [offset, count, commit result] ranges. */
  async addPeers(hash: number, first: number, count: number): Promise<number[][]> {
    const from = this.changeRing.tail
    for (let i = 0; i < count; i++) {
      const w = this.changeRing.words
      const at = this.changeRing.at(this.changeRing.tail)
      w.fill(0, at, at + 24)
      w[at] = KIND_PUT_PEER | SEEDER_FLAG | (6881 << 16)
      w[at + 1] = 0x08000001 + ((first + i) << 8) // a public IPv4 address, in host byte order
      w.fill(hash, at + CHANGE_INFO_HASH_OFFSET, at + CHANGE_INFO_HASH_OFFSET + 5)
      w[at + CHANGE_IDENTITY_TAG_OFFSET] = first + i + 1
      this.changeRing.append(monotonicMs())
    }
    this.changeRing.publishToConsumer()
    this.control.wakeReplicaThread()
    const out: number[][] = []
    for (let completed = 0; completed < count; ) {
      if (this.replicaFailure !== null) throw this.replicaFailure
      this.commitResultRing.setFrontEndSleeping(true)
      if (!this.commitResultRing.hasUnreadOutcome()) await this.commitResultRing.waitForWakeup(1000).value
      this.commitResultRing.setFrontEndSleeping(false)
      while (this.commitResultRing.readNextOutcome()) {
        out.push([
          this.commitResultRing.firstSequenceNumber - from,
          this.commitResultRing.changeCount,
          this.commitResultRing.outcome,
        ])
        completed += this.commitResultRing.changeCount
      }
    }
    return out
  }
}

export function countSeeders(handle: ReplicaHandle, hash: number): number {
  const announcer = new Announcer(new Store(handle.swarmTableBuffers), 1)
  announcer.scrape(new Int32Array(5).fill(hash), 0)
  return announcer.seeders
}

export async function startTestReplica(
  dir: string,
  change: Partial<ReplicaOptions> = {},
): Promise<{ handle: ReplicaHandle; frontEnd: FakeFrontEnd; control: SharedReplicaState }> {
  const buffer = allocateSharedStateBuffer()
  const frontEnd = new FakeFrontEnd(buffer)
  const handle = await openReplica({
    dataDir: dir,
    name: 'r0',
    memoryBytes: SWARM_TABLE_MEMORY_BYTES,
    peerDetails: false,
    bootstrapSettings: DEFAULT_SETTINGS,
    servingStateBuffer: buffer,
    frontEndRingBuffers: [frontEnd.ringBuffers],
    snapshotLogBytes: 64 * 1024 * 1024,
    ...change,
  })
  void handle.whenFailed.then((error) => {
    frontEnd.replicaFailure = error
  })
  await Promise.race([handle.whenFirstServing, handle.whenFailed])
  return { handle, frontEnd, control: new SharedReplicaState(buffer) }
}

export async function withTempDirectory(body: (dir: string) => Promise<void>): Promise<void> {
  const dir = await mkdtemp(join(tmpdir(), 'skep-replica-'))
  try {
    await body(dir)
  } finally {
    await rm(dir, { recursive: true, force: true })
  }
}
