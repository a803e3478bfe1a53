// Tests that the tracker's rules do not depend on the encoding. The same cases run as BEP 3 queries, as JSON
// over HTTP/1.1 and as gRPC over HTTP/2, and must have the same outcome.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Code, ConnectError, createClient } from '@connectrpc/connect'
import { createGrpcTransport } from '@connectrpc/connect-node'
import { parseNetwork } from '@skep/wire/net/network.ts'
import { Tracker } from '@skep/wire/proto/gen/skep/tracker/v1/tracker_pb.js'
import { externalIpText } from '@skep/wire/tracker/fixtures/http-tracker.ts'
import {
  percentEncode,
  scrapeQuery,
  strictAnnounceReply,
  strictScrapeReply,
} from '@skep/wire/tracker/http-tracker.ts'
import { announceCount } from '../../announce/fixtures/counts.ts'
import { accessListChangeEntry, deniedNetworksChangeEntry } from '../../swarm/entries/entry.ts'
import { DENY_LIST } from '../../swarm/table/access.ts'
import { APPLIED, COMMIT_OUTCOME_UNKNOWN, REFUSED } from '../../threads/outcome.ts'
import { WAITING_FOR_LEADER_OR_LEASE } from '../../threads/state.ts'
import {
  get,
  type HttpTestSetup,
  rawGetRequest,
  sendRaw,
  setUp,
  twentyBytesFilledWith,
  waitUntil,
} from './fixtures/client.ts'

type AnnounceParams = {
  readonly infoHash: Uint8Array<ArrayBuffer>
  readonly peerId: Uint8Array<ArrayBuffer>
  readonly port: number
  readonly left?: number | undefined
  readonly event?: string
  readonly numwant?: number
  readonly key?: number
}
type AnnounceOrFailure =
  | { counts: string; peers: string[]; externalAddress: string | null; interval: number; min: number }
  | { reason: string; code: string }
type ForwardingHeaders = Record<string, string>
type EncodingClient = {
  announce(port: number, params: AnnounceParams, from: ForwardingHeaders): Promise<AnnounceOrFailure>
  /** Returns "seeders leechers completed" for each torrent, or the failure. */
  scrape(port: number, hashes: Uint8Array<ArrayBuffer>[]): Promise<string[] | AnnounceOrFailure>
}

function sortedPeers(peers: readonly { address: string; port: number }[]) {
  return peers.map(({ address, port }) => `${address} ${port}`).sort()
}

/**
 * Maps each RPC error code to what a BEP 3 client sees instead: a temporary ('soon') or a permanent
 * ('lasting') failure.
 */
const BEP3_FAILURE_KIND_BY_RPC_CODE: { readonly [code: string]: string } = {
  unavailable: 'soon',
  deadline_exceeded: 'soon',
  permission_denied: 'lasting',
  failed_precondition: 'lasting',
}

const bep3QueryClient: EncodingClient = {
  async announce(port, params, headers) {
    const { infoHash, peerId, left, event, numwant, key } = params
    const query = [`info_hash=${percentEncode(infoHash)}`, `peer_id=${percentEncode(peerId)}`]
    query.push(`port=${params.port}`)
    if (left !== undefined) query.push(`left=${left}`)
    if (event !== undefined) query.push(`event=${event}`)
    if (numwant !== undefined) query.push(`numwant=${numwant}`)
    if (key !== undefined) query.push(`key=${key.toString(16)}`)
    const { status, body } = await get(port, `/announce?${query.join('&')}`, { headers })
    const reply = strictAnnounceReply(body)
    if (reply.kind === 'failure') return { reason: reply.reason, code: status === 503 ? 'soon' : 'lasting' }
    assert(reply.kind === 'announce')
    const { complete, incomplete, downloaded, externalIp, intervalSeconds, minIntervalSeconds } = reply
    const counts = `${complete} ${incomplete} ${downloaded}`
    const intervals = { interval: intervalSeconds, min: minIntervalSeconds ?? 0 }
    return {
      counts,
      peers: sortedPeers(reply.peers),
      externalAddress: externalIpText(externalIp!),
      ...intervals,
    }
  },
  async scrape(port, hashes) {
    const { status, body } = await get(port, `/scrape?${scrapeQuery(hashes)}`)
    const reply = strictScrapeReply(body)
    if (reply.kind === 'failure') return { reason: reply.reason, code: status === 503 ? 'soon' : 'lasting' }
    assert(reply.kind === 'scrape')
    return hashes.map((each) => {
      const { complete, incomplete, downloaded } = reply.files.get(Buffer.from(each).toString('hex'))!
      return `${complete} ${incomplete} ${downloaded}`
    })
  },
}

