// The k6 script of `npm run bench -- k6`. It announces as fast as it can, in the style that `VARIANT`
// selects, and has no thresholds.

import { Tracker } from './tracker.ts'

const MIX = { numwant: 30 }
const CONCURRENT_ANNOUNCES = 60
const PEERS = 10_000

const tracker = new Tracker(__ENV.TARGET!)
let announceCount = 0
const nextPeer = (): number => (__VU * 1000 + announceCount++) % PEERS

const variants: Record<string, () => Promise<unknown>> = {
  iteration: () => tracker.announce({ peer: nextPeer(), numwant: 30 }),
  coalesced: () =>
    Promise.all(
      Array.from({ length: CONCURRENT_ANNOUNCES }, () => tracker.announce({ peer: nextPeer(), numwant: 30 })),
    ),
  quantiles: () => tracker.many(1000, { ...MIX, firstPeer: nextPeer() }),
  samples: () => tracker.many(1000, { ...MIX, firstPeer: nextPeer(), latencies: 'all' }),
}

export const options = {
  scenarios: {
    cost: {
      executor: 'constant-vus',
      exec: 'run',
      vus: Number(__ENV.VUS),
      duration: '1m',
      gracefulStop: '1s',
    },
  },
}

export const run = (): Promise<unknown> => variants[__ENV.VARIANT!]!()
