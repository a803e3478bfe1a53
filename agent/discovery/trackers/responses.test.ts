// Tests irregular tracker responses that other clients accept. They are sent over real sockets.

import assert from 'node:assert/strict'
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { type AddressInfo, createServer } from 'node:net'
import { type TestContext, test } from 'node:test'
import { deflateSync } from 'node:zlib'
import { encode, latin1 } from '@skep/wire/bittorrent/bencode.ts'
import type { Peer } from '@skep/wire/bittorrent/compact.ts'
import { decodeRequest } from '@skep/wire/tracker/fixtures/udp-tracker.ts'
import { decodeScrapeReply } from '@skep/wire/tracker/http-tracker.ts'
import { decodeUdpResponse, encodeUdpResponse } from '@skep/wire/tracker/udp-tracker.ts'
import { newAddressPolicy } from '../../network/address-policy.ts'
import { interpretHttpResponse } from './announce.ts'
import { PeerHostNameResolver } from './peer-names.ts'
import { openTrackers } from './trackers.ts'

const PEER = { address: '127.0.0.1', port: 7001 }

/** Announces to `url`. Resolves with the first peers, or rejects with the error that the user would see. */
function announceAndGetPeers(t: TestContext, url: string): Promise<readonly Peer[]> {
  const trackers = openTrackers({
    addressPolicy: newAddressPolicy([url]),
    announceKey: 1,
    getListenPort: () => 7002,
    userAgent: 'Skep/test',
  })
  t.after(() => trackers.stop())
  return new Promise((onPeers, reject) => {
    const torrent = trackers.addTorrent({
      peerId: new Uint8Array(20),
      infoHashes: [new Uint8Array(20)],
      tiers: [[url]],
      private: false,
      stats: () => ({ uploaded: 0, downloaded: 0, left: 1, peersWanted: 30 }),
      onPeers,
      onTrackerStatusChange() {
        const { state, message } = torrent.listTrackerStatuses()[0]!
        if (state === 'failing') reject(new Error(message))
      },
    })
  })
}

function makeResponseBody(ip: string): string {
  return latin1(encode({ interval: 60, peers: [{ ip, port: PEER.port }] }))
}

const ONE_PEER_RESPONSE_BODY = makeResponseBody(PEER.address)
const OK_STATUS_LINE = 'HTTP/1.1 200 OK\r\n'

for (const [name, response] of Object.entries({
  'a host name as ip': `${OK_STATUS_LINE}\r\n${makeResponseBody('localhost')}`,
  'header lines that end with LF only': `HTTP/1.0 200 OK\nContent-Type: text/plain\n\n${ONE_PEER_RESPONSE_BODY}`,
  'a Content-Length that is too large': `${OK_STATUS_LINE}Content-Length: 999\r\n\r\n${ONE_PEER_RESPONSE_BODY}`,
  'a newline beyond Content-Length': `${OK_STATUS_LINE}Content-Length: ${ONE_PEER_RESPONSE_BODY.length}\r\n\r\n${ONE_PEER_RESPONSE_BODY}\n`,
  'junk beyond Content-Length': `${OK_STATUS_LINE}Content-Length: ${ONE_PEER_RESPONSE_BODY.length}\r\n\r\n${ONE_PEER_RESPONSE_BODY}<html>`,
  'deflate encoding': `${OK_STATUS_LINE}Content-Encoding: deflate\r\n\r\n${latin1(deflateSync(ONE_PEER_RESPONSE_BODY))}`,
}))
  test(`an HTTP response with ${name} yields its peer`, async (t) => {
    const server = createServer((socket) => {
      socket.on('error', () => {}).once('data', () => socket.end(response, 'latin1'))
    })
    await once(server.listen(0, '127.0.0.1').unref(), 'listening')
    const peers = await announceAndGetPeers(
      t,
      `http://127.0.0.1:${(server.address() as AddressInfo).port}/announce`,
    )
    t.after(() => server.close())
    assert.deepEqual(
      peers.filter(({ address }) => address !== '::1'),
      [PEER],
    )
  })