type Counts = { seeders: number; leechers: number; completed: number }
type RpcAnnounceResponse = Counts & {
  peers: { address: string; port: number }[]
  externalAddress: string
  intervalSeconds: number
  minIntervalSeconds: number
}

function formatSwarmCounts({ seeders, leechers, completed }: Counts) {
  return `${seeders} ${leechers} ${completed}`
}

function resultOfRpcResponse(message: RpcAnnounceResponse): AnnounceOrFailure {
  return {
    counts: formatSwarmCounts(message),
    peers: sortedPeers(message.peers),
    externalAddress: message.externalAddress,
    interval: message.intervalSeconds,
    min: message.minIntervalSeconds,
  }
}

function createJsonClient(): EncodingClient {
  const call = async (port: number, method: string, value: object, from: ForwardingHeaders = {}) => {
    const headers = { 'Content-Type': 'application/json', ...from }
    const path = `/skep.tracker.v1.Tracker/${method}`
    const { status, body } = await get(port, path, { method: 'POST', headers, body: JSON.stringify(value) })
    const response = JSON.parse(body.toString())
    assert.equal(status === 200, response.code === undefined, body.toString())
    return response
  }
  const failed = ({ message, code }: { message: string; code: string }): AnnounceOrFailure => ({
    reason: message,
    code,
  })
  return {
    async announce(port, { infoHash, peerId, left, ...rest }, from) {
      const ids = { infoHash: Buffer.from(infoHash).toString('hex'), peerId: base64(peerId) }
      const response = await call(port, 'Announce', { ...ids, ...rest, leftBytes: left?.toString() }, from)
      return response.code === undefined ? resultOfRpcResponse(response) : failed(response)
    },
    async scrape(port, hashes) {
      const response = await call(port, 'Scrape', { infoHashes: hashes.map(base64) }, DEFAULT_FORWARDED_FOR)
      return response.code === undefined ? response.swarms.map(formatSwarmCounts) : failed(response)
    },
  }
}

function base64(bytes: Uint8Array) {
  return Buffer.from(bytes).toString('base64')
}

const PROTO_EVENT_NUMBERS: { readonly [event: string]: number } = { started: 1, stopped: 2, completed: 3 }

function grpcClientFor(port: number) {
  return createClient(Tracker, createGrpcTransport({ baseUrl: `http://127.0.0.1:${port}` }))
}

function resultOfError(error: unknown): AnnounceOrFailure {
  const { rawMessage, code } = ConnectError.from(error)
  return { reason: rawMessage, code: Code[code].replace(/(?<=[a-z])[A-Z]/g, (c) => `_${c}`).toLowerCase() }
}

const grpcClient: EncodingClient = {
  async announce(port, { left, event = '', numwant, key = 0, ...rest }, headers) {
    const leftBytes = left === undefined ? {} : { leftBytes: BigInt(left) }
    const wanted = numwant === undefined ? {} : { numwant }
    const params = { ...rest, ...leftBytes, ...wanted, key, event: PROTO_EVENT_NUMBERS[event] ?? 0 }
    return grpcClientFor(port).announce(params, { headers }).then(resultOfRpcResponse, resultOfError)
  },
  async scrape(port, infoHashes) {
    const { swarms } = await grpcClientFor(port).scrape({ infoHashes })
    return swarms.map(formatSwarmCounts)
  },
}

const ENCODINGS: { readonly [name: string]: EncodingClient } = {
  'BEP 3 query': bep3QueryClient,
  JSON: createJsonClient(),
  gRPC: grpcClient,
}

const DEFAULT_FORWARDED_FOR: ForwardingHeaders = { 'x-forwarded-for': '8.8.8.8' }
type EncodingTestCase = {
  readonly name: string
  readonly frontEndOptions?: Parameters<typeof setUp>[1]
  readonly replicaOptions?: Parameters<typeof setUp>[2]
  readonly run: (client: TestClient, setup: HttpTestSetup) => Promise<unknown>
  readonly expected: unknown
}
type TestClient = {
  /** Announces as client `n`. Returns "counts | peer ports", or the failure reason and code. */
  announce(n: number, more?: Partial<AnnounceParams>, from?: ForwardingHeaders): Promise<string>
  scrape(...hashes: Uint8Array<ArrayBuffer>[]): Promise<string[] | AnnounceOrFailure>
}

function formatRejection(reason: string, code: string) {
  return `${reason}: ${code}`
}

const NO_LEADER_REJECTION = formatRejection('tracker has no leader now', 'unavailable')
const CANNOT_STORE_REJECTION = formatRejection('tracker cannot store this now, try again', 'unavailable')
const BUSY_REJECTION = formatRejection('tracker is busy', 'unavailable')
const DENIED_TORRENT_REJECTION = formatRejection('unregistered torrent', 'permission_denied')

