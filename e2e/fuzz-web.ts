// Browsers' messages and other replicas' relays against seeded rubbish, through the whole tracker of browsers
// with a table behind it. Refuses: sockets; those are the library's.

import type { Random } from '@skep/testing/random.ts'
import { PresentedCredential } from '../tracker/credentials/shown.ts'
import { LocalReplica, MEMBER } from '../tracker/http/local.case.ts'
import { webCounts } from '../tracker/ws/counters.ts'
import { type Browser, BrowserRegistry, type Client } from '../tracker/ws/roll.ts'
import { WebTracker } from '../tracker/ws/tracker.ts'
import { type FuzzTarget, target } from './fuzz-parsers.ts'
import { mutateBytes, mutateText } from './mutate.ts'

const MESSAGE_MOST = 4000
const id = (n: number): string => `-WW0210-${String(n).padStart(12, '\xff')}`

class Ear implements Client {
  readonly gone = false
  readonly from = { v6: false, words: new Int32Array(4) }
  readonly shown = new PresentedCredential()
  readonly browsers = new Set<Browser>()
  /** What is said to a browser is JSON whose strings are bytes. */
  send(text: string): boolean {
    JSON.parse(text)
    return true
  }
}

function good(random: Random): string {
  const who = { info_hash: 'h'.repeat(19) + random.below(5), peer_id: id(random.below(50)) }
  const offer = { offer: { type: 'offer', sdp: 'v=0' }, offer_id: id(9) }
  const messages = [
    {
      action: 'announce',
      ...who,
      left: random.below(2),
      event: 'started',
      numwant: 2,
      offers: [offer, offer],
    },
    { action: 'announce', ...who, event: ['stopped', 'completed', ''][random.below(3)] },
    {
      ...{ action: 'announce', ...who, to_peer_id: id(random.below(50)), offer_id: id(9) },
      answer: { type: 'answer', sdp: 'v=0' },
    },
    { action: 'scrape', info_hash: [who.info_hash, who.info_hash] },
  ]
  return JSON.stringify(messages[random.below(messages.length)])
}

export function webTarget(): FuzzTarget {
  const replica = new LocalReplica()
  // Its turns are taken here.
  void replica.stop()
  const { store, control, producer } = replica
  const tracker = new WebTracker({
    ...{
      store,
      control,
      producer,
      counts: webCounts(),
      roll: new BrowserRegistry(),
      parkForMs: 1000,
      maxWaiting: 8,
    },
    ...{ self: { id: MEMBER, incarnation: 1 }, relay: () => {}, seed: 1 },
  })
  const ears = Array.from({ length: 8 }, () => new Ear())
  let nowMs = 0
  return target('browsers’ messages and relays', (random, keep) => {
    const ear = ears[random.below(ears.length)]!
    nowMs += 10
    if (random.below(8) === 0) {
      const bytes = mutateBytes(random, Buffer.from(`${'h'.repeat(19)}1${id(1)}${id(2)}{}`, 'latin1'), 200)
      keep(bytes)
      // Other replicas write JSON.
      if (bytes.length <= 60 || Buffer.from(bytes.subarray(60)).toString() === '{}') tracker.relayed(bytes)
    } else {
      const text = random.below(3) === 0 ? good(random) : mutateText(random, good(random), MESSAGE_MOST)
      keep(text)
      tracker.message(ear, text, nowMs)
    }
    if (random.below(64) === 0) tracker.closed(ear)
    if (random.below(16) !== 0) return
    tracker.sweep(nowMs)
    tracker.tend(nowMs)
    tracker.pending.publish(control)
    replica.turn()
    tracker.drain()
  })
}
