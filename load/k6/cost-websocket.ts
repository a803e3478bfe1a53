// Like cost.ts, but with one WebSocket per VU. Each VU keeps `TOGETHER` announces in flight, each with its
// own promise.

import { Tracker } from './tracker.ts'
import { openWebSocketClient } from './websocket-client.ts'

const PEERS = 10_000
const concurrentAnnounces = Number(__ENV.TOGETHER)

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

const tracker = new Tracker(__ENV.TARGET!)

export const run = (): Promise<void> =>
  openWebSocketClient(tracker, async (session) => {
    let counter = 0
    const one = async (): Promise<void> => {
      for (let i = 0; i < 1000; i++)
        await session.announce({ peer: (__VU * 1000 + counter++) % PEERS, numwant: 30 })
    }
    await Promise.all(Array.from({ length: concurrentAnnounces }, one))
  })
