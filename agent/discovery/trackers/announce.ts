// Performs one announce to one tracker over UDP (BEP 15, 41) or HTTP (BEP 3, 7, 23). A request is sent for
// each infohash (a hybrid torrent has two) and each address family of the tracker, since each returns
// different peers. The first response decides the outcome, and peers from later ones are still delivered.
// Tracker and peer addresses are subject to the SSRF policy in address-policy.ts.

import type { Agent } from 'node:http'
import { intern } from '@skep/runtime/intern.ts'
import { formatEndpoint } from '@skep/runtime/options/values.ts'
import type { Peer } from '@skep/wire/bittorrent/compact.ts'
import { skepPasskeyOf } from '@skep/wire/tracker/announce-url.ts'
import { announceQuery, decodeAnnounceReply, REPLY_LIMITS } from '@skep/wire/tracker/http-tracker.ts'
import { applyTrackerRecord } from '@skep/wire/tracker/tracker-records.ts'
import {
  EVENT_COMPLETED,
  EVENT_NONE,
  EVENT_STARTED,
  EVENT_STOPPED,
  encodeRequest,
  type Request,
} from '@skep/wire/tracker/udp-tracker.ts'
import { type AddressPolicy, hostPortOf, maySourceAdvertisePeer } from '../../network/address-policy.ts'
import { type FetchLimits, type FetchResult, fetchWithLimits } from '../../network/fetch.ts'
import type { Bep34RecordCache } from '../tracker-records.ts'
import type { TrackerHosts } from './hosts.ts'
import type { PeerHostNameResolver } from './peer-names.ts'
import type { TrackerRequestSigner } from './signer.ts'
import { type AnnounceEvent, type AnnounceOutcome, type AnnounceStats, DAY_MS } from './tiers.ts'
import type { UdpTrackerClient } from './udp.ts'

/** Time to wait for the remaining requests after the first successful response, in milliseconds. */
const WAIT_FOR_OTHER_REPLIES_MS = 500
const HTTP_TIMEOUT_MS = 30_000
/** Retry delay for a host whose DNS record says that it runs no tracker. */
const BEP34_DENIAL_RETRY_SECONDS = 6 * 3600
const UDP_EVENT_CODES = {
  '': EVENT_NONE,
  started: EVENT_STARTED,
  completed: EVENT_COMPLETED,
  stopped: EVENT_STOPPED,
}
/** Maximum length of a tracker's failure or warning message. */
const MAX_TRACKER_MESSAGE_LENGTH = 300

export type AnnounceContext = {
  readonly addressPolicy: AddressPolicy
  readonly udpClient: UdpTrackerClient
  readonly trackerHosts: TrackerHosts
  /** Null with a bound interface or a proxy, because the DNS queries for the records would bypass them. */
  readonly bep34Records: Bep34RecordCache | null
  readonly peerNameResolver: PeerHostNameResolver
  readonly httpAgents: Readonly<Record<string, Agent>>
  readonly userAgent: string
  readonly announceKey: number
  /** Signs announces. Null disables signing. */
  readonly signer: TrackerRequestSigner | null
}

export type AnnounceParams = {
  readonly url: string
  readonly private: boolean
  readonly infoHashes: readonly Uint8Array[]
  readonly peerId: Uint8Array
  readonly port: number
  readonly event: AnnounceEvent
  readonly stats: AnnounceStats
  readonly numwant: number
  /**
   * The `tracker id` values that trackers returned, by URL, infohash and address family. They are sent back
   * in later announces.
   */
  readonly trackerIds: Record<string, string>
  readonly signal: AbortSignal
  /** `areSeeds` is true if the tracker's counts show that none of the peers is a leecher. */
  onPeers(peers: readonly Peer[], areSeeds?: boolean): void
  /**
   * Called for each UDP or HTTP request. `ended` resolves when it ends, possibly after `announce` returns.
   */
  onRequestSent(ended: Promise<unknown>): void
}

export function isUdpUrl(url: string): boolean {
  return /^udp:/i.test(url)
}

