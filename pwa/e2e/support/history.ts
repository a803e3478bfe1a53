// Gives the screenshots a past, because a test's replicas have run only for seconds.

import type { Page } from '@playwright/test'
import type { HistoryResponseJson } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { HISTORY_PERIODS, stepStartOf } from '@skep/wire/tracker/history.ts'

const CLIENTS = {
  qBittorrent: 468,
  Transmission: 171,
  µTorrent: 112,
  libtorrent: 74,
  Deluge: 52,
  WebTorrent: 41,
  BiglyBT: 19,
  '': 63,
}
/** How long ago the tracker was overloaded, in seconds. */
const INCIDENT_AGES = [40 * 60, 7 * 3600]

/** Replaces the samples in each response to History with those of a busy tracker of three replicas. */
export async function inventHistory(page: Page): Promise<void> {
  await page.context().route('**/skep.cluster.v1.Cluster/History', async (route) => {
    const { day, live } = route.request().postDataJSON()
    const period = live ? 'live' : day ? 'day' : 'hour'
    const { stepSeconds, steps } = HISTORY_PERIODS[period]
    const time = Date.now() / 1000
    const samples = Array.from({ length: steps + 1 }, (_, i) => {
      const start = stepStartOf(period, time) - (steps - i) * stepSeconds
      const hasIncident = INCIDENT_AGES.some((age) => Math.abs(time - age - start) < stepSeconds / 2 + 60)
      return sampleAt(start, time - start, stepSeconds, hasIncident)
    })
    await route.fulfill({ json: { time, samples, clients: CLIENTS } satisfies HistoryResponseJson })
  })
}

function sampleAt(start: number, age: number, seconds: number, hasIncident: boolean) {
  const wave = (periodSeconds: number): number => Math.sin((2 * Math.PI * age) / periodSeconds)
  const level = 1 - 0.3 * wave(86_400) + 0.04 * wave(13_000)
  const noise = (seed: number): number =>
    1 + 0.03 * Math.sin((start / seconds) ** 2 * seed) + 0.03 * wave(1800)
  const count = (perSecond: number, seed = 1): number => Math.round(perSecond * seconds * level * noise(seed))
  const size = (mean: number): number => Math.round(mean * level)
  return {
    start,
    seconds,
    announces: { udp: count(hasIncident ? 430 : 310), http: count(120, 2), websocket: count(24, 3) },
    requests: { served: count(520), rejected: count(2.1, 4), overloaded: count(hasIncident ? 9 : 0, 5) },
    peers: { ipv4: size(1_730_000), ipv6: size(590_000), webrtc: size(9000) },
    torrents: { seeded: 301_200 + size(60_000), unseeded: 71_300 + size(9000) },
    commits: { batches: count(20), waitMs: count(hasIncident ? 260 : 70, 6) },
    fill: 0.46 * level,
    replicaCount: 3,
  }
}
