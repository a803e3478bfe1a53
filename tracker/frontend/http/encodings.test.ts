// Tests that the tracker's rules do not depend on the encoding. The same cases run as BEP 3 queries, as JSON
// over HTTP/1.1 and as gRPC over HTTP/2, and must have the same outcome.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Code, ConnectError, createClient } from '@connectrpc/connect'
import { createGrpcTransport } from '@connectrpc/connect-node'
import { parseNetwork } from '@skep/wire/net/network.ts'
import { Tracker } from '@skep/wire/proto/gen/skep/tracker/v1/tracker_pb.js'
import {
  externalIpText,
  percentEncode,
  scrapeQuery,
  strictAnnounceReply,
  strictScrapeReply,
} from '@skep/wire/tracker/http-tracker.ts'
import { accessEntry, networksEntry } from '../../swarm/entries/entry.ts'
import { DENY } from '../../swarm/table/access.ts'
import { APPLIED, REFUSED, UNKNOWN } from '../../threads/outcome.ts'
import { WAITING } from '../../threads/state.ts'
import { get, hash, rawGetRequest, type Setup, sendRaw, setUp, waitUntil } from './client.case.ts'

type AnnounceParams = {
  readonly infoHash: Uint8Array<ArrayBuffer>
  readonly peerId: Uint8Array<ArrayBuffer>
  readonly port: number
  readonly left?: number | undefined
  readonly event?: string
  readonly numwant?: number
  readonly key?: number
}
type Result =
  | { counts: string; peers: string[]; externalAddress: string | null; interval: number; min: number }
  | { reason: string; code: string }
type ForwardingHeaders = Record<string, string>
type Encoding = {
  announce(port: number, params: AnnounceParams, from: ForwardingHeaders): Promise<Result>
  /** Returns "seeders leechers completed" for each torrent, or the failure. */
  scrape(port: number, hashes: Uint8Array<ArrayBuffer>[]): Promise<string[] | Result>
}

const sortedPeers = (peers: readonly { address: string; port: number }[]) =>
  peers.map(({ address, port }) => `${address} ${port}`).sort()
/** BEP 3 failures have no error code. They distinguish only temporary from permanent failures. */
const QUERY_CODES: { readonly [code: string]: string } = {
  unavailable: 'soon',
  deadline_exceeded: 'soon',
  permission_denied: 'lasting',
  failed_precondition: 'lasting',
}

