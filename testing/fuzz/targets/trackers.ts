// Fuzz targets for the agent's handling of tracker responses and URLs. Whatever a tracker sends, the agent
// must wait at least 10 seconds before announcing again, complete each request exactly once, and show users
// only one line of printable text.

import { interpretHttpResponse } from '@skep/agent/discovery/trackers/announce.ts'
import { TrackerHosts } from '@skep/agent/discovery/trackers/hosts.ts'
import { TrackerTiers } from '@skep/agent/discovery/trackers/tiers.ts'
import { type RequestOutcome, UdpRequestStateMachine } from '@skep/agent/discovery/trackers/udp-requests.ts'
import { hostPortOf } from '@skep/agent/network/address-policy.ts'
import type { Random } from '@skep/testing/sim/random.ts'
import { decode, type Encodable, encode } from '@skep/wire/bittorrent/bencode.ts'
import { publicUrl, skepPasskeyOf } from '@skep/wire/tracker/announce-url.ts'
import { encodeFailureReply } from '@skep/wire/tracker/fixtures/http-tracker.ts'
import { decodeRequest } from '@skep/wire/tracker/fixtures/udp-tracker.ts'
import { encodeAnnounceReply } from '@skep/wire/tracker/http-tracker.ts'
import { applyTrackerRecord, readTrackerRecord } from '@skep/wire/tracker/tracker-records.ts'
import { encodeUdpResponse, type UdpResponse } from '@skep/wire/tracker/udp-tracker.ts'
import { mutateBytes, mutateText } from './mutate.ts'
import { defineTarget, type FuzzTarget } from './parsers.ts'

const MAX_INPUT_BYTES = 4000
const SAMPLE_PEERS = [
  { address: '192.0.2.1', port: 6881 },
  { address: '2001:db8::1', port: 1 },
]
const SAMPLE_RESPONSES = [
  encodeAnnounceReply({
    kind: 'announce',
    intervalSeconds: 1800,
    minIntervalSeconds: 900,
    complete: 3,
    incomplete: 4,
    externalIp: new Uint8Array(4),
    trackerId: 'abc',
    warning: 'soon',
    peers: SAMPLE_PEERS,
  }),
  encodeAnnounceReply({ kind: 'announce', intervalSeconds: 60, peers: SAMPLE_PEERS }, false),
  encodeFailureReply({ kind: 'failure', reason: 'not today', intervalSeconds: 60, retryIn: 5 }),
  encodeFailureReply({ kind: 'failure', reason: 'no', retryIn: 'never' }),
]
const EDGE_VALUES: readonly Encodable[] = [
  0,
  1,
  -1,
  2 ** 53 - 1,
  2n ** 64n,
  '',
  'never',
  '\u0000\u202e\n',
  [],
  {},
]
const TRANSFER_STATS = { uploaded: 0, downloaded: 0, left: 1, peersWanted: 9 }
const PASSKEY = '__4AB12HehRdzKVdNRDM5YZwr7Q'
const SAMPLE_TRACKER_URLS = [
  `https://me:x@t.example/t/${PASSKEY}/${'0a'.repeat(16)}/announce?passkey=1&t=${PASSKEY}#a`,
  `udp://[2001:db8::1]:6969/announce?t=${PASSKEY}`,
  `/t/${PASSKEY}/t/${PASSKEY}`,
]
const DNS_TXT_RECORD = 'BITTORRENT UDP:1337 TCP:80 DENY'
const NO_HOST_STATE = { isSameTracker: () => false, isUnresponsive: () => false }
const MIN_INTERVAL_MS = 10_000

