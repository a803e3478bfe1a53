// Simulated browser peers on one member. For the first seconds of each incarnation, they randomly join,
// complete and leave their own swarms. Their responses are not checked. The test is that all members reach
// identical tables despite restarts, removals and failures.

import type { MemberClock } from '@skep/testing/sim/clock.ts'
import { Random } from '@skep/testing/sim/random.ts'
import { WEBSOCKET_MIN_VERSION } from '../swarm/peers/socket-owners.ts'
import { writeWebChangeRecord } from '../swarm/queries/web-announce.ts'
import { CLOSE_ALL_SOCKETS, COMPLETED, LEAVE, PUT, SEEDER } from '../swarm/table/change.ts'
import type { Store } from '../swarm/table/store.ts'
import { producerBuffers } from '../threads/producer.ts'
import { ChangeRing, RECORD_WORDS } from '../threads/ring.ts'
import type { Control } from '../threads/state.ts'

const TICK_MS = 200
const TICK_COUNT = 40
const MAX_CHANGES_PER_TICK = 6
const SWARM_COUNT = 3
const PEER_ID_COUNT = 40

export class Browsers {
  readonly producer = producerBuffers(256, 64)
  private readonly ring = new ChangeRing(this.producer.changes)
  private readonly random: Random
  private readonly parts: { readonly clock: MemberClock; readonly store: Store; readonly control: Control }
  private readonly onPublished: () => void
  private tickCount = 0

  constructor(parts: Browsers['parts'], seed: number, published: () => void) {
    this.parts = parts
    this.random = new Random(seed)
    this.onPublished = published
    this.scheduleNextTick()
  }

  private scheduleNextTick(): void {
    if (this.tickCount++ < TICK_COUNT) this.parts.clock.after(TICK_MS, () => this.tick())
  }

  private tick(): void {
    const { ring, random } = this
    const { clock, store, control } = this.parts
    const canSubmit = store.clusterVersion >= WEBSOCKET_MIN_VERSION && control.canServeReads(clock.now())
    for (let n = canSubmit ? random.below(MAX_CHANGES_PER_TICK) : 0; n > 0; n--) {
      const record = ring.words.subarray(ring.at(ring.tail), ring.at(ring.tail) + RECORD_WORDS)
      record.fill(0)
      if (random.chance(0.02)) record[0] = CLOSE_ALL_SOCKETS
      else {
        const flags = (random.chance(0.5) ? SEEDER : 0) | (random.chance(0.2) ? COMPLETED : 0)
        const leaves = random.chance(0.3)
        const infoHash = new Uint8Array(20).fill(0xb0 + random.below(SWARM_COUNT))
        const peerId = new Uint8Array(20).fill(random.below(PEER_ID_COUNT))
        writeWebChangeRecord(record, leaves ? LEAVE : PUT, leaves ? 0 : flags, peerId, infoHash)
      }
      ring.tail = (ring.tail + 1) | 0
    }
    if (ring.available() > 0 || canSubmit) {
      ring.publish()
      this.onPublished()
    }
    this.scheduleNextTick()
  }
}
