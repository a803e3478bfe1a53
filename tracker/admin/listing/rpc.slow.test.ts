// Tests ListSwarms and WatchSwarms end to end, over each protocol and through the listing thread.
// @nightly

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect as connectHttp2 } from 'node:http2'
import { connect, type Socket } from 'node:net'
import { type TestContext, test } from 'node:test'
import {
  type ListedSwarm,
  ListSwarmsRequest_Order as Order,
  type WatchSwarmsResponse,
} from '@skep/wire/proto/gen/skep/tracker/v1/tracker_pb.js'
import { twentyBytesFilledWith, waitUntil } from '../../frontend/http/fixtures/client.ts'
import type { LocalReplicaOptions } from '../../frontend/http/fixtures/local-replica.ts'
import {
  READ_TOKEN_HEADERS,
  RPC_TRANSPORTS,
  rpcErrorOf,
  setUpService,
  WRITE_TOKEN_HEADERS,
} from '../../frontend/rpc/fixtures/service.ts'
import { encodePublicationRecord } from '../../swarm/table/publications.ts'
import { ListingThread } from './start.ts'

async function startService(t: TestContext, transport: string, local: LocalReplicaOptions = {}) {
  const errors: unknown[] = []
  let listing: ListingThread | null = null
  const setup = await setUpService(t, transport, local, {
    serveSwarmListing: (request) =>
      listing!.call(request, { identity: '', network: String(request.client?.words), isAdmin: false }),
  })
  listing = new ListingThread(setup.replica.storeBuffers, (error) => errors.push(error))
  t.after(async () => {
    await listing.stop()
    assert.deepEqual(errors, [])
  })
  return setup
}