/** Returns the reason why a tracker URL is unsupported, or null if it is supported. */
export function trackerUrlError(url: string): string | null {
  if (/^wss?:/i.test(url)) return 'WebTorrent trackers are not supported: the agent has no WebRTC'
  if (!/^(udp|https?):\/\//i.test(url))
    return 'the tracker URL does not start with udp://, http:// or https://'
  return hostPortOf(url) === null ? 'the tracker URL has no valid host and port' : null
}

/**
 * Returns the signer to use for a tracker, or null. Only announces to trackers that the user configured and,
 * optionally, to trackers of private torrents are signed, because an untrusted tracker could replay the
 * signature elsewhere. URLs with a passkey are never signed.
 */
export function chooseSignerForTracker(
  { addressPolicy, signer }: AnnounceContext,
  url: string,
  isPrivate: boolean,
): TrackerRequestSigner | null {
  return skepPasskeyOf(url) === null &&
    ((isPrivate && signer?.signsForPrivateTorrents) || addressPolicy.isAllowlisted(hostPortOf(url)!))
    ? signer
    : null
}

/**
 * Announces to a tracker, at the protocols and ports in its host's BEP 34 record if there is one. Never
 * rejects.
 */
export async function announce(context: AnnounceContext, params: AnnounceParams): Promise<AnnounceOutcome> {
  const hostPort = hostPortOf(params.url)!
  const urls = applyTrackerRecord(
    params.url,
    (await context.bep34Records?.lookUpDeclaredTrackers(hostPort.host)) ?? null,
  )
  if (context.addressPolicy.isAllowlisted(hostPort)) context.addressPolicy.addToAllowlist(urls)
  const signer = chooseSignerForTracker(context, params.url, params.private)
  let reply: AnnounceOutcome = {
    kind: 'refused',
    reason: `${hostPort.host} runs no such tracker, according to its DNS record (BEP 34)`,
    retryAfterSeconds: BEP34_DENIAL_RETRY_SECONDS,
  }
  for (const url of urls) {
    reply = await announceToUrl(context, { ...params, url, signer })
    if (reply.kind !== 'silent') break
  }
  return reply
}

type AnnounceParamsWithSigner = AnnounceParams & { readonly signer: TrackerRequestSigner | null }

async function announceToUrl(
  context: AnnounceContext,
  params: AnnounceParamsWithSigner,
): Promise<AnnounceOutcome> {
  const hostPort = hostPortOf(params.url)!
  const resolved = await context.addressPolicy.resolveAllowedAddresses(hostPort)
  if (!resolved.ok) return { kind: 'silent', reason: resolved.reason }
  const { addresses } = resolved
  if (params.signal.aborted) return { kind: 'silent', reason: 'canceled' }
  // Treat a UDP tracker's host name and addresses as one tracker. This is not done for HTTP, because
  // unrelated HTTP trackers often share the address of one reverse proxy.
  if (isUdpUrl(params.url))
    for (const address of addresses) context.trackerHosts.markSameTracker(hostPort.host, address)
  const families = ([4, 6] as const).filter((one) => addresses.some((a) => a.includes(':') === (one === 6)))
  const one = isUdpUrl(params.url) ? announceUdp : announceHttp
  const replies = params.infoHashes.flatMap((infoHash) =>
    families.map((family) => {
      const ofFamily = addresses.filter((address) => address.includes(':') === (family === 6))
      const port = context.addressPolicy.network.announcedPort(params.port, ofFamily[0]!)
      return one(context, { ...params, port }, { infoHash, family, port: hostPort.port, addresses: ofFamily })
    }),
  )
  for (const reply of replies) params.onRequestSent(reply)
  return replies.length === 1 ? replies[0]! : mergeReplies(replies)
}

/** One request of an announce: one infohash over one address family. */
type AnnounceTarget = {
  readonly infoHash: Uint8Array
  readonly family: 4 | 6
  readonly port: number
  readonly addresses: readonly string[]
}

/**
 * Merges the replies that arrive in time, taking the maximum of each count. Returns a failure only if no
 * request succeeded.
 */
async function mergeReplies(replies: readonly Promise<AnnounceOutcome>[]): Promise<AnnounceOutcome> {
  const arrived: AnnounceOutcome[] = []
  await new Promise<void>((done) => {
    for (const reply of replies)
      void reply.then((one) => {
        arrived.push(one)
        if (arrived.length === replies.length) done()
        else if (one.kind === 'success') setTimeout(done, WAIT_FOR_OTHER_REPLIES_MS)
      })
  })
  const successes = arrived.filter((reply) => reply.kind === 'success')
  const maxOf = (value: (reply: (typeof successes)[number]) => number): number =>
    Math.max(...successes.map(value))
  if (successes.length > 0)
    return {
      ...successes[0]!,
      intervalSeconds: maxOf((reply) => reply.intervalSeconds),
      seeders: maxOf((reply) => reply.seeders),
      leechers: maxOf((reply) => reply.leechers),
      returnedPeerCount: maxOf((reply) => reply.returnedPeerCount),
    }
  return arrived.find((reply) => reply.kind === 'refused') ?? arrived[0]!
}

function announceUdp(
  context: AnnounceContext,
  params: AnnounceParamsWithSigner,
  target: AnnounceTarget,
): Promise<AnnounceOutcome> {
  const { promise, resolve } = Promise.withResolvers<AnnounceOutcome>()
  const cancel = context.udpClient.startRequest({
    endpoints: target.addresses.map((address) => ({ address, port: target.port })),
    buildRequest: (connectionId, transactionId) =>
      buildUdpAnnounceRequest(context, params, target, connectionId, transactionId),
    onOutcome(outcome) {
      if (outcome.kind === 'error')
        resolve({ kind: 'refused', reason: sanitizeForDisplay(outcome.message), retryAfterSeconds: null })
      else if (outcome.kind !== 'success' || outcome.response.kind !== 'announce')
        resolve({
          kind: 'silent',
          reason: outcome.kind === 'unreachable' ? 'the host is unreachable' : 'no response',
        })
      else {
        const { intervalSeconds, seeders, leechers, peers } = outcome.response
        const isConfigured = context.addressPolicy.isAllowlisted(hostPortOf(params.url)!)
        const returnedPeerCount = deliverPeers(
          { ...params, isConfigured },
          peers,
          outcome.from.address,
          outcome.response,
        )
        resolve({
          kind: 'success',
          intervalSeconds,
          minIntervalSeconds: null,
          warning: '',
          seeders,
          leechers,
          returnedPeerCount,
          trackerEndpoint: intern(formatEndpoint({ host: outcome.from.address, port: outcome.from.port })),
        })
      }
    },
  })
  const end = (): void => {
    cancel()
    resolve({ kind: 'silent', reason: 'canceled' })
  }
  params.signal.addEventListener('abort', end, { once: true })
  return promise
}

function buildUdpAnnounceRequest(
  context: AnnounceContext,
  { url, peerId, port, event, stats, numwant, signer }: AnnounceParamsWithSigner,
  { infoHash }: AnnounceTarget,
  connectionId: bigint,
  transactionId: number,
): Request {
  const { pathname, search } = new URL(url)
  const request: Request = {
    kind: 'announce',
    connectionId,
    transactionId,
    infoHash,
    peerId,
    port,
    key: context.announceKey,
    ip: 0,
    uploaded: BigInt(stats.uploaded),
    downloaded: BigInt(stats.downloaded),
    left: BigInt(stats.left),
    event: UDP_EVENT_CODES[event],
    numWant: numwant,
    urlData: new Uint8Array(),
  }
  const urlData = signer?.signUdpUrlData(encodeRequest(request), pathname + search) ?? pathname + search
  return { ...request, urlData: new TextEncoder().encode(urlData) }
}

async function announceHttp(
  context: AnnounceContext,
  params: AnnounceParamsWithSigner,
  target: AnnounceTarget,
): Promise<AnnounceOutcome> {
  const { url, stats, numwant, peerId, port, signal, trackerIds } = params
  // A partial seed announces `event=paused` (BEP 21). UDP (BEP 15) has no such event.
  const event = params.event === '' && stats.isPartialSeed === true ? 'paused' : params.event
  const { infoHash, family } = target
  const targetKey = `${url} ${infoHash.toHex()} ${family}`
  const query = announceQuery({ ...stats, infoHash, peerId, port, event, numwant, key: context.announceKey })
  const [withoutFragment] = url.split('#') as [string]
  const id = trackerIds[targetKey]
  const announce = `${withoutFragment}${withoutFragment.includes('?') ? '&' : '?'}${query}${id === undefined ? '' : `&trackerid=${encodeURIComponent(id)}`}`
  const signed = params.signer?.signUrl(announce) ?? announce
  // A `stopped` announce cannot be sent later, and has the last byte counts.
  const fetched = await fetchFromTracker(context, signed, { family, signal }, event === 'stopped')
  if (!fetched.ok) return { kind: 'silent', reason: fetched.reason }
  const trackerEndpoint = intern(formatEndpoint({ host: fetched.serverAddress, port: target.port }))
  return interpretHttpResponse(fetched, {
    ...params,
    trackerEndpoint,
    isConfigured: context.addressPolicy.isAllowlisted(hostPortOf(url)!),
    onTrackerId: (trackerId) => {
      trackerIds[targetKey] = trackerId
    },
    onExternalIp: (bytes) =>
      context.addressPolicy.network.changeDetector.recordExternalAddress(
        `${trackerEndpoint} ${bytes.length}`,
        bytes.toHex(),
      ),
    resolvePeerHostNames: (peers) =>
      event === 'stopped'
        ? 0
        : context.peerNameResolver.queueHostNameLookups(peers, fetched.serverAddress, signal, params.onPeers),
  })
}

/**
 * Sends a request to an HTTP tracker. Until the tracker's last `Retry-After` has passed, it sends nothing and
 * returns the status 429 with the remaining time, unless the request `isUrgent`.
 */
export async function fetchFromTracker(
  context: AnnounceContext,
  url: string,
  limits: Pick<FetchLimits, 'family' | 'signal'>,
  isUrgent = false,
): Promise<FetchResult> {
  const { busyUntilMsByOrigin } = context.trackerHosts
  const { network } = context.addressPolicy
  const { origin } = new URL(url)
  const retryAfterSeconds = ((busyUntilMsByOrigin.get(origin) ?? 0) - network.now()) / 1000
  if (retryAfterSeconds > 0 && !isUrgent)
    return { ok: true, status: 429, retryAfterSeconds, bytes: Buffer.of(), serverAddress: '' }
  const fetched = await fetchWithLimits(url, {
    ...context,
    ...limits,
    timeoutMs: HTTP_TIMEOUT_MS,
    maxBytes: REPLY_LIMITS.bytes,
    headers: { 'user-agent': context.userAgent },
  })
  if (fetched.ok && fetched.retryAfterSeconds)
    busyUntilMsByOrigin.set(origin, network.now() + Math.min(DAY_MS, fetched.retryAfterSeconds * 1000))
  return fetched
}

type HttpReplyContext = Pick<AnnounceParams, 'event' | 'port' | 'onPeers'> & {
  /** The `ADDRESS:PORT` of the tracker that responded. */
  readonly trackerEndpoint: string
  /** True if the user has specified this tracker. */
  readonly isConfigured?: boolean
  onTrackerId(id: string): void
  onExternalIp?(bytes: Uint8Array): void
  /** Starts to resolve the peers that have a host name, and returns their number. */
  resolvePeerHostNames(peers: readonly Peer[]): number
}

/** Interprets an HTTP tracker response, including failures and malformed bodies. */
export function interpretHttpResponse(
  { status, retryAfterSeconds, bytes, serverAddress }: Omit<Extract<FetchResult, { ok: true }>, 'ok'>,
  params: HttpReplyContext,
): AnnounceOutcome {
  const reply = decodeAnnounceReply(bytes)
  if (reply.kind === 'failure') {
    const { retryIn, intervalSeconds = null } = reply
    const retryAfterSeconds = typeof retryIn === 'number' ? retryIn * 60 : (retryIn ?? intervalSeconds)
    return { kind: 'refused', reason: sanitizeForDisplay(reply.reason), retryAfterSeconds }
  }
  if (status !== 200) return { kind: 'refused', reason: `HTTP status ${status}`, retryAfterSeconds }
  if (reply.kind === 'malformed')
    return { kind: 'refused', reason: `invalid tracker response: ${reply.reason}`, retryAfterSeconds: null }
  const { complete: seeders = 0, incomplete: leechers = 0 } = reply
  if (reply.trackerId !== undefined) params.onTrackerId(reply.trackerId)
  if (reply.externalIp !== undefined) params.onExternalIp?.(reply.externalIp)
  return {
    kind: 'success',
    intervalSeconds: reply.intervalSeconds,
    warning: sanitizeForDisplay(reply.warning ?? ''),
    minIntervalSeconds: reply.minIntervalSeconds ?? null,
    seeders,
    leechers,
    returnedPeerCount:
      deliverPeers(params, reply.peers, serverAddress, { seeders, leechers }) +
      params.resolvePeerHostNames(reply.peers),
    trackerEndpoint: params.trackerEndpoint,
  }
}

/**
 * Passes the tracker's peers that the address policy allows to `onPeers`, and returns their number.
 * opentracker and bittorrent-tracker also list the announcing peer, which must not count as a peer found.
 */
function deliverPeers(
  params: Pick<HttpReplyContext, 'event' | 'port' | 'onPeers' | 'isConfigured'>,
  peers: readonly Peer[],
  from: string,
  { seeders, leechers }: { readonly seeders: number; readonly leechers: number },
): number {
  const usable = peers.filter(
    ({ address, port }) => port > 0 && maySourceAdvertisePeer(from, address, params.isConfigured),
  )
  if (usable.length > 0 && params.event !== 'stopped')
    params.onPeers(
      usable.map(({ address, port }) => ({ address, port })),
      leechers === 0 && seeders >= usable.length,
    )
  return seeders + leechers === 1 && usable.every(({ port }) => port === params.port) ? 0 : usable.length
}

/** Sanitizes untrusted text for display: removes control characters and truncates it. */
function sanitizeForDisplay(text: string): string {
  return text
    .replace(/[\p{C}\p{Z}]+/gu, ' ')
    .trim()
    .slice(0, MAX_TRACKER_MESSAGE_LENGTH)
}