export const TRACKER_TARGETS: readonly FuzzTarget[] = [
  defineTarget('trackers: HTTP responses', (random: Random, keep) => {
    let bytes: Uint8Array = random.pick(SAMPLE_RESPONSES)
    if (random.chance(0.5)) bytes = mutateBytes(random, bytes, MAX_INPUT_BYTES)
    else {
      const members = (decode(bytes) as unknown as { value: Map<string, Encodable> }).value
      for (let i = random.below(3); i >= 0; i--)
        members.set(random.pick([...members.keys()]), random.pick(EDGE_VALUES))
      bytes = encode(members)
    }
    keep(bytes)
    const [status, retryAfterSeconds] = [
      random.pick([200, 200, 404, 503]),
      random.pick([null, 0, 999_999_999]),
    ]
    const listening = {
      event: '' as const,
      port: 6881,
      trackerEndpoint: '',
      onPeers: () => {},
      onTrackerId: () => {},
      resolvePeerHostNames: () => 0,
    }
    const reply = interpretHttpResponse(
      { status, retryAfterSeconds, bytes, serverAddress: '192.0.2.1' },
      listening,
    )
    const text = reply.kind === 'success' ? reply.warning : reply.reason
    if (/[\p{Cc}\p{Cf}]/u.test(text) || text.length > 400)
      throw new Error(`unsafe text would be shown to the user: ${text}`)
    const tiers = new TrackerTiers(false, () => random.nextFraction(), NO_HOST_STATE)
    tiers.setTrackers([['a']], () => null)
    const [request] = tiers.takeDueAnnounces(0, TRANSFER_STATS)
    tiers.recordAnnounceSent(request!.tracker, 0)
    tiers.recordReply(request!, reply, 1, TRANSFER_STATS)
    const nextMs = tiers.nextWakeupAtMs(1, TRANSFER_STATS)
    if (!(nextMs >= MIN_INTERVAL_MS))
      throw new Error(
        `the next announce is scheduled after ${nextMs} ms for the response ${JSON.stringify(reply)}`,
      )
  }),
  defineTarget('trackers: personal announce URLs and DNS records', (random, keep) => {
    const url = mutateText(random, random.pick(SAMPLE_TRACKER_URLS), MAX_INPUT_BYTES)
    const record = mutateText(random, DNS_TXT_RECORD, MAX_INPUT_BYTES)
    keep(`${url} ${record}`)
    const open = publicUrl(url)
    if (skepPasskeyOf(open) !== null || publicUrl(open) !== open)
      throw new Error(`a secret is left in the redacted URL ${open}`)
    for (const to of applyTrackerRecord(url, readTrackerRecord([record])))
      if (to !== url && (hostPortOf(to) === null || (/^https:/i.test(url) && !to.startsWith('https:'))))
        throw new Error(`leads to ${to}`)
  }),
  defineTarget('trackers: datagrams', (random, keep) => {
    const from = { address: '192.0.2.1', port: 6969 }
    const outcomes: RequestOutcome[] = []
    let received: Uint8Array[] = []
    const requests = new UdpRequestStateMachine(
      (_to, bytes) => {
        const { kind, transactionId } = decodeRequest(bytes) as {
          kind: 'connect' | 'scrape'
          transactionId: number
        }
        const response: UdpResponse =
          kind === 'connect'
            ? { kind, transactionId, connectionId: 5n }
            : { kind, transactionId, counts: [{ seeders: 1, completed: 2, leechers: 3 }] }
        const good = encodeUdpResponse(
          random.chance(0.1) ? { kind: 'error', transactionId, message: 'no' } : response,
          4,
        )
        received.push(random.chance(0.3) ? good : mutateBytes(random, good, MAX_INPUT_BYTES))
      },
      () => random.nextUint32(),
      new TrackerHosts(),
    )
    requests.request(0, {
      endpoints: [from],
      buildRequest: (connectionId, transactionId) => ({
        kind: 'scrape',
        connectionId,
        transactionId,
        infoHashes: [new Uint8Array(20)],
      }),
      onOutcome: (outcome) => outcomes.push(outcome),
    })
    for (
      let nowMs = 0;
      nowMs <= 60_000;
      nowMs = Math.min(requests.runTimersAndGetNextDueMs(nowMs), nowMs + 5000)
    ) {
      const now = received
      received = []
      for (const bytes of now) {
        keep(bytes)
        requests.receive(nowMs, from, bytes)
      }
      if (outcomes.length > 0 && received.length === 0) break
    }
    if (outcomes.length !== 1) throw new Error(`one request completed ${outcomes.length} times`)
  }),
]