const CASES: readonly EncodingTestCase[] = [
  {
    name: 'counts a seeder, a leecher, a peer without left, a completion and a stop',
    run: async (client) => [
      await client.announce(1, { left: 0, event: 'started' }),
      await client.announce(2, { left: 7, event: 'started' }),
      await client.announce(3, { left: undefined }),
      await client.announce(2, { left: 0, event: 'completed' }),
      await client.announce(2, { left: 0, event: 'completed' }),
      await client.announce(1, { event: 'stopped' }),
      await client.scrape(twentyBytesFilledWith(1), twentyBytesFilledWith(2), twentyBytesFilledWith(1)),
    ],
    expected: [
      '1 0 0 | ',
      '1 1 0 | 7001',
      '1 2 0 | 7001 7002',
      '2 1 1 | 7001 7003',
      '2 1 1 | 7001 7003',
      '1 1 1 | ',
      ['1 1 1', '0 0 0', '1 1 1'],
    ],
  },
  {
    name: 'accepts event=stopped for an unknown torrent or peer',
    run: async (client, { replica }) => [
      await client.announce(1, { event: 'stopped' }),
      await client.announce(2),
      await client.announce(3, { event: 'stopped' }),
      replica.store.torrentCount,
    ],
    expected: ['0 0 0 | ', '0 1 0 | ', '0 1 0 | ', 1],
  },
  {
    name: 'rejects a torrent that is denied while the announce awaits commit',
    run: async (client, { replica, frontEnd }) => {
      await client.announce(1)
      replica.commitResultToReport = null
      const pending = client.announce(2)
      await waitUntil(() => frontEnd.counters().pendingNow === 1)
      replica.applyEntry(accessListChangeEntry(DENY_LIST, 'add', 0, twentyBytesFilledWith(1)))
      replica.commitResultToReport = APPLIED
      replica.applyQueuedChanges()
      return pending
    },
    expected: DENIED_TORRENT_REJECTION,
  },
  {
    name: 'rejects a denied network, but serves other clients through a trusted proxy whose own network is denied',
    run: async (client, { replica }) => {
      const networks = ['8.8.4.0/24', '127.0.0.0/8'].map((text) => parseNetwork(text)!)
      replica.applyEntry(deniedNetworksChangeEntry('replace', 1, Buffer.concat(networks)))
      // Front ends reload the deny list periodically, so retry until it applies.
      let denied: string
      do denied = await client.announce(1, { event: 'stopped' }, { 'x-forwarded-for': '8.8.4.4' })
      while (!denied.includes('denied'))
      return [denied, await client.announce(2)]
    },
    expected: [formatRejection('your network is denied here', 'permission_denied'), '0 1 0 | '],
  },
  {
    name: 'rejects an unroutable address, and a proxy that sends no client address',
    run: async (client, { frontEnd }) => [
      await client.announce(1, {}, { 'x-forwarded-for': '0.1.2.3' }),
      await client.announce(1, {}, {}),
      announceCount(frontEnd, 'denied_address'),
      announceCount(frontEnd, 'no_client_address'),
    ],
    expected: [
      formatRejection('0.1.2.3 is not a valid peer address', 'permission_denied'),
      formatRejection(
        'the proxy in front of this tracker did not send the client address (X-Forwarded-For)',
        'failed_precondition',
      ),
      1,
      1,
    ],
  },
  {
    name: 'on a full disk, rejects new peers but still serves unchanged re-announces',
    run: async (client, { replica }) => {
      await client.announce(1)
      replica.commitResultToReport = REFUSED
      const afterAppend = await client.announce(2)
      replica.commitResultToReport = APPLIED
      replica.sharedState.setDiskFull(true)
      return [afterAppend, await client.announce(2), await client.announce(1)]
    },
    expected: [CANNOT_STORE_REJECTION, CANNOT_STORE_REJECTION, '0 1 0 | '],
  },
  {
    name: 'reports a timeout if it is unknown whether the announce was committed',
    run: async (client, { replica }) => {
      replica.commitResultToReport = COMMIT_OUTCOME_UNKNOWN
      return client.announce(1)
    },
    expected: formatRejection('tracker could not store this in time', 'deadline_exceeded'),
  },
  {
    name: 'times out an uncommitted announce, and rejects the next one while the commit queue is full',
    frontEndOptions: { requestTimeoutMs: 100 },
    replicaOptions: { maxPendingChanges: 1 },
    run: async (client, { replica }) => {
      replica.commitResultToReport = null
      return [await client.announce(1), await client.announce(2)]
    },
    expected: [formatRejection('tracker could not store this in time', 'deadline_exceeded'), BUSY_REJECTION],
  },
  {
    name: 'times out without a leader',
    frontEndOptions: { requestTimeoutMs: 100 },
    run: async (client, { replica }) => {
      replica.sharedState.setState(WAITING_FOR_LEADER_OR_LEASE)
      return client.announce(1)
    },
    expected: NO_LEADER_REJECTION,
  },
  {
    name: 'rejects requests without a leader when the wait queue is full',
    frontEndOptions: { maxAwaitingLeader: 0 },
    run: async (client, { replica }) => {
      replica.sharedState.setState(WAITING_FOR_LEADER_OR_LEASE)
      return client.announce(1)
    },
    expected: NO_LEADER_REJECTION,
  },
  {
    name: 'serves waiting requests once there is a leader',
    run: async (client, { replica, frontEnd }) => {
      await client.announce(1)
      replica.sharedState.setLeaseUntil(0)
      const pending = [client.announce(2), client.scrape(twentyBytesFilledWith(1))]
      await waitUntil(() => frontEnd.counters().waitingNow === 2)
      replica.sharedState.setLeaseUntil(Number.POSITIVE_INFINITY)
      return Promise.all(pending)
    },
    expected: ['0 2 0 | 7001', ['0 1 0']],
  },
  {
    name: 'responds without storing the peer when the table is full',
    replicaOptions: { memoryBytes: 1 },
    run: async (client, { port, replica }) => {
      const one = (n: number) => {
        const infoHash = new Uint8Array(20).fill(9)
        new DataView(infoHash.buffer).setUint32(0, n)
        const query = `info_hash=${percentEncode(infoHash)}&peer_id=${'a'.repeat(20)}&port=9&left=1`
        return rawGetRequest(`/announce?${query}`, 'X-Forwarded-For: 8.8.8.9\r\n')
      }
      await sendRaw(port, Array.from({ length: 1100 }, (_, n) => one(n)).join(''), 1100)
      const full = replica.store.readCounter('torrents_refused_full')
      const result = await client.announce(1)
      return [
        result,
        await client.scrape(twentyBytesFilledWith(1)),
        replica.store.readCounter('torrents_refused_full') - full,
      ]
    },
    expected: ['0 0 0 | ', ['0 0 0'], 1],
  },
  {
    name: 'responds to a rate-limited client without storing it, and stores other clients',
    frontEndOptions: { floodThreshold: 1 },
    run: async (client, { port, frontEnd }) => {
      const from = 'X-Forwarded-For: 8.8.8.9\r\n'
      const one = (n: number) =>
        rawGetRequest(
          `/announce?info_hash=${'b'.repeat(20)}&peer_id=${'a'.repeat(20)}&port=${n}&left=1&event=started`,
          from,
        )
      const hundred = Array.from({ length: 100 }, (_, n) => one(n + 1)).join('')
      while (announceCount(frontEnd, 'shed') < 100) await sendRaw(port, hundred, 100)
      const result = await client.announce(1, {}, { 'x-forwarded-for': '8.8.8.9' })
      return [result, await client.announce(2, {}, { 'x-forwarded-for': '8.8.4.4' })]
    },
    expected: ['0 0 0 | ', '0 1 0 | '],
  },
]

