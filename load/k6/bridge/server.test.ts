// Tests the bridge's HTTP and WebSocket API against correct, misbehaving and silent trackers, and its access
// checks.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { type TestContext, test } from 'node:test'
import { WebSocket } from 'ws'
import { type Misbehavior, openTracker } from '../../generator/reference-tracker.case.ts'
import * as record from '../scripts/records.ts'
import { infoHashText } from './peers.ts'
import { type Bridge, openBridge } from './server.ts'
import type { Report } from './statistics.ts'

const TOKEN = 'a token of the tests'
const AUTH_HEADERS = { authorization: `Bearer ${TOKEN}` }
const STARTED_EVENT_BITS = 2 << 8
const NUMWANT_BITS = 50 << 16

async function openTestBridge(t: TestContext, timeoutMs = 30_000): Promise<Bridge> {
  const bridge = await openBridge(0, TOKEN, {
    seed: 7,
    timeoutMs,
    firstRetransmitDelayMs: 15_000,
    maxUnpacedRequestsInFlight: 64,
    maxRequestsPerSecond: 100_000,
    sourceAddressCount: 4,
    engine: 'auto',
    allowRemoteTrackers: false,
  })
  t.after(() => bridge.close())
  return bridge
}

async function startTestTracker(t: TestContext, lie: Misbehavior): Promise<string> {
  const one = await openTracker(lie, '127.0.0.1')
  t.after(() => one.close())
  return `udp://127.0.0.1:${one.port}/announce`
}

function bridgeUrl(bridge: Bridge, path: string, to: string): string {
  return `http://127.0.0.1:${bridge.port}${path}?to=${encodeURIComponent(to)}`
}

async function postBatch(bridge: Bridge, to: string, ...records: number[][]): Promise<Uint32Array> {
  const body = new Uint8Array(Uint32Array.from(records.flat()).buffer)
  const response = await fetch(bridgeUrl(bridge, '/batch', to), {
    method: 'POST',
    headers: AUTH_HEADERS,
    body,
  })
  if (response.status !== 200) assert.fail(await response.text())
  return new Uint32Array(await response.arrayBuffer())
}

async function fetchReport(bridge: Bridge, to: string): Promise<Report> {
  return (await (await fetch(bridgeUrl(bridge, '/report', to), { headers: AUTH_HEADERS })).json()) as Report
}

test('peers of a torrent see each other, and every request of a batch gets a response', async (t) => {
  const [bridge, to] = [await openTestBridge(t), await startTestTracker(t, 'none')]
  const first = await postBatch(bridge, to, [
    record.ANNOUNCE | STARTED_EVENT_BITS | NUMWANT_BITS,
    41,
    5,
    0,
    1,
    0,
    0,
    0,
  ])
  assert.deepEqual([first[0]! >>> 8, first[1], first[4], first[5]], [record.ANSWERED, 41, 1, 0])
  const second = await postBatch(bridge, to, [
    record.ANNOUNCE | STARTED_EVENT_BITS | NUMWANT_BITS,
    42,
    5,
    1,
    0,
    0,
    0,
    0,
  ])
  assert.deepEqual([second[0]! >>> 16, second[4], second[5]], [1, 1, 1])
  const many = [
    record.MANY_ANNOUNCES | STARTED_EVENT_BITS | (50 << 16),
    43,
    100,
    10,
    20,
    1000,
    0,
    record.WANT_ALL << 8,
  ]
  const batch = await postBatch(bridge, to, many)
  assert.deepEqual([...batch.subarray(1, 8)], [43, 1000, 0, 0, 0, 0, 0])
  assert.equal(batch[10], 1000)
  const scraped = await postBatch(bridge, to, [record.SCRAPE, 44, 5, 0, 0, 0, 0, 0])
  assert.deepEqual([scraped[1], scraped[4], scraped[5]], [44, 1, 1])
  const { counts, waits } = await fetchReport(bridge, to)
  assert.deepEqual([counts.lost, counts.violations, waits.announce.count], [0, 0, 1002])
})

for (const [lie, kind] of [
  ['foreign peer', 'foreignPeer'],
  ['duplicate peer', 'duplicatePeer'],
  ['count', 'wrongCounts'],
  ['action', 'wrongAction'],
  ['short', 'wrongLength'],
] as const satisfies readonly (readonly [Misbehavior, string])[])
  test(`counts a violation when the tracker misbehaves (${lie})`, async (t) => {
    const [bridge, to] = [await openTestBridge(t), await startTestTracker(t, lie)]
    const batch = await postBatch(bridge, to, [record.MANY_ANNOUNCES | (50 << 16), 1, 0, 0, 1, 10, 0, 0])
    assert.ok(batch[6]! > 0)
    const { tally } = await fetchReport(bridge, to)
    assert.ok(tally[kind] > 0, JSON.stringify(tally))
  })