const queryEncoding: Encoding = {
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
type Message = Counts & {
  peers: { address: string; port: number }[]
  externalAddress: string
  intervalSeconds: number
  minIntervalSeconds: number
}
const countsOf = ({ seeders, leechers, completed }: Counts) => `${seeders} ${leechers} ${completed}`
const resultOf = (message: Message): Result => ({
  counts: countsOf(message),
  peers: sortedPeers(message.peers),
  externalAddress: message.externalAddress,
  interval: message.intervalSeconds,
  min: message.minIntervalSeconds,
})

const jsonEncoding = (): Encoding => {
  const call = async (port: number, method: string, value: object, from: ForwardingHeaders = {}) => {
    const headers = { 'Content-Type': 'application/json', ...from }
    const path = `/skep.tracker.v1.Tracker/${method}`
    const { status, body } = await get(port, path, { method: 'POST', headers, body: JSON.stringify(value) })
    const response = JSON.parse(body.toString())
    assert.equal(status === 200, response.code === undefined, body.toString())
    return response
  }
  const failed = ({ message, code }: { message: string; code: string }): Result => ({ reason: message, code })
  return {
    async announce(port, { infoHash, peerId, left, ...rest }, from) {
      const ids = { infoHash: Buffer.from(infoHash).toString('hex'), peerId: base64(peerId) }
      const response = await call(port, 'Announce', { ...ids, ...rest, leftBytes: left?.toString() }, from)
      return response.code === undefined ? resultOf(response) : failed(response)
    },
    async scrape(port, hashes) {
      const response = await call(port, 'Scrape', { infoHashes: hashes.map(base64) }, FORWARDED)
      return response.code === undefined ? response.swarms.map(countsOf) : failed(response)
    },
  }
}
const base64 = (bytes: Uint8Array) => Buffer.from(bytes).toString('base64')

const EVENTS: { readonly [event: string]: number } = { started: 1, stopped: 2, completed: 3 }
const clientOf = (port: number) =>
  createClient(Tracker, createGrpcTransport({ baseUrl: `http://127.0.0.1:${port}` }))
const resultOfError = (error: unknown): Result => {
  const { rawMessage, code } = ConnectError.from(error)
  return { reason: rawMessage, code: Code[code].replace(/(?<=[a-z])[A-Z]/g, (c) => `_${c}`).toLowerCase() }
}
const grpcEncoding: Encoding = {
  async announce(port, { left, event = '', numwant, key = 0, ...rest }, headers) {
    const leftBytes = left === undefined ? {} : { leftBytes: BigInt(left) }
    const wanted = numwant === undefined ? {} : { numwant }
    const params = { ...rest, ...leftBytes, ...wanted, key, event: EVENTS[event] ?? 0 }
    return clientOf(port).announce(params, { headers }).then(resultOf, resultOfError)
  },
  async scrape(port, infoHashes) {
    const { swarms } = await clientOf(port).scrape({ infoHashes })
    return swarms.map(countsOf)
  },
}

const ENCODINGS: { readonly [name: string]: Encoding } = {
  'BEP 3 query': queryEncoding,
  JSON: jsonEncoding(),
  gRPC: grpcEncoding,
}

const FORWARDED: ForwardingHeaders = { 'x-forwarded-for': '8.8.8.8' }
type Case = {
  readonly name: string
  readonly options?: Parameters<typeof setUp>[1]
  readonly local?: Parameters<typeof setUp>[2]
  readonly run: (client: TestClient, setup: Setup) => Promise<unknown>
  readonly expected: unknown
}
type TestClient = {
  /** Announces as client `n`. Returns "counts | peer ports", or the failure reason and code. */
  announce(n: number, more?: Partial<AnnounceParams>, from?: ForwardingHeaders): Promise<string>
  scrape(...hashes: Uint8Array<ArrayBuffer>[]): Promise<string[] | Result>
}

const rejection = (reason: string, code: string) => `${reason}: ${code}`
const NO_LEADER = rejection('tracker has no leader now', 'unavailable')
const NO_STORE = rejection('tracker cannot store this now, try again', 'unavailable')
const BUSY = rejection('tracker is busy', 'unavailable')
const FORBIDDEN = rejection('info_hash not allowed', 'permission_denied')
const announceMany = async (client: TestClient, setup: Setup, count: number) => {
  for (let n = 1; n <= count; n++) await client.announce(n)
  return setup
}

const CASES: readonly Case[] = [
  {
    name: 'counts a seeder, a leecher, a peer without left, a completion and a stop',
    run: async (client) => [
      await client.announce(1, { left: 0, event: 'started' }),
      await client.announce(2, { left: 7, event: 'started' }),
      await client.announce(3, { left: undefined }),
      await client.announce(2, { left: 0, event: 'completed' }),
      await client.announce(2, { left: 0, event: 'completed' }),
      await client.announce(1, { event: 'stopped' }),
      await client.scrape(hash(1), hash(2), hash(1)),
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
    name: 'returns peers to a client with port 0 but does not store it',
    run: async (client) => [
      await client.announce(1),
      await client.announce(2, { port: 0, left: 0 }),
      await client.announce(3),
    ],
    expected: ['0 1 0 | ', '0 1 0 | 7001', '0 2 0 | 7001'],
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
    name: 'applies the default and the maximum of numwant',
    local: { settings: { numwantDefault: 2, numwantMax: 3 } },
    run: async (client, setup) => {
      await announceMany(client, setup, 6)
      const lengths: number[] = []
      for (const numwant of [0, 1, undefined, 3, 1000]) {
        const result = await client.announce(7, numwant === undefined ? {} : { numwant })
        lengths.push(result.split('| ')[1]!.split(' ').filter(Boolean).length)
      }
      return lengths
    },
    expected: [0, 1, 2, 3, 3],
  },
  {
    name: 'recognizes a client at a new address by its key, and treats another key as another client',
    run: async (client) => [
      await client.announce(1, { key: 0xfedc_ba98 }),
      await client.announce(1, { key: 0xfedc_ba98 }, { 'x-forwarded-for': '2001:db9::1' }),
      await client.announce(1, { key: 5, port: 7009 }, { 'x-forwarded-for': '2001:db9::2' }),
    ],
    expected: ['0 1 0 | ', '0 1 0 | ', '0 2 0 | 7001 7001'],
  },
  {
    name: 'rejects a denied torrent',
    run: async (client, { replica, front }) => {
      replica.propose(accessEntry(DENY, 'add', 0, hash(1)))
      const result = [await client.announce(1), await client.announce(1, { event: 'stopped' })]
      return [...result, await client.announce(1, { infoHash: hash(2) }), front.counters().refusedAccess]
    },
    expected: [FORBIDDEN, FORBIDDEN, '0 1 0 | ', 2],
  },
  {
    name: 'rejects a torrent that is denied while the announce awaits commit',
    run: async (client, { replica, front }) => {
      await client.announce(1)
      replica.outcome = null
      const pending = client.announce(2)
      await waitUntil(() => front.counters().pendingNow === 1)
      replica.propose(accessEntry(DENY, 'add', 0, hash(1)))
      replica.outcome = APPLIED
      replica.runIteration()
      return pending
    },
    expected: FORBIDDEN,
  },
  {
    name: 'rejects a denied network, but serves other clients of a trusted proxy in such a network',
    run: async (client, { replica }) => {
      const networks = ['8.8.4.0/24', '127.0.0.0/8'].map((text) => parseNetwork(text)!)
      replica.propose(networksEntry('replace', 1, Buffer.concat(networks)))
      // Front ends reload the deny list periodically, so retry until it applies.
      let denied: string
      do denied = await client.announce(1, { event: 'stopped' }, { 'x-forwarded-for': '8.8.4.4' })
      while (!denied.includes('denied'))
      return [denied, await client.announce(2)]
    },
    expected: [rejection('your network is denied here', 'permission_denied'), '0 1 0 | '],
  },
  {
    name: 'rejects an unroutable address, and a proxy that sends no client address',
    run: async (client, { front }) => [
      await client.announce(1, {}, { 'x-forwarded-for': '0.1.2.3' }),
      await client.announce(1, {}, {}),
      front.counters().refusedAddress,
      front.counters().refusedForwarded,
    ],
    expected: [
      rejection('0.1.2.3 is not a valid peer address', 'permission_denied'),
      rejection(
        'the proxy in front of this tracker did not send the client address (X-Forwarded-For)',
        'failed_precondition',
      ),
      1,
      1,
    ],
  },
  {
    name: 'rejects private addresses when they are disabled',
    local: { settings: { allowPrivate: 'off' } },
    run: (client) => client.announce(1, {}, { 'x-forwarded-for': '10.1.2.3' }),
    expected: rejection(
      '10.1.2.3 is a private IP address, which this tracker does not accept',
      'permission_denied',
    ),
  },
  {
    name: 'rejects changes on a full disk, but still serves refreshes',
    run: async (client, { replica }) => {
      await client.announce(1)
      replica.outcome = REFUSED
      const afterAppend = await client.announce(2)
      replica.outcome = APPLIED
      replica.control.setDiskFull(true)
      return [afterAppend, await client.announce(2), await client.announce(1)]
    },
    expected: [NO_STORE, NO_STORE, '0 1 0 | '],
  },
  {
    name: 'reports an unknown commit outcome',
    run: async (client, { replica }) => {
      replica.outcome = UNKNOWN
      return client.announce(1)
    },
    expected: rejection('tracker could not store this in time', 'deadline_exceeded'),
  },
  {
    name: 'times out a commit, and rejects changes while the pending queue is full',
    options: { requestTimeoutMs: 100 },
    local: { slots: 1 },
    run: async (client, { replica }) => {
      replica.outcome = null
      return [await client.announce(1), await client.announce(2)]
    },
    expected: [rejection('tracker could not store this in time', 'deadline_exceeded'), BUSY],
  },
  {
    name: 'times out without a leader',
    options: { requestTimeoutMs: 100 },
    run: async (client, { replica }) => {
      replica.control.setState(WAITING)
      return client.announce(1)
    },
    expected: NO_LEADER,
  },
  {
    name: 'rejects requests without a leader when the wait queue is full',
    options: { maxWaiting: 0 },
    run: async (client, { replica }) => {
      replica.control.setState(WAITING)
      return client.announce(1)
    },
    expected: NO_LEADER,
  },
  {
    name: 'serves waiting requests once there is a leader',
    run: async (client, { replica, front }) => {
      await client.announce(1)
      replica.control.setLeaseUntil(0)
      const pending = [client.announce(2), client.scrape(hash(1))]
      await waitUntil(() => front.counters().waitingNow === 2)
      replica.control.setLeaseUntil(Number.POSITIVE_INFINITY)
      return Promise.all(pending)
    },
    expected: ['0 2 0 | 7001', ['0 1 0']],
  },
  {
    name: 'responds without storing the peer when the table is full',
    local: { memoryBytes: 1 },
    run: async (client, { port, replica }) => {
      const one = (n: number) => {
        const infoHash = new Uint8Array(20).fill(9)
        new DataView(infoHash.buffer).setUint32(0, n)
        const query = `info_hash=${percentEncode(infoHash)}&peer_id=${'a'.repeat(20)}&port=9&left=1`
        return rawGetRequest(`/announce?${query}`, 'X-Forwarded-For: 8.8.8.9\r\n')
      }
      await sendRaw(port, Array.from({ length: 1100 }, (_, n) => one(n)).join(''), 1100)
      const full = replica.store.counter('torrents_refused_full')
      const result = await client.announce(1)
      return [result, await client.scrape(hash(1)), replica.store.counter('torrents_refused_full') - full]
    },
    expected: ['0 0 0 | ', ['0 0 0'], 1],
  },
  {
    name: 'responds to a rate-limited client without storing it, and stores other clients',
    options: { floodThreshold: 1 },
    run: async (client, { port, front }) => {
      const from = 'X-Forwarded-For: 8.8.8.9\r\n'
      const one = (n: number) =>
        rawGetRequest(
          `/announce?info_hash=${'b'.repeat(20)}&peer_id=${'a'.repeat(20)}&port=${n}&left=1&event=started`,
          from,
        )
      const hundred = Array.from({ length: 100 }, (_, n) => one(n + 1)).join('')
      while (front.counters().notStored! < 100) await sendRaw(port, hundred, 100)
      const result = await client.announce(1, {}, { 'x-forwarded-for': '8.8.8.9' })
      return [result, await client.announce(2, {}, { 'x-forwarded-for': '8.8.4.4' })]
    },
    expected: ['0 0 0 | ', '0 1 0 | '],
  },
]

for (const [variant, encoding] of Object.entries(ENCODINGS))
  for (const { name, options, local, run, expected } of CASES)
    test(`${variant}: ${name}`, async (t) => {
      const setup = await setUp(t, { trustedProxies: ['127.0.0.0/8'], ...options }, local)
      const client: TestClient = {
        async announce(n, more = {}, from = FORWARDED) {
          const params = { infoHash: hash(1), peerId: hash(64 + n), port: 7000 + n, left: 5, ...more }
          const result = await encoding.announce(setup.port, params, from)
          if ('reason' in result) return rejection(result.reason, result.code)
          assert.equal(result.externalAddress, from['x-forwarded-for'])
          // A rate-limited announce gets a shorter interval.
          const minInterval = options?.floodThreshold === undefined ? 1600 : 269
          assert(result.interval > minInterval && result.interval <= 1800 && result.min === 60)
          return `${result.counts} | ${result.peers.map((peer) => peer.split(' ')[1]).join(' ')}`
        },
        scrape: (...hashes) => encoding.scrape(setup.port, hashes),
      }
      const expectedJson = JSON.stringify(expected)
      const byCode = (all: string, code: string) => all.replaceAll(`: ${code}"`, `: ${QUERY_CODES[code]}"`)
      const wanted =
        encoding === queryEncoding ? Object.keys(QUERY_CODES).reduce(byCode, expectedJson) : expectedJson
      assert.deepEqual(JSON.parse(JSON.stringify(await run(client, setup))), JSON.parse(wanted))
    })