for (const [variant, encoding] of Object.entries(ENCODINGS))
  for (const { name, frontEndOptions, replicaOptions, run, expected } of CASES)
    test(`${variant}: ${name}`, async (t) => {
      const setup = await setUp(t, { trustedProxies: ['127.0.0.0/8'], ...frontEndOptions }, replicaOptions)
      const client: TestClient = {
        async announce(n, more = {}, from = DEFAULT_FORWARDED_FOR) {
          const params = {
            infoHash: twentyBytesFilledWith(1),
            peerId: twentyBytesFilledWith(64 + n),
            port: 7000 + n,
            left: 5,
            ...more,
          }
          const result = await encoding.announce(setup.port, params, from)
          if ('reason' in result) return formatRejection(result.reason, result.code)
          assert.equal(result.externalAddress, from['x-forwarded-for'])
          // A rate-limited announce gets a shorter interval.
          const minInterval = frontEndOptions?.floodThreshold === undefined ? 1600 : 269
          assert(result.interval > minInterval && result.interval <= 1800 && result.min === 60)
          return `${result.counts} | ${result.peers.map((peer) => peer.split(' ')[1]).join(' ')}`
        },
        scrape: (...hashes) => encoding.scrape(setup.port, hashes),
      }
      const expectedJson = JSON.stringify(expected)
      const byCode = (all: string, code: string) =>
        all.replaceAll(`: ${code}"`, `: ${BEP3_FAILURE_KIND_BY_RPC_CODE[code]}"`)
      const wanted =
        encoding === bep3QueryClient
          ? Object.keys(BEP3_FAILURE_KIND_BY_RPC_CODE).reduce(byCode, expectedJson)
          : expectedJson
      assert.deepEqual(JSON.parse(JSON.stringify(await run(client, setup))), JSON.parse(wanted))
    })
