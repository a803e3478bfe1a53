// The k6 script of `npm run bench -- k6`. It announces as fast as it can, in the style that `VARIANT`
// selects, and has no thresholds.

import { Tracker } from './tracker.ts'

const MIX = { numwant: 30 }
const TOGETHER = 60
const PEERS = 10_000

const tracker = new Tracker(__ENV.TARGET!)
let counter = 0
const peer = (): number => (__VU * 1000 + counter++) % PEERS

const variants: Record<string, () => Promise<unknown>> = {
  iteration: () => tracker.announce({ peer: peer(), numwant: 30 }),
  coalesced: () =>
    Promise.all(Array.from({ length: TOGETHER }, () => tracker.announce({ peer: peer(), numwant: 30 }))),
  quantiles: () => tracker.many(1000, { ...MIX, firstPeer: peer() }),
  samples: () => tracker.many(1000, { ...MIX, firstPeer: peer(), latencies: 'all' }),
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