test('counts error responses separately, and renews a rejected connection ID', async (t) => {
  const bridge = await openTestBridge(t)
  const many = [record.MANY_ANNOUNCES | (50 << 16), 1, 0, 0, 1, 100, 0, 0]
  const refusing = await startTestTracker(t, 'error')
  assert.deepEqual([...(await postBatch(bridge, refusing, many)).subarray(2, 5)], [0, 0, 100])
  assert.deepEqual((await fetchReport(bridge, refusing)).errorTexts, { 'go away': 100 })
  // This tracker rejects the connection ID of every fiftieth announce.
  const fewer = many.with(5, 60)
  assert.deepEqual(
    [...(await postBatch(bridge, await startTestTracker(t, 'stale id'), fewer)).subarray(2, 5)],
    [60, 0, 0],
  )
})

test('reports requests to a silent tracker as lost after the timeout', async (t) => {
  const [bridge, to] = [await openTestBridge(t, 100), await startTestTracker(t, 'silence')]
  const [single, batch] = await Promise.all([
    postBatch(bridge, to, [record.ANNOUNCE, 1, 0, 0, 0, 0, 0, 0]),
    postBatch(bridge, to, [record.MANY_ANNOUNCES, 2, 0, 0, 1, 500, 0, 0]),
  ])
  assert.equal((single[0]! >>> 8) & 0xff, record.LOST)
  assert.deepEqual([...batch.subarray(2, 6)], [0, 500, 0, 0])
})

test('returns responses over a WebSocket, and closes it on a malformed message', async (t) => {
  const [bridge, to] = [await openTestBridge(t), await startTestTracker(t, 'none')]
  const socket = new WebSocket(bridgeUrl(bridge, '/talk', to).replace('http', 'ws'), {
    headers: AUTH_HEADERS,
  })
  await once(socket, 'open')
  const records = [1, 2, 3].map((id) => [record.ANNOUNCE | STARTED_EVENT_BITS, id, id, 0, 0, 0, 0, 0])
  socket.send(new Uint8Array(Uint32Array.from(records.flat()).buffer))
  const ids: number[] = []
  while (ids.length < 3) {
    const [data] = (await once(socket, 'message')) as [Buffer]
    for (let from = 0; from < data.length; from += record.RECORD_BYTES) ids.push(data.readUInt32LE(from + 4))
  }
  assert.deepEqual(ids.sort(), [1, 2, 3])
  socket.send(new Uint8Array(5))
  const [code] = await once(socket, 'close')
  assert.equal(code, 1008)
})

test('rejects browsers, missing tokens, malformed records and remote trackers, each with a reason', async (t) => {
  const [bridge, to] = [await openTestBridge(t), await startTestTracker(t, 'none')]
  const refused = async (url: string, headers: Record<string, string>, body: Uint8Array<ArrayBuffer>) => {
    const response = await fetch(url, { method: 'POST', headers, body })
    return `${response.status} ${await response.text()}`
  }
  const good = new Uint8Array(record.RECORD_BYTES)
  const batch = bridgeUrl(bridge, '/batch', to)
  assert.match(
    await refused(batch, { ...AUTH_HEADERS, origin: 'https://example.org' }, good),
    /^403 browsers/,
  )
  assert.match(await refused(batch, {}, good), /^401 the token/)
  assert.match(await refused(batch, AUTH_HEADERS, new Uint8Array(33)), /^400 .*records of 32 bytes/)
  assert.match(await refused(batch, AUTH_HEADERS, good.with(0, 99)), /^400 unknown action 99/)
  const oversized = new Uint8Array((record.MAX_RECORDS + 1) * record.RECORD_BYTES)
  assert.match(await refused(batch, AUTH_HEADERS, oversized), /^413 a message may have at most/)
  assert.match(await refused(bridgeUrl(bridge, '/other', to), AUTH_HEADERS, good), /^404 /)
  const [error] = await once(new WebSocket(bridgeUrl(bridge, '/talk', to)), 'error')
  assert.match(error.message, /401/)
  const others = bridgeUrl(bridge, '/batch', 'udp://192.0.2.1:6969/announce')
  assert.match(
    await refused(others, AUTH_HEADERS, good),
    /^400 192.0.2.1 is not this machine.*--i-own-this-tracker/,
  )
})

test('info hashes depend only on the seed, so whitelists can be generated in advance', () => {
  assert.equal(infoHashText(7, 0), infoHashText(7, 0))
  assert.match(infoHashText(7, 1), /^[0-9a-f]{40}$/)
  assert.notEqual(infoHashText(7, 0), infoHashText(8, 0))
})