/** Starts a UDP tracker that passes its announce responses through `alter`. Returns its URL. */
async function startUdpTracker(alter: (response: Uint8Array) => Uint8Array): Promise<string> {
  const socket = createSocket('udp4').unref()
  socket.on('message', (bytes, { port }) => {
    const { kind, transactionId } = decodeRequest(bytes) as { kind: string; transactionId: number }
    const response = encodeUdpResponse(
      kind === 'connect'
        ? { kind, transactionId, connectionId: 1n }
        : { kind: 'announce', transactionId, intervalSeconds: 60, leechers: 0, seeders: 1, peers: [PEER] },
      4,
    )
    socket.send(kind === 'connect' ? response : alter(response), port, '127.0.0.1')
  })
  await once(socket.bind(0, '127.0.0.1'), 'listening')
  return `udp://127.0.0.1:${socket.address().port}/announce`
}

test('a UDP response that ends with a truncated peer yields the complete peers before it', async (t) => {
  const url = await startUdpTracker((response) => Buffer.concat([response, Buffer.from('\n')]))
  assert.deepEqual(await announceAndGetPeers(t, url), [PEER])
})

test('the bare 8-byte header of opentracker (git 110868e) for an unlisted torrent is a refusal', async (t) => {
  const url = await startUdpTracker((response) => response.subarray(0, 8))
  await assert.rejects(announceAndGetPeers(t, url), /refused the torrent/)
})

test('the announcing peer, which opentracker (git 110868e) lists, does not count as a peer found', () => {
  const countPeers = (port: number, incomplete: number) => {
    const bytes = encode({ interval: 60, incomplete, peers: [{ ip: PEER.address, port: PEER.port }] })
    const outcome = interpretHttpResponse(
      { status: 200, retryAfterSeconds: null, bytes, serverAddress: PEER.address },
      { event: '', port, trackerEndpoint: '', onPeers() {}, onTrackerId() {}, resolvePeerHostNames: () => 0 },
    )
    return outcome.kind === 'success' && outcome.returnedPeerCount
  }
  assert.deepEqual([countPeers(PEER.port, 1), countPeers(PEER.port, 2), countPeers(7002, 1)], [0, 1, 1])
})

test('tells IPv6 peers from the IPv4 peers that bittorrent-tracker 11.2.3 returns over IPv6', () => {
  for (const [family, addresses] of [
    [4, ['203.0.113.1', '45.0.0.1', '10.0.0.1', '127.0.0.1']],
    [6, ['2001:db8::1', '::1', 'fd00::1', '200::1', '2a01::1', '5f00::1']],
  ] as const)
    for (let count = 0; count <= 50; count++) {
      const peers = Array.from({ length: count }, (_, i) => ({
        address: addresses[i % addresses.length]!,
        port: 1,
      }))
      const response = {
        kind: 'announce',
        transactionId: 1,
        intervalSeconds: 60,
        leechers: 0,
        seeders: 4,
        peers,
      } as const
      assert.deepEqual(decodeUdpResponse(encodeUdpResponse(response, family), 6, true), response)
    }
})

test('reads the scrape keys that bittorrent-tracker 11.2.3 encodes as UTF-8', () => {
  const infoHash = Buffer.alloc(20, 0xe9)
  const reply = decodeScrapeReply(Buffer.from(`d5:filesd40:${latin1(infoHash)}d8:completei3eeee`))
  assert.equal(reply.kind === 'scrape' && reply.files.get(infoHash.toHex())?.complete, 3)
})

test('peer host names from a public tracker cannot yield private addresses or queue unlimited DNS lookups', async () => {
  const names = new PeerHostNameResolver(async () => ['127.0.0.1', '10.0.0.1', '93.184.216.34'])
  const { promise, resolve } = Promise.withResolvers<readonly Peer[]>()
  const peers = Array(100).fill({ address: 'peer.example', port: 1 })
  const queued = Array.from({ length: 9 }, () =>
    names.queueHostNameLookups(peers, '93.184.216.1', new AbortController().signal, resolve),
  )
  assert.deepEqual(queued, [...Array(8).fill(32), 0])
  assert.deepEqual(await promise, [{ address: '93.184.216.34', port: 1 }])
})
