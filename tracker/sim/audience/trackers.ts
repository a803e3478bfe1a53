// The two trackers that an audience can use: Skep's WebSocket front ends, and a plain one for comparison.

import type { VirtualClock } from '@skep/testing/sim/clock.ts'
import type { Random } from '@skep/testing/sim/random.ts'
import { MAX_WEB_INTERVAL_SECONDS } from '@skep/wire/tracker/web-tracker.ts'
import { LocalReplica, MEMBER_ID } from '../../frontend/http/fixtures/local-replica.ts'
import { createWebCounts } from '../../frontend/ws/connection/counters.ts'
import { FakeClient } from '../../frontend/ws/fixtures/tracker.ts'
import { PeerRegistry } from '../../frontend/ws/peers/registry.ts'
import { SignalRelay } from '../../frontend/ws/signals/relay.ts'
import { WebTracker } from '../../frontend/ws/tracker.ts'

const COMMIT_INTERVAL_MS = 100
const CHECK_INTERVAL_MS = 100
const RELAY_DELAY_MS = 2

/** The fields of the protocol's messages that the libraries use. */
export type Message = {
  readonly info_hash: string
  readonly peer_id?: string
  readonly to_peer_id?: string
  readonly event?: string
  readonly interval?: number
  /** No simulated page is a seeder, so this counts all pages of the swarm. */
  readonly incomplete?: number
  readonly offers?: readonly { readonly offer_id: string; readonly offer: object }[]
  readonly offer_id?: string
  readonly offer?: object
  readonly answer?: object
}
export type Send = (message: Message) => void

export interface Tracker {
  /** Opens a WebSocket from an IPv4 address. */
  connect(replica: number, address: string, receive: Send): Send
}

/** The real front ends of a cluster. They share one table, and commit in batches. */
export class SkepTracker implements Tracker {
  /** The sums over all replicas. */
  readonly counts = createWebCounts()
  private readonly table = new LocalReplica({ storesPeerDetails: true, memoryBytes: 8 << 20 })
  private readonly replicas: { readonly tracker: WebTracker; readonly relay: SignalRelay }[]
  private readonly clock: VirtualClock

  constructor(clock: VirtualClock, random: Random, replicaCount: number) {
    this.clock = clock
    const ids = Array.from({ length: replicaCount }, (_, i) => MEMBER_ID + i)
    this.replicas = ids.map((id) => {
      const relay = new SignalRelay((to, body) =>
        clock.after(RELAY_DELAY_MS, () =>
          this.replicas[to - MEMBER_ID]!.tracker.signals.receiveRelayed(body, id, clock.now()),
        ),
      )
      relay.setReachableMembers(ids.filter((other) => other !== id))
      const tracker = new WebTracker({
        store: this.table.store,
        servingState: this.table.sharedState,
        changeRingBuffers: id === MEMBER_ID ? this.table.changeRingBuffers : this.table.addFrontEnd(id),
        counts: this.counts,
        registry: new PeerRegistry(),
        requestTimeoutMs: 3000,
        maxAwaitingLeader: 0,
        seed: random.nextUint32() | 1,
        localMember: { id, incarnation: 1 },
        relay,
        floodThreshold: 0,
      })
      // The timers of separate processes do not fire together.
      clock.after(random.below(CHECK_INTERVAL_MS), () =>
        clock.every(CHECK_INTERVAL_MS, () => {
          tracker.runPeriodicChecks(clock.now())
          relay.flush()
        }),
      )
      return { tracker, relay }
    })
    clock.every(COMMIT_INTERVAL_MS, () => this.commit())
    clock.every(1000, () => this.table.advanceTime(1000))
  }

  connect(replica: number, address: string, receive: Send): Send {
    const { tracker, relay } = this.replicas[replica]!
    const client = new FakeClient(address)
    client.send = (text) => {
      receive(JSON.parse(text))
      return true
    }
    return (message) => {
      tracker.handleMessage(client, JSON.stringify({ action: 'announce', ...message }), this.clock.now())
      relay.flush()
    }
  }

  private commit(): void {
    for (const { tracker } of this.replicas)
      tracker.pendingChanges.publishToReplicaThread(this.table.sharedState)
    this.table.applyQueuedChanges()
    for (const { tracker, relay } of this.replicas) {
      tracker.respondAfterCommits(this.clock.now())
      relay.flush()
    }
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.table.stop()
  }
}

/** Chooses recipients uniformly, and stores a join at once. Its interval is that of Skep without budgets. */
export class UniformTracker implements Tracker {
  private readonly swarms = new Map<string, { ids: string[]; socketsById: Map<string, Send> }>()
  private readonly random: Random

  constructor(random: Random) {
    this.random = random
  }

  connect(_replica: number, _address: string, receive: Send): Send {
    return (message) => {
      const { info_hash, peer_id = '', to_peer_id, offers = [] } = message
      const { ids, socketsById } = this.swarms.getOrInsert(info_hash, { ids: [], socketsById: new Map() })
      if (to_peer_id !== undefined) return socketsById.get(to_peer_id)!(message)
      if (!socketsById.has(peer_id)) ids.push(peer_id)
      socketsById.set(peer_id, receive)
      const interval = Math.min(Math.max(10, ids.length), MAX_WEB_INTERVAL_SECONDS)
      receive({ info_hash, interval, incomplete: ids.length })
      const chosen = new Set([peer_id])
      while (chosen.size < Math.min(offers.length + 1, ids.length)) chosen.add(this.random.pick(ids))
      for (const [i, id] of [...chosen].slice(1).entries())
        socketsById.get(id)!({ info_hash, peer_id, ...offers[i] })
    }
  }
}
