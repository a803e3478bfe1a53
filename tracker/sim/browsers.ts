// Simulated browsers at one member. For the first seconds after each start, they randomly join, complete,
// leave and disconnect, through the production WebTorrent tracker and announce pipeline. Their responses are
// not checked. The test is that all members reach identical tables despite restarts, removals and failures.

import { Random } from '@skep/testing/sim/random.ts'
import { PresentedCredential } from '../announce/auth/presented-credential.ts'
import { createWebCounts } from '../frontend/ws/connection/counters.ts'
import { type Client, PeerRegistry } from '../frontend/ws/peers/registry.ts'
import { SignalRelay } from '../frontend/ws/signals/relay.ts'
import { WebTracker, type WebTrackerOptions } from '../frontend/ws/tracker.ts'
import type { FrontEndDependencies } from './front-end.ts'
import { REQUEST_TIMEOUT_MS } from './host.ts'

const ROUND_INTERVAL_MS = 200
const ROUNDS_PER_PROCESS_RUN = 40
const MAX_ANNOUNCES_PER_ROUND = 6
const SWARM_COUNT = 3
const PEER_ID_COUNT = 40

type Dependencies = Pick<FrontEndDependencies, 'clock' | 'store' | 'sharedServingState' | 'ringBuffers'> &
  Pick<WebTrackerOptions, 'localMember' | 'seed'>

export function startBrowsers({ clock, sharedServingState, ringBuffers, ...options }: Dependencies): void {
  const random = new Random(~options.seed)
  const tracker = new WebTracker({
    store: options.store,
    seed: options.seed,
    localMember: options.localMember,
    servingState: sharedServingState,
    changeRingBuffers: ringBuffers,
    requestTimeoutMs: REQUEST_TIMEOUT_MS,
    maxAwaitingLeader: MAX_ANNOUNCES_PER_ROUND,
    counts: createWebCounts(),
    registry: new PeerRegistry(),
    relay: new SignalRelay(() => {}),
  })
  const clients = Array.from({ length: PEER_ID_COUNT }, connect)
  const runRound = (round: number): void => {
    const nowMs = clock.now()
    tracker.respondAfterCommits(nowMs)
    for (let n = random.below(MAX_ANNOUNCES_PER_ROUND); n > 0; n--) {
      const peer = random.below(PEER_ID_COUNT)
      const announce = {
        action: 'announce',
        info_hash: String.fromCharCode(0xb0 + random.below(SWARM_COUNT)).repeat(20),
        peer_id: String.fromCharCode(peer).repeat(20),
        left: random.below(2),
        event: random.pick([undefined, 'started', 'completed', 'stopped']),
        offers: [{ offer_id: 'o', offer: { type: 'offer', sdp: '' } }],
      }
      tracker.handleMessage(clients[peer]!, JSON.stringify(announce), nowMs)
      if (!random.chance(0.15)) continue
      tracker.onClientClosed(Object.assign(clients[peer]!, { isClosed: true }))
      clients[peer] = connect()
    }
    tracker.runPeriodicChecks(nowMs)
    const stops = random.chance(0.02)
    if (stops) tracker.stop(nowMs)
    tracker.pendingChanges.publishToReplicaThread(sharedServingState)
    if (!stops && round < ROUNDS_PER_PROCESS_RUN) clock.after(ROUND_INTERVAL_MS, () => runRound(round + 1))
  }
  clock.after(ROUND_INTERVAL_MS, () => runRound(1))
}

function connect(): Client {
  return {
    from: { v6: false, words: Int32Array.of(0x01010101, 0, 0, 0) },
    isClosed: false,
    credential: new PresentedCredential(),
    announcedPeers: new Map(),
    send: () => true,
  }
}
