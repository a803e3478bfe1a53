// Simulated browser peers on one member. For the first seconds after each start, they randomly join,
// complete and leave their own swarms. Their responses are not checked. The test is that all members reach
// identical tables despite restarts, removals and failures.

import type { MemberClock } from '@skep/testing/sim/clock.ts'
import { Random } from '@skep/testing/sim/random.ts'
import { writeWebChangeRecord } from '../swarm/queries/web-announce.ts'
import {
  COMPLETED_EVENT_FLAG,
  KIND_PUT_PEER,
  KIND_REMOVE_MEMBER_WEB_PEERS,
  KIND_REMOVE_PEER,
  SEEDER_FLAG,
} from '../swarm/table/change.ts'
import type { FrontEndRingBuffers } from '../threads/producer.ts'
import { ChangeRing, WORDS_PER_CHANGE_RECORD } from '../threads/ring.ts'
import type { SharedReplicaState } from '../threads/state.ts'

const CHANGE_ROUND_INTERVAL_MS = 200
const CHANGE_ROUNDS_PER_PROCESS_RUN = 40
const MAX_CHANGES_PER_ROUND = 6
const SWARM_COUNT = 3
const PEER_ID_COUNT = 40

export class SimulatedBrowserPeers {
  private readonly changeRing: ChangeRing
  private readonly random: Random
  private readonly dependencies: {
    readonly clock: MemberClock
    readonly sharedServingState: SharedReplicaState
    readonly ringBuffers: FrontEndRingBuffers
  }
  private scheduledRoundCount = 0

  constructor(parts: SimulatedBrowserPeers['dependencies'], seed: number) {
    this.dependencies = parts
    this.random = new Random(seed)
    this.changeRing = new ChangeRing(parts.ringBuffers.changeRingBuffer)
    this.scheduleNextRound()
  }

  private scheduleNextRound(): void {
    if (this.scheduledRoundCount++ < CHANGE_ROUNDS_PER_PROCESS_RUN)
      this.dependencies.clock.after(CHANGE_ROUND_INTERVAL_MS, () => this.submitRandomPeerChanges())
  }

  private submitRandomPeerChanges(): void {
    const { changeRing, random } = this
    const { clock, sharedServingState } = this.dependencies
    const canSubmit = sharedServingState.canServeReads(clock.now())
    for (let n = canSubmit ? random.below(MAX_CHANGES_PER_ROUND) : 0; n > 0; n--) {
      const record = changeRing.words.subarray(
        changeRing.at(changeRing.tail),
        changeRing.at(changeRing.tail) + WORDS_PER_CHANGE_RECORD,
      )
      record.fill(0)
      if (random.chance(0.02)) record[0] = KIND_REMOVE_MEMBER_WEB_PEERS
      else {
        const flags = (random.chance(0.5) ? SEEDER_FLAG : 0) | (random.chance(0.2) ? COMPLETED_EVENT_FLAG : 0)
        const leaves = random.chance(0.3)
        const infoHash = new Uint8Array(20).fill(0xb0 + random.below(SWARM_COUNT))
        const peerId = new Uint8Array(20).fill(random.below(PEER_ID_COUNT))
        writeWebChangeRecord(
          record,
          leaves ? KIND_REMOVE_PEER : KIND_PUT_PEER,
          leaves ? 0 : flags,
          peerId,
          infoHash,
        )
      }
      changeRing.append(clock.now())
    }
    if (changeRing.readableCount() > 0 || canSubmit) {
      changeRing.publishToConsumer()
      sharedServingState.wakeReplicaThread()
    }
    this.scheduleNextRound()
  }
}