for (const transport of Object.keys(RPC_TRANSPORTS)) {
  test(`${transport}: ListSwarms returns sorted pages, requires a token and validates its input`, async (t) => {
    const { client, publish } = await startService(t, transport)
    for (const n of [1, 2, 3, 4, 5]) await publish(n, `Part ${n}`)
    await publish(6, 'other', {}, twentyBytesFilledWith(3))
    const names: (string | undefined)[] = []
    let pageToken = ''
    do {
      const query = { pageSize: 2, pageToken, filter: 'PART', order: Order.ORDER_NAME, reverse: true }
      const { swarms, nextPageToken, totalCount } = await client.listSwarms(query, {
        headers: WRITE_TOKEN_HEADERS,
      })
      assert.equal(totalCount, 5)
      names.push(...swarms.map(({ publication }) => publication?.name))
      pageToken = nextPageToken
    } while (pageToken !== '')
    assert.deepEqual(names, ['Part 5', 'Part 4', 'Part 3', 'Part 2', 'Part 1'])
    const { swarms } = await client.listSwarms({}, { headers: READ_TOKEN_HEADERS })
    assert.deepEqual([swarms[0]!.infoHash, swarms[0]!.seeders], [twentyBytesFilledWith(3), 2])
    const readColumns = (pageToken = '') =>
      client.listSwarms({ columnPageSize: 3, pageToken }, { headers: READ_TOKEN_HEADERS })
    const { columns } = await readColumns((await readColumns()).nextPageToken)
    const rest = swarms.slice(3)
    assert.deepEqual(
      [columns!.infoHashes.toHex(), columns!.seeders, columns!.leechers, columns!.publications[1]?.name],
      [
        rest.map(({ infoHash }) => infoHash.toHex()).join(''),
        rest.map(({ seeders }) => seeders),
        rest.map(({ leechers }) => leechers),
        rest[1]!.publication!.name,
      ],
    )
    assert.match(await rpcErrorOf(client.listSwarms({})), /^Unauthenticated: listing swarms requires a token/)
    const invalid = { headers: { authorization: 'Bearer x' } }
    assert.match(await rpcErrorOf(client.listSwarms({}, invalid)), /^Unauthenticated: invalid token/)
    assert.match(await rpcErrorOf(client.watchSwarms({})[Symbol.asyncIterator]().next()), /^Unauthenticated/)
    const headers = READ_TOKEN_HEADERS
    const short = { infoHashes: [twentyBytesFilledWith(1), twentyBytesFilledWith(1).slice(1)] }
    const response = client.watchSwarms(short, { headers })[Symbol.asyncIterator]().next()
    assert.match(await rpcErrorOf(response), /^InvalidArgument: info_hashes\[1\]: /)
    assert.match(await rpcErrorOf(client.listSwarms({ pageSize: 1001 }, { headers })), /page_size/)
    assert.match(
      await rpcErrorOf(client.listSwarms({ pageToken: 'x' }, { headers })),
      /^InvalidArgument: page_token/,
    )
  })

  test(`${transport}: WatchSwarms sends the initial state, then changes and the requested peers`, async (t) => {
    const { client, publish, from } = await startService(t, transport, { storesPeerDetails: true })
    await publish(1, 'one')
    const abort = new AbortController()
    const options = { headers: READ_TOKEN_HEADERS, signal: abort.signal }
    const all = client.watchSwarms({ periodMs: 100 }, options)[Symbol.asyncIterator]()
    const some = client
      .watchSwarms({ periodMs: 100, infoHashes: [twentyBytesFilledWith(1)], peers: true }, options)
      [Symbol.asyncIterator]()
    const next = async (stream: AsyncIterator<WatchSwarmsResponse>): Promise<WatchSwarmsResponse> =>
      (await stream.next()).value!
    const begin = await next(all)
    assert.deepEqual([begin.reset, begin.swarms.map(({ seeders }) => seeders)], [true, [1]])
    assert.equal((await next(some)).peers[0]!.peers.length, 1)
    const peer = {
      infoHash: twentyBytesFilledWith(1),
      peerId: twentyBytesFilledWith(99),
      port: 7009,
      leftBytes: 5n,
      downloadedBytes: 2n ** 33n,
    }
    await client.announce(peer, { headers: from(9) })
    const after = await next(all)
    assert.deepEqual([after.reset, after.swarms.map(({ leechers }) => leechers)], [false, [1]])
    const { peers } = (await next(some)).peers[0]!
    const { $typeName: _, announcedSecondsAgo, ...found } = peers.find(({ seeder }) => !seeder)!
    assert.equal(typeof announcedSecondsAgo, 'number')
    assert.deepEqual(found, {
      peerId: twentyBytesFilledWith(99),
      address: '8.8.8.9',
      port: 7009,
      seeder: false,
      downloadedBytes: 2n ** 33n,
      leftBytes: 5n,
      uploadedBytes: 0n,
      passkeyName: '',
      client: 'unknown',
      amountsOutdated: false,
    })
    const peerId = Buffer.from('-PM0203-000000000000')
    await client.announce({ infoHash: peer.infoHash, peerId, port: 7010 }, { headers: from(10) })
    const withoutLeft = (await next(some)).peers[0]!.peers.find(({ port }) => port === 7010)!
    assert.deepEqual(
      [withoutLeft.client, withoutLeft.seeder, withoutLeft.leftBytes],
      ['P2P Media Loader 2.3', false, undefined],
    )
    await next(all)
    const ends = all.next()
    abort.abort()
    await assert.rejects(ends)
  })
}

function encodeConnectEnvelope(json: string): Buffer {
  return Buffer.from(`\0\0\0\0${String.fromCharCode(json.length)}${json}`)
}

const WATCH_REQUEST = encodeConnectEnvelope('{"periodMs":100}')

/** Starts a watch with a raw HTTP/1.1 request. */
function sendRawWatchRequest(port: number, payload = WATCH_REQUEST): Socket {
  const socket = connect(port, '127.0.0.1')
  const head = ['POST /skep.tracker.v1.Tracker/WatchSwarms HTTP/1.1', 'Host: t', 'X-Forwarded-For: 8.8.8.8']
  head.push('Authorization: Bearer reads', 'Content-Type: application/connect+json')
  socket.write(`${head.join('\r\n')}\r\nContent-Length: ${payload.length}\r\n\r\n`)
  socket.write(payload)
  return socket
}

test('WatchSwarms accepts info hashes in hexadecimal', async (t) => {
  const { port, publish } = await startService(t, 'gRPC')
  // The response contains this torrent name only if the server decodes the hexadecimal info hash.
  await publish(1, 'found by its digits')
  const socket = sendRawWatchRequest(
    port,
    encodeConnectEnvelope(`{"infoHashes":["${Buffer.from(twentyBytesFilledWith(1)).toString('hex')}"]}`),
  )
  let text = ''
  for await (const chunk of socket) {
    text += chunk
    if (/"reset":true.*\}/.test(text)) break
  }
  assert.match(text, /found by its digits/)
})

