// One announce of a torrent at one tracker, by UDP (BEP 15, 41) or HTTP (BEP 3, 7, 23): for each of its
// hashes (a hybrid torrent has two) and over each family that the tracker has, since each tells its own
// peers. The first answer is the tracker's; what the others bring comes later. Refuses: to reach what `Reach`
// refuses, and to believe a tracker about peers that are nearer to us than he is.

import type { Agent } from 'node:http'
import { ticketOf } from '@skep/wire/announce-url.ts'
import type { Peer } from '@skep/wire/compact.ts'
import { announceQuery, decodeAnnounceReply, externalIpText, REPLY_LIMITS } from '@skep/wire/http-tracker.ts'
import { heed } from '@skep/wire/tracker-records.ts'
import {
  EVENT_COMPLETED,
  EVENT_NONE,
  EVENT_STARTED,
  EVENT_STOPPED,
  encodeRequest,
  type Request,
} from '@skep/wire/udp-tracker.ts'
import { type Fetched, fetchWithin } from '../fetch.ts'
import { mayTellOf, placeOf, type Reach } from '../reach.ts'
import type { TrackerRecords } from '../records.ts'
import type { Hosts } from './hosts.ts'
import type { PeerNames } from './peer-names.ts'
import type { Signer } from './signer.ts'
import type { Event, Facts, Reply } from './tiers.ts'
import type { UdpTrackers } from './udp.ts'

/** After the first answer the others have so long to count with it, milliseconds. */
const OTHERS_MS = 500
const HTTP_MS = 30_000
/** A host that says that it runs no tracker is asked again after so long. */
const NONE_SECONDS = 6 * 3600
const EVENTS = { '': EVENT_NONE, started: EVENT_STARTED, completed: EVENT_COMPLETED, stopped: EVENT_STOPPED }
/** Of what a tracker says to people. */
const TEXT_MOST = 300

export type Ways = {
  readonly reach: Reach
  readonly udp: UdpTrackers
  readonly hosts: Hosts
  readonly records: TrackerRecords
  readonly peerNames: PeerNames
  readonly agents: Readonly<Record<string, Agent>>
  readonly userAgent: string
  readonly key: number
  /** Null: nothing is signed. */
  readonly signer: Signer | null
}

export type Announce = {
  readonly url: string
  readonly private: boolean
  readonly infoHashes: readonly Uint8Array[]
  readonly peerId: Uint8Array
  readonly port: number
  readonly event: Event
  readonly facts: Facts
  readonly numwant: number
  /** `tracker id` by info_hash and family, as this tracker said it: it is told again. */
  readonly trackerIds: Map<string, string>
  readonly signal: AbortSignal
  onPeers(peers: readonly Peer[]): void
  onExternalAddress(address: string): void
  /** Called for each request. The promise resolves when it has ended, which may be after the announce has. */
  onRequest(ended: Promise<unknown>): void
}

export const isUdp = (url: string): boolean => /^udp:/i.test(url)

