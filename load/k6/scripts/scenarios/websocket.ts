// WebTorrent announces over WebSocket. It uses k6's own client and needs no bridge. Each iteration simulates
// a browser page that connects, announces and disconnects.
//
// RATE: connections per second.

import execution from 'k6/execution'
import { Counter, Trend } from 'k6/metrics'
import { CLIENT_TIMEOUT_SECONDS, clientArrivals, IN_TIME, P99, rateOr, targetOr } from '../settings.ts'
import { WebSocket } from '../websockets.ts'

const URL = targetOr('ws://127.0.0.1:8168/announce')
const TORRENTS = 100

const answeredCounter = new Counter('webtorrent_answered')
const failedCounter = new Counter('webtorrent_failed')
const durationTrend = new Trend('webtorrent_announce_duration', true)

export const options = {
  scenarios: { websocket: clientArrivals(rateOr(50)) },
  thresholds: {
    ...IN_TIME,
    webtorrent_answered: ['count>0'],
    webtorrent_failed: ['count==0'],
    webtorrent_announce_duration: [`p(99)<${P99}`],
  },
}

export async function run(): Promise<void> {
  const page = execution.scenario.iterationInTest
  const socket = new WebSocket(URL, null, { tags: { name: 'announce' } })
  const good = await new Promise<boolean>((fulfill) => {
    const timer = setTimeout(() => fulfill(false), CLIENT_TIMEOUT_SECONDS * 1000)
    const end = (ok: boolean): void => {
      clearTimeout(timer)
      fulfill(ok)
    }
    let sentAt = 0
    socket.onopen = () => {
      sentAt = Date.now()
      socket.send(
        JSON.stringify({
          action: 'announce',
          info_hash: `k6-torrent-${String(page % TORRENTS).padStart(9, '0')}`,
          peer_id: `-SK0100-${String(page).padStart(12, '0')}`,
          event: 'started',
          uploaded: 0,
          downloaded: 0,
          left: 1,
          numwant: 0,
          offers: [],
        }),
      )
    }
    socket.onmessage = (message) => {
      durationTrend.add(Date.now() - sentAt)
      const response = JSON.parse(String(message?.data))
      end(response.action === 'announce' && response.interval > 0)
    }
    socket.onerror = () => end(false)
    socket.onclose = () => end(false)
  })
  socket.close()
  if (good) answeredCounter.add(1)
  else failedCounter.add(1)
}
