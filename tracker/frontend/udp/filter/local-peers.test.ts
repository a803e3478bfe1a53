// Tests the peers that the sidecar announces after discovering them through Local Service Discovery (BEP 14):
// which are accepted, and what happens when they announce themselves.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { hashFromNumber } from '@skep/testing/harness/udp-client.ts'
import { LSD_GROUP_4 } from '@skep/wire/bittorrent/lsd.ts'
import {
  decodeUdpResponse,
  EVENT_NONE,
  EVENT_STARTED,
  EVENT_STOPPED,
  encodeRequest,
} from '@skep/wire/tracker/udp-tracker.ts'
import { addCredentialEntry } from '../../../swarm/credentials/credential-entry.ts'
import { findCredentialByName, readSigningKeys } from '../../../swarm/credentials/credentials.ts'
import { clusterVersionEntry, settingsEntry } from '../../../swarm/entries/entry.ts'
import { TableWriter } from '../../../swarm/peers/table.ts'
import { ALLOW_LIST, changeAccessList } from '../../../swarm/table/access.ts'
import { MAX_CLUSTER_VERSION } from '../../../swarm/table/cluster-version.ts'
import { encodePublicationRecord } from '../../../swarm/table/publications.ts'
import { encodePasskey } from '../../auth/passkey.ts'
import {
  connectionIdOf,
  connectRequest,
  createProxiedWorker,
  describeResponses,
  describeSppResponses,
  MULTICAST_GROUP,
  withProxyV2Header,
} from '../proxied-worker.case.ts'

const LAN_PEER_ADDRESS = '192.168.1.5'
const LSD_PROXY_HEADER_FIELDS = { to: LSD_GROUP_4, port: 6771, arrivedMs: 9999 }

function setUp(lsd = true) {
  const w = createProxiedWorker()
  w.replica.applyEntry(clusterVersionEntry(MAX_CLUSTER_VERSION, [1, 2, 3, 4]))
  w.replica.applyEntry(settingsEntry({ lsd, allowPrivate: 'auto' }))
  const table = new TableWriter(w.replica.store)
  const publish = (n: number, isPrivate: boolean): void => {
    const metadata = { name: 'x', sizeBytes: 1n, pieceLengthBytes: 0, filesCount: 0, hadWriteToken: false }
    table.applyPublication(encodePublicationRecord(hashFromNumber(n), { ...metadata, private: isPrivate }), 0)
  }
  const announce = (
    client: string,
    n: number,
    more: { key?: number; event?: number; left?: bigint; urlData?: Uint8Array },
    from = {},
  ) => {
    const connectionId = connectionIdOf(w.exchange(withProxyV2Header(connectRequest(1), { client })))
    const request = encodeRequest({
      kind: 'announce',
      connectionId,
      transactionId: 9,
      infoHash: hashFromNumber(n),
      downloaded: 0n,
      uploaded: 0n,
      ip: 0,
      numWant: 50,
      peerId: hashFromNumber(77),
      port: 6881,
      urlData: new Uint8Array(0),
      key: 1,
      event: EVENT_NONE,
      left: 1n,
      ...more,
    })
    const now = w.exchange(withProxyV2Header(request, { client, ...from }))
    return [...now, ...w.commit()]
  }
  /**
   * Announces a peer found by Local Service Discovery, as the multicast sidecar does. Returns the response
   * count.
   */
  const announceDiscovered = (client: string, n: number, event = EVENT_NONE) =>
    announce(client, n, { key: 0xb14, event }, LSD_PROXY_HEADER_FIELDS).length
  /**
   * Announces as another client, and returns the seeder count, leecher count and peers in its response as
   * text.
   */
  const describeSwarm = (n: number, client = '192.168.1.99'): string => {
    const [sent] = announce(client, n, { key: 5, event: EVENT_STOPPED })
    assert.ok(sent !== undefined)
    const [again] = announce(client, n, { key: 5, event: EVENT_STARTED })
    const response = decodeUdpResponse(again!.bytes, 4)
    assert.ok(response.kind === 'announce')
    const peers = response.peers.map(({ address }) => address).join(' ')
    announce(client, n, { key: 5, event: EVENT_STOPPED })
    return `${response.seeders} seeders, ${response.leechers - 1} leechers: ${peers}`
  }
  return { ...w, publish, announce, announceDiscovered, describeSwarm }
}

test('a peer found by Local Service Discovery joins and leaves the swarm of a public torrent', () => {
  const w = setUp()
  w.publish(1, false)
  assert.equal(w.announceDiscovered(LAN_PEER_ADDRESS, 1), 1)
  assert.equal(w.describeSwarm(1), `0 seeders, 1 leechers: ${LAN_PEER_ADDRESS}`)
  assert.equal(w.announceDiscovered(LAN_PEER_ADDRESS, 1, EVENT_STOPPED), 1)
  assert.equal(w.describeSwarm(1), '0 seeders, 0 leechers: ')
})

test('returns a LAN peer found by Local Service Discovery only to clients with private IP addresses', () => {
  const w = setUp()
  w.publish(1, false)
  w.announceDiscovered(LAN_PEER_ADDRESS, 1)
  assert.equal(w.describeSwarm(1, '10.1.2.3'), `0 seeders, 1 leechers: ${LAN_PEER_ADDRESS}`)
  assert.equal(w.describeSwarm(1, '5.6.7.8'), '0 seeders, 1 leechers: ')
})

