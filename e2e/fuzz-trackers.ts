// What trackers answer an agent, against seeded rubbish: whatever they say, the agent comes again in 10
// seconds at the earliest, its requests end once, and what is shown to people is a line of text. Refuses: to
// know what a right answer is.

import type { Random } from '@skep/testing/random.ts'
import { publicUrl, ticketOf } from '@skep/wire/announce-url.ts'
import { decode, type Encodable, encode } from '@skep/wire/bencode.ts'
import { encodeAnnounceReply, encodeFailureReply } from '@skep/wire/http-tracker.ts'
import { heed, readTrackerRecord } from '@skep/wire/tracker-records.ts'
import { type Answer, decodeRequest, encodeAnswer } from '@skep/wire/udp-tracker.ts'
import { placeOf } from '../agent/finding/reach.ts'
import { httpReply } from '../agent/finding/trackers/announce.ts'
import { Hosts } from '../agent/finding/trackers/hosts.ts'
import { Tiers } from '../agent/finding/trackers/tiers.ts'
import { type Outcome, UdpRequests } from '../agent/finding/trackers/udp-requests.ts'
import { type FuzzTarget, target } from './fuzz-parsers.ts'
import { mutateBytes, mutateText } from './mutate.ts'

const BYTES_MOST = 4000
const PEERS = [
  { address: '192.0.2.1', port: 6881 },
  { address: '2001:db8::1', port: 1 },
]
const REPLIES = [
  encodeAnnounceReply({
    ...{ kind: 'announce', intervalSeconds: 1800, minIntervalSeconds: 900, complete: 3, incomplete: 4 },
    ...{ externalIp: new Uint8Array(4), trackerId: 'abc', warning: 'soon', peers: PEERS },
  }),
  encodeAnnounceReply({ kind: 'announce', intervalSeconds: 60, peers: PEERS }, false),
  encodeFailureReply({ kind: 'failure', reason: 'not today', intervalSeconds: 60, retryIn: 5 }),
  encodeFailureReply({ kind: 'failure', reason: 'no', retryIn: 'never' }),
]
const ODD: readonly Encodable[] = [0, 1, -1, 2 ** 53 - 1, 2n ** 64n, '', 'never', '\u0000\u202e\n', [], {}]
const FACTS = { uploaded: 0, downloaded: 0, left: 1, wanted: 9 }
const TICKET = '__4AB12HehRdzKVdNRDM5YZwr7Q'
const URLS = [
  `https://me:x@t.example/t/${TICKET}/${'0a'.repeat(16)}/announce?passkey=1&t=${TICKET}#a`,
  `udp://[2001:db8::1]:6969/announce?t=${TICKET}`,
  `/t/${TICKET}/t/${TICKET}`,
]
const RECORD = 'BITTORRENT UDP:1337 TCP:80 DENY'
const NOBODY = { same: () => false, silent: () => false }
const LEAST_MS = 10_000

export const trackerTargets = (): FuzzTarget[] => [
  target('trackers: answers by HTTP', (random: Random, keep) => {
    let bytes: Uint8Array = random.pick(REPLIES)
    if (random.chance(0.5)) bytes = mutateBytes(random, bytes, BYTES_MOST)
    else {
      const members = (decode(bytes) as unknown as { value: Map<string, Encodable> }).value
      for (let i = random.below(3); i >= 0; i--)
        members.set(random.pick([...members.keys()]), random.pick(ODD))
      bytes = encode(members)
    }
    keep(bytes)
    const [status, retryAfterSeconds] = [
      random.pick([200, 200, 404, 503]),
      random.pick([null, 0, 999_999_999]),
    ]
    const listening = {
      event: '' as const,
      from: '',
      onPeers: () => {},
      onExternalAddress: () => {},
      onTrackerId: () => {},
      resolveNames: () => 0,
    }
    const reply = httpReply({ status, retryAfterSeconds, bytes, address: '192.0.2.1' }, listening)
    const text = reply.kind === 'answered' ? reply.warning : reply.reason
    if (/[\p{Cc}\p{Cf}]/u.test(text) || text.length > 400) throw new Error(`shown to people: ${text}`)
    const tiers = new Tiers(false, () => random.unit(), NOBODY)
    tiers.set([['a']], () => null)
    const [ask] = tiers.due(0, FACTS)
    tiers.asked(ask!.tracker, 0)
    tiers.heard(ask!, reply, 1, FACTS)
    const nextMs = tiers.nextMs(1, FACTS)
    if (!(nextMs >= LEAST_MS)) throw new Error(`asked again after ${nextMs} ms by ${JSON.stringify(reply)}`)
  }),
  target('trackers: personal URLs and records of hosts', (random, keep) => {
    const url = mutateText(random, random.pick(URLS), BYTES_MOST)
    const record = mutateText(random, RECORD, BYTES_MOST)
    keep(`${url} ${record}`)
    const open = publicUrl(url)
    if (ticketOf(open) !== null || publicUrl(open) !== open) throw new Error(`a secret is left in ${open}`)
    for (const to of heed(url, readTrackerRecord([record])))
      if (to !== url && (placeOf(to) === null || (/^https:/i.test(url) && !to.startsWith('https:'))))
        throw new Error(`leads to ${to}`)
  }),
  target('trackers: datagrams', (random, keep) => {
    const from = { address: '192.0.2.1', port: 6969 }
    const outcomes: Outcome[] = []
    let heard: Uint8Array[] = []
    const requests = new UdpRequests(
      (_to, bytes) => {
        const { kind, transactionId } = decodeRequest(bytes) as {
          kind: 'connect' | 'scrape'
          transactionId: number
        }
        const answer: Answer =
          kind === 'connect'
            ? { kind, transactionId, connectionId: 5n }
            : { kind, transactionId, counts: [{ seeders: 1, completed: 2, leechers: 3 }] }
        const good = encodeAnswer(
          random.chance(0.1) ? { kind: 'error', transactionId, message: 'no' } : answer,
          4,
        )
        heard.push(random.chance(0.3) ? good : mutateBytes(random, good, BYTES_MOST))
      },
      () => random.word(),
      new Hosts(),
    )
    requests.ask(0, {
      endpoints: [from],
      make: (connectionId, transactionId) => ({
        ...{ kind: 'scrape', connectionId, transactionId, infoHashes: [new Uint8Array(20)] },
      }),
      done: (outcome) => outcomes.push(outcome),
    })
    for (let nowMs = 0; nowMs <= 60_000; nowMs = Math.min(requests.tick(nowMs), nowMs + 5000)) {
      const now = heard
      heard = []
      for (const bytes of now) {
        keep(bytes)
        requests.heard(nowMs, from, bytes)
      }
      if (outcomes.length > 0 && heard.length === 0) break
    }
    if (outcomes.length !== 1) throw new Error(`${outcomes.length} ends of a request`)
  }),
]