/** Why a URL is none that can be announced to; null: it is. */
export function refusalOf(url: string): string | null {
  if (/^wss?:/i.test(url)) return 'WebTorrent trackers are not supported: the agent has no WebRTC'
  if (!/^(udp|https?):\/\//i.test(url))
    return 'the tracker URL does not start with udp://, http:// or https://'
  return placeOf(url) === null ? 'the tracker URL has no valid host and port' : null
}

/**
 * For trackers that the user named, and those of private torrents; never beside a ticket. A stranger's
 * tracker could show the signature to another one.
 */
export const signerFor = ({ reach, signer }: Ways, url: string, isPrivate: boolean): Signer | null =>
  ticketOf(url) === null && ((isPrivate && signer?.forPrivate) || reach.isNamed(placeOf(url)!))
    ? signer
    : null

/** Where the tracker's host says that it runs (BEP 34), if it says so. Never rejects. */
export async function announce(ways: Ways, asked: Announce): Promise<Reply> {
  const place = placeOf(asked.url)!
  const urls = heed(asked.url, await ways.records.of(place.host))
  if (ways.reach.isNamed(place)) ways.reach.name(urls)
  const signer = signerFor(ways, asked.url, asked.private)
  let reply: Reply = {
    kind: 'refused',
    reason: `${place.host} runs no such tracker, according to its DNS record (BEP 34)`,
    retrySeconds: NONE_SECONDS,
  }
  for (const url of urls) {
    reply = await announceAt(ways, { ...asked, url, signer })
    if (reply.kind !== 'silent') break
  }
  return reply
}

type What = Announce & { readonly signer: Signer | null }

async function announceAt(ways: Ways, what: What): Promise<Reply> {
  const place = placeOf(what.url)!
  const resolved = await ways.reach.resolve(place)
  if (!resolved.ok) return { kind: 'silent', reason: resolved.reason }
  const { addresses } = resolved
  if (what.signal.aborted) return { kind: 'silent', reason: 'canceled' }
  // By HTTP many trackers that have nothing in common share the address of one front end.
  if (isUdp(what.url)) for (const address of addresses) ways.hosts.join(place.host, address)
  const families = ([4, 6] as const).filter((one) => addresses.some((a) => a.includes(':') === (one === 6)))
  const one = isUdp(what.url) ? announceUdp : announceHttp
  const replies = what.infoHashes.flatMap((infoHash) =>
    families.map((family) => {
      const own = addresses.filter((address) => address.includes(':') === (family === 6))
      return one(ways, what, { infoHash, family, port: place.port, addresses: own })
    }),
  )
  for (const reply of replies) what.onRequest(reply)
  return firstReply(replies)
}

/** One hash over one family. */
type Lane = {
  readonly infoHash: Uint8Array
  readonly family: 4 | 6
  readonly port: number
  readonly addresses: readonly string[]
}

/** Counts are the largest that came in time; what failed counts only where nothing was answered. */
async function firstReply(replies: readonly Promise<Reply>[]): Promise<Reply> {
  const come: Reply[] = []
  await new Promise<void>((done) => {
    for (const reply of replies)
      void reply.then((one) => {
        come.push(one)
        if (come.length === replies.length) done()
        else if (one.kind === 'answered') setTimeout(done, OTHERS_MS)
      })
  })
  const answered = come.filter((one) => one.kind === 'answered')
  const most = (value: (reply: (typeof answered)[number]) => number): number =>
    Math.max(...answered.map(value))
  if (answered.length > 0)
    return {
      ...answered[0]!,
      intervalSeconds: most((reply) => reply.intervalSeconds),
      seeders: most((reply) => reply.seeders),
      leechers: most((reply) => reply.leechers),
      peersCount: most((reply) => reply.peersCount),
    }
  return come.find((one) => one.kind === 'refused') ?? come[0]!
}

function announceUdp(ways: Ways, what: What, lane: Lane): Promise<Reply> {
  const { promise, resolve } = Promise.withResolvers<Reply>()
  const takeBack = ways.udp.ask({
    endpoints: lane.addresses.map((address) => ({ address, port: lane.port })),
    make: (connectionId, transactionId) => requestOf(ways, what, lane, connectionId, transactionId),
    done(outcome) {
      if (outcome.kind === 'error')
        resolve({ kind: 'refused', reason: plain(outcome.message), retrySeconds: null })
      else if (outcome.kind !== 'answered' || outcome.answer.kind !== 'announce')
        resolve({
          kind: 'silent',
          reason: outcome.kind === 'unreachable' ? 'the host is unreachable' : 'no response',
        })
      else {
        const { intervalSeconds, seeders, leechers, peers } = outcome.answer
        const peersCount = tell(what, peers, outcome.from.address)
        resolve({
          ...{ kind: 'answered', intervalSeconds, minIntervalSeconds: null, warning: '' },
          ...{ seeders, leechers, peersCount, from: endpointOf(outcome.from) },
        })
      }
    },
  })
  const end = (): void => {
    takeBack()
    resolve({ kind: 'silent', reason: 'canceled' })
  }
  what.signal.addEventListener('abort', end, { once: true })
  return promise
}

function requestOf(
  ways: Ways,
  { url, peerId, port, event, facts, numwant, signer }: What,
  { infoHash }: Lane,
  connectionId: bigint,
  transactionId: number,
): Request {
  const { pathname, search } = new URL(url)
  const { key } = ways
  const request: Request = {
    ...{ kind: 'announce', connectionId, transactionId, infoHash, peerId, port, key, ip: 0 },
    ...{ uploaded: BigInt(facts.uploaded), downloaded: BigInt(facts.downloaded), left: BigInt(facts.left) },
    ...{ event: EVENTS[event], numWant: numwant, urlData: new Uint8Array() },
  }
  const urlData = signer?.urlData(encodeRequest(request), pathname + search) ?? pathname + search
  return { ...request, urlData: new TextEncoder().encode(urlData) }
}

async function announceHttp(ways: Ways, what: What, lane: Lane): Promise<Reply> {
  const { url, facts, numwant, peerId, port, signal, trackerIds } = what
  // BEP 21; BEP 15 has no such event.
  const event = what.event === '' && facts.partial === true ? 'paused' : what.event
  const { infoHash, family } = lane
  const lanesId = `${Buffer.from(infoHash).toString('hex')} ${family}`
  const query = announceQuery({ ...facts, infoHash, peerId, port, event, numwant, key: ways.key })
  const [whole] = url.split('#') as [string]
  const id = trackerIds.get(lanesId)
  const asked = `${whole}${whole.includes('?') ? '&' : '?'}${query}${id === undefined ? '' : `&trackerid=${encodeURIComponent(id)}`}`
  const fetched = await fetchWithin(what.signer?.url(asked) ?? asked, {
    ...{ reach: ways.reach, agents: ways.agents, family, signal, timeoutMs: HTTP_MS },
    ...{ bytesMost: REPLY_LIMITS.bytes, headers: { 'user-agent': ways.userAgent } },
  })
  if (!fetched.ok) return { kind: 'silent', reason: fetched.reason }
  const from = endpointOf({ address: fetched.address, port: lane.port })
  return httpReply(fetched, {
    ...what,
    from,
    onTrackerId: (said) => trackerIds.set(lanesId, said),
    resolveNames: (peers) =>
      event === 'stopped' ? 0 : ways.peerNames.resolve(peers, fetched.address, signal, what.onPeers),
  })
}

type Listening = Pick<Announce, 'event' | 'onPeers' | 'onExternalAddress'> & {
  /** As `Reply.from`. */
  readonly from: string
  onTrackerId(id: string): void
  /** Starts to resolve the peers that have a host name, and returns their number. */
  resolveNames(peers: readonly Peer[]): number
}

const endpointOf = ({ address, port }: Peer): string =>
  address.includes(':') ? `[${address}]:${port}` : `${address}:${port}`

/** What an answer by HTTP says, whatever it is. */
export function httpReply(
  { status, retryAfterSeconds, bytes, address }: Omit<Extract<Fetched, { ok: true }>, 'ok' | 'type'>,
  what: Listening,
): Reply {
  const reply = decodeAnnounceReply(bytes)
  if (reply.kind === 'failure') {
    const { retryIn, intervalSeconds = null } = reply
    const retrySeconds = typeof retryIn === 'number' ? retryIn * 60 : (retryIn ?? intervalSeconds)
    return { kind: 'refused', reason: plain(reply.reason), retrySeconds }
  }
  if (status !== 200)
    return { kind: 'refused', reason: `HTTP status ${status}`, retrySeconds: retryAfterSeconds }
  if (reply.kind === 'malformed')
    return { kind: 'refused', reason: `invalid tracker response: ${reply.reason}`, retrySeconds: null }
  if (reply.trackerId !== undefined) what.onTrackerId(reply.trackerId)
  const external = reply.externalIp === undefined ? null : externalIpText(reply.externalIp)
  if (external !== null) what.onExternalAddress(external)
  return {
    ...{ kind: 'answered', intervalSeconds: reply.intervalSeconds, warning: plain(reply.warning ?? '') },
    ...{ minIntervalSeconds: reply.minIntervalSeconds ?? null },
    ...{ seeders: reply.complete ?? 0, leechers: reply.incomplete ?? 0 },
    peersCount: tell(what, reply.peers, address) + what.resolveNames(reply.peers),
    from: what.from,
  }
}

/** Hands on those that may be dialled; how many these are. */
function tell(what: Pick<Announce, 'event' | 'onPeers'>, peers: readonly Peer[], from: string): number {
  const good = peers.filter(({ address, port }) => port > 0 && mayTellOf(from, address))
  if (good.length > 0 && what.event !== 'stopped')
    what.onPeers(good.map(({ address, port }) => ({ address, port })))
  return good.length
}

/** What a stranger wrote, fit to be shown: no control characters, not long. */
const plain = (text: string): string =>
  text
    .replace(/[\p{C}\p{Z}]+/gu, ' ')
    .trim()
    .slice(0, TEXT_MOST)
