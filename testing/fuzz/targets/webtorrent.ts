// Fuzz target for the WebTorrent tracker. Feeds mutated browser messages and messages relayed by other
// replicas through the tracker logic and a real peer table. The WebSocket library is not involved.

import type { Random } from '@skep/testing/sim/random.ts'
import { PresentedCredential } from '@skep/tracker/announce/auth/presented-credential.ts'
import { LocalReplica, MEMBER_ID } from '@skep/tracker/frontend/http/fixtures/local-replica.ts'
import { createWebCounts } from '@skep/tracker/frontend/ws/connection/counters.ts'
import { type Client, PeerRegistry } from '@skep/tracker/frontend/ws/peers/registry.ts'
import { SignalRelay } from '@skep/tracker/frontend/ws/signals/relay.ts'
import { WebTracker } from '@skep/tracker/frontend/ws/tracker.ts'
import { mutateText } from './mutate.ts'
import { defineTarget, type FuzzTarget } from './parsers.ts'

const MAX_MESSAGE_LENGTH = 4000

function numberedPeerId(n: number): string {
  return `-WW0210-${String(n).padStart(12, '\xff')}`
}

class FakeClient implements Client {
  readonly isClosed = false
  readonly from = { v6: false, words: new Int32Array(4) }
  readonly credential = new PresentedCredential()
  readonly announcedPeers: Client['announcedPeers'] = new Map()
  /** Throws unless the message sent to the browser is valid JSON. */
  send(text: string): boolean {
    JSON.parse(text)
    return true
  }
}

function randomValidMessage(random: Random): string {
  const ids = { info_hash: 'h'.repeat(19) + random.below(5), peer_id: numberedPeerId(random.below(50)) }
  const offer = { offer: { type: 'offer', sdp: 'v=0' }, offer_id: numberedPeerId(9) }
  const messages = [
    {
      action: 'announce',
      ...ids,
      left: random.below(2),
      event: 'started',
      numwant: 2,
      offers: [offer, offer],
    },
    { action: 'announce', ...ids, event: ['stopped', 'completed', ''][random.below(3)] },
    {
      action: 'announce',
      ...ids,
      to_peer_id: numberedPeerId(random.below(50)),
      offer_id: numberedPeerId(9),
      answer: { type: 'answer', sdp: 'v=0' },
    },
    { action: 'scrape', info_hash: [ids.info_hash, ids.info_hash] },
  ]
  return JSON.stringify(messages[random.below(messages.length)])
}

export function webTorrentTarget(): FuzzTarget {
  const replica = new LocalReplica()
  // Stop the replica's own loop. The target steps it manually.
  void replica.stop()
  const { store, sharedState: servingState, changeRingBuffers } = replica
  const tracker = new WebTracker({
    store,
    servingState,
    changeRingBuffers,
    counts: createWebCounts(),
    registry: new PeerRegistry(),
    requestTimeoutMs: 1000,
    maxAwaitingLeader: 8,
    localMember: { id: MEMBER_ID, incarnation: 1 },
    relay: new SignalRelay(() => {}),
    seed: 1,
  })
  const clients = Array.from({ length: 8 }, () => new FakeClient())
  let nowMs = 0
  return defineTarget('WebTorrent messages and relayed messages', (random, keep) => {
    const client = clients[random.below(clients.length)]!
    nowMs += 10
    if (random.below(8) === 0) {
      const type = random.pick(['offer', 'answer'])
      const fields = JSON.stringify([type, `${'h'.repeat(19)}1`, numberedPeerId(1), numberedPeerId(2), 'id'])
      // Other replicas are trusted to send valid JSON for the browser, so only the fields are mutated.
      const body = `${mutateText(random, fields, 200).replaceAll('\n', '')}\n{}\n`
      keep(body)
      tracker.signals.receiveRelayed(body, 2, nowMs)
    } else {
      const text =
        random.below(3) === 0
          ? randomValidMessage(random)
          : mutateText(random, randomValidMessage(random), MAX_MESSAGE_LENGTH)
      keep(text)
      tracker.handleMessage(client, text, nowMs)
    }
    if (random.below(64) === 0) tracker.onClientClosed(client)
    if (random.below(16) !== 0) return
    tracker.runPeriodicChecks(nowMs)
    tracker.pendingChanges.publishToReplicaThread(servingState)
    replica.applyQueuedChanges()
    tracker.respondAfterCommits(nowMs)
  })
}
