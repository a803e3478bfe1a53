// HTTP announces (BEP 3) with compact responses (BEP 23), one per iteration. Like a real client's, each has
// its own connection. It uses k6's own HTTP client and needs no bridge.
//
// RATE: announces per second.

import { check } from 'k6'
import execution from 'k6/execution'
import http from 'k6/http'
import {
  CLIENT_TIMEOUT_SECONDS,
  clientArrivals,
  IN_TIME,
  P99,
  rateOr,
  SECONDS,
  targetOr,
} from '../settings.ts'

const RATE = rateOr(200)
const URL = targetOr('http://127.0.0.1:8168/announce')
const TIMEOUT = `${CLIENT_TIMEOUT_SECONDS}s`
const PEERS = 10_000
const TORRENTS = 100
const STOPS_PER_BATCH = 200

export const options = {
  scenarios: { http: clientArrivals(RATE) },
  batch: 50,
  batchPerHost: 50,
  teardownTimeout: '80s',
  thresholds: {
    ...IN_TIME,
    checks: ['rate==1'],
    http_req_failed: ['rate<0.001'],
    'http_req_duration{name:announce}': [`p(99)<${P99}`],
  },
}

function announceUrl(peer: number, event: string | null): string {
  const query = [
    `info_hash=k6-torrent-${String(peer % TORRENTS).padStart(9, '0')}`,
    `peer_id=-SK0100-${String(peer).padStart(12, '0')}`,
    `port=${1024 + peer}`,
    `uploaded=0&downloaded=0&left=${peer % 2}&compact=1&numwant=50`,
    ...(event === null ? [] : [`event=${event}`]),
  ]
  return `${URL}?${query.join('&')}`
}

export function run(): void {
  const iteration = execution.scenario.iterationInTest
  const url = announceUrl(iteration % PEERS, iteration < PEERS ? 'started' : null)
  const response = http.get(url, {
    headers: { connection: 'close' },
    tags: { name: 'announce' },
    timeout: TIMEOUT,
  })
  check(response, {
    'the response is bencoded and has an interval': ({ body }) =>
      /^d.*8:intervali\d+e.*e$/s.test(String(body)),
    'no failure': ({ body }) => !String(body).includes('failure reason'),
  })
}

/** Removes the simulated peers from the tracker. */
export function teardown(): void {
  const peers = Math.min(PEERS, RATE * (SECONDS + 1))
  const params = { tags: { name: 'cleanup' }, timeout: TIMEOUT }
  for (let first = 0; first < peers; first += STOPS_PER_BATCH) {
    const urls = Array.from({ length: Math.min(STOPS_PER_BATCH, peers - first) }, (_, i) =>
      announceUrl(first + i, 'stopped'),
    )
    const responses = http.batch(urls.map((url) => ({ method: 'GET', url, params })))
    if (responses.every(({ status }) => status === 0)) return
  }
}