test('ignores peers found by Local Service Discovery while the lsd setting is off and for private or unknown torrents', () => {
  const off = setUp(false)
  off.publish(1, false)
  assert.equal(off.announceDiscovered(LAN_PEER_ADDRESS, 1), 0)
  assert.equal(off.count('lsdRefused'), 1)
  const w = setUp()
  w.publish(2, true)
  assert.deepEqual(
    [w.announceDiscovered(LAN_PEER_ADDRESS, 2), w.announceDiscovered(LAN_PEER_ADDRESS, 3)],
    [0, 0],
  )
  assert.equal(w.count('lsdRefused'), 2)
  assert.equal(w.describeSwarm(2), '0 seeders, 0 leechers: ')
})

test('accepts peers found by Local Service Discovery for an allow-listed torrent unless it is published as private', () => {
  const w = setUp()
  const hashes = new Int32Array(Uint8Array.from([...hashFromNumber(3), ...hashFromNumber(4)]).buffer)
  changeAccessList(w.replica.store, ALLOW_LIST, 'replace', 0, hashes)
  w.publish(4, true)
  assert.deepEqual(
    [
      w.announceDiscovered(LAN_PEER_ADDRESS, 3),
      w.announceDiscovered(LAN_PEER_ADDRESS, 4),
      w.announceDiscovered(LAN_PEER_ADDRESS, 5),
    ],
    [1, 0, 0],
  )
  assert.equal(w.describeSwarm(3), `0 seeders, 1 leechers: ${LAN_PEER_ADDRESS}`)
})

test("a peer's own announce takes precedence over Local Service Discovery of that peer, before or after", () => {
  const w = setUp()
  w.publish(1, false)
  w.announce(LAN_PEER_ADDRESS, 1, { event: EVENT_STARTED, left: 0n })
  assert.deepEqual(
    [w.announceDiscovered(LAN_PEER_ADDRESS, 1), w.announceDiscovered(LAN_PEER_ADDRESS, 1, EVENT_STOPPED)],
    [0, 0],
  )
  assert.equal(w.describeSwarm(1), `1 seeders, 0 leechers: ${LAN_PEER_ADDRESS}`)
  const other = '192.168.1.6'
  assert.equal(w.announceDiscovered(other, 1), 1)
  w.announce(other, 1, { key: 2, event: EVENT_STARTED, left: 0n })
  assert.equal(w.announceDiscovered(other, 1, EVENT_STOPPED), 0)
  assert.equal(w.describeSwarm(1).split(':')[0], '2 seeders, 0 leechers')
})

test('ignores scrapes addressed to the Local Service Discovery multicast group', () => {
  const w = setUp()
  const connectionId = connectionIdOf(
    w.exchange(
      withProxyV2Header(connectRequest(1), { client: LAN_PEER_ADDRESS, ...LSD_PROXY_HEADER_FIELDS }),
    ),
  )
  const scrape = encodeRequest({
    kind: 'scrape',
    connectionId,
    transactionId: 2,
    infoHashes: [hashFromNumber(1)],
  })
  assert.deepEqual(
    describeResponses(
      w.exchange(withProxyV2Header(scrape, { client: LAN_PEER_ADDRESS, ...LSD_PROXY_HEADER_FIELDS })),
    ),
    [],
  )
  assert.deepEqual(describeResponses(w.exchange(withProxyV2Header(scrape, { client: LAN_PEER_ADDRESS }))), [
    'scrape 2',
  ])
})

test('with required passkeys, accepts a multicast announce that has a passkey and rejects peers found by Local Service Discovery', () => {
  const w = setUp()
  w.publish(1, false)
  const initialSigningKeyBytes = new Uint8Array(64).fill(3)
  w.replica.applyEntry(
    addCredentialEntry({
      kind: 'passkey',
      name: 'ada',
      createdAtSeconds: 1,
      proposalId: 1,
      initialSigningKeyBytes,
    }),
  )
  w.replica.applyEntry(settingsEntry({ lsd: true, passkeys: 'required' }))
  w.clock[0]! += 1000
  const { generation: keyGeneration, signingKey } = readSigningKeys(w.replica.store)
  const { number } = findCredentialByName(w.replica.store, 'passkey', 'ada')!
  const passkey = encodePasskey({
    signingKey: signingKey!,
    keyGeneration,
    number,
    expirySeconds: 0,
    infoHash: null,
  })
  const exchange = (url: string): string => {
    const more = { event: EVENT_STARTED, urlData: Buffer.from(url) }
    const [sent] = w.announce(LAN_PEER_ADDRESS, 1, more, { to: MULTICAST_GROUP, arrivedMs: w.clock[0]! })
    return describeSppResponses([sent!])[0]!.split(' ').at(-2)!
  }
  assert.deepEqual([exchange('/announce'), exchange(`/announce?t=${passkey}`)], ['error', 'announce'])
  assert.equal(w.announceDiscovered('192.168.1.6', 1), 0)
  assert.equal(w.count('lsdRefused'), 1)
})