test('an idle stream ends when the client closes its side', async (t) => {
  const { port, frontEnd } = await startService(t, 'gRPC')
  const socket = sendRawWatchRequest(port)
  await once(socket, 'data')
  socket.end()
  await waitUntil(() => frontEnd.counters().connectionsNow === 0)
  const session = connectHttp2(`http://127.0.0.1:${port}`)
  const stream = session.request({
    ':method': 'POST',
    ':path': '/skep.tracker.v1.Tracker/WatchSwarms',
    authorization: 'Bearer reads',
    'content-type': 'application/connect+json',
    'x-forwarded-for': '8.8.8.8',
  })
  stream.on('error', () => {})
  stream.end(WATCH_REQUEST)
  await once(stream, 'data')
  session.destroy()
  await waitUntil(() => frontEnd.counters().connectionsNow === 0)
})

test('streams are shared between addresses, and a closed stream frees its slot immediately', async (t) => {
  const { client, from, frontEnd } = await startService(t, 'Connect in JSON over HTTP/1.1')
  const abort = new AbortController()
  const begin = (n: number) => {
    const options = { headers: { ...READ_TOKEN_HEADERS, ...from(n) }, signal: abort.signal }
    return client.watchSwarms({}, options)[Symbol.asyncIterator]().next()
  }
  await Promise.all(Array.from({ length: 64 }, () => begin(1)))
  assert.match(await rpcErrorOf(begin(1)), /^ResourceExhausted: too many watch streams: all 64 are in use/)
  assert.equal((await begin(2)).value?.reset, true)
  abort.abort()
  await waitUntil(() => frontEnd.counters().connectionsNow === 0)
  const again = new AbortController()
  const stream = client.watchSwarms(
    {},
    { headers: { ...READ_TOKEN_HEADERS, ...from(1) }, signal: again.signal },
  )
  assert.equal((await stream[Symbol.asyncIterator]().next()).value?.reset, true)
  again.abort()
})

test('updates for a stalled client are coalesced, and it gets the latest state when it resumes', async (t) => {
  const { port, replica, client, from } = await startService(t, 'gRPC')
  const swarms = 3000
  const name = (n: number) => `${n} ${'x'.repeat(240)}`
  const details = { sizeBytes: 1n, pieceLengthBytes: 0, filesCount: 0, private: false, hadWriteToken: true }
  const hashOf = (n: number) => Uint8Array.from({ length: 20 }, (_, i) => (i < 2 ? n >> (8 * i) : 7))
  const rename = async (round: number): Promise<void> => {
    for (let n = 0; n < swarms; n++)
      await replica.publish(
        encodePublicationRecord(hashOf(n), { ...details, name: name(n), sizeBytes: BigInt(round) }),
      )
  }
  await rename(1)
  const socket = sendRawWatchRequest(port)
  const chunks: Buffer[] = []
  socket.on('data', (chunk: Buffer) => chunks.push(chunk))
  await once(socket, 'data')
  socket.pause()
  // Each round of updates is 1.4 MB, so a few rounds fill the kernel buffers of the paused socket. A second
  // watcher that keeps reading shows when the server has sent each round.
  const over = new AbortController()
  const options = { headers: { ...READ_TOKEN_HEADERS, ...from(2) }, signal: over.signal }
  const reader = client.watchSwarms({ periodMs: 100 }, options)[Symbol.asyncIterator]()
  const rounds = 25
  for (let round = 2; round <= rounds; round++) {
    await rename(round)
    const isNew = (size?: bigint): boolean => size === BigInt(round)
    while (
      !(await reader.next()).value?.swarms.some((item: ListedSwarm) => isNew(item.publication?.sizeBytes))
    );
  }
  over.abort()
  socket.resume()
  const newest = `"sizeBytes":"${rounds}"`
  const seen = () => Buffer.concat(chunks).toString('latin1').split(newest).length - 1
  while (seen() < swarms) await once(socket, 'data')
  socket.destroy()
  const bytes = Buffer.concat(chunks)
  assert.ok(bytes.length < (rounds / 2) * swarms * 450, `${bytes.length} bytes received`)
})
