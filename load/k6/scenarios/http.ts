// HTTP announces (BEP 3) with compact responses (BEP 23), one per iteration. It uses k6's own HTTP client and
// needs no bridge.
//
// RATE: announces per second.

import { check } from 'k6'
import execution from 'k6/execution'
import http from 'k6/http'
import { arrivals, IN_TIME, P99, rateOr, targetOr } from '../settings.ts'

const URL = targetOr('http://127.0.0.1:8168/announce')
const PEERS = 10_000
const TORRENTS = 100

export const options = {
  scenarios: { http: arrivals(rateOr(200)) },
  thresholds: {
    ...IN_TIME,
    checks: ['rate==1'],
    http_req_failed: ['rate<0.001'],
    http_req_duration: [`p(99)<${P99}`],
  },
}

export function run(): void {
  const iteration = execution.scenario.iterationInTest
  const peer = iteration % PEERS
  const query = [
    `info_hash=k6-torrent-${String(peer % TORRENTS).padStart(9, '0')}`,
    `peer_id=-K60100-${String(peer).padStart(12, '0')}`,
    `port=${1024 + peer}`,
    `uploaded=0&downloaded=0&left=${peer % 2}&compact=1&numwant=50`,
    ...(iteration < PEERS ? ['event=started'] : []),
  ]
  const response = http.get(`${URL}?${query.join('&')}`, { tags: { name: 'announce' }, timeout: '10s' })
  check(response, {
    'the response is bencoded and has an interval': ({ body }) =>
      /^d.*8:intervali\d+e.*e$/s.test(String(body)),
    'no failure': ({ body }) => !String(body).includes('failure reason'),
  })
}
