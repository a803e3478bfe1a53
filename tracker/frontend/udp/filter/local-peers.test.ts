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
import { credentialKeys, findCredentialByName } from '../../../swarm/credentials/credentials.ts'
import { clusterVersionEntry, settingsEntry } from '../../../swarm/entries/entry.ts'
import { Table } from '../../../swarm/peers/table.ts'
import { ALLOW, changeAccess } from '../../../swarm/table/access.ts'
import { MAX_CLUSTER_VERSION } from '../../../swarm/table/cluster-version.ts'
import { publicationRecord } from '../../../swarm/table/publications.ts'
import { encodePasskey } from '../../auth/passkey.ts'
import {
  connectionIdOf,
  connectRequest,
  createWorker,
  describeResponses,
  describeSppResponses,
  GROUP,
  withProxyV2Header,
} from '../proxied-worker.case.ts'

const LAN_PEER = '192.168.1.5'
const LSD = { to: LSD_GROUP_4, port: 6771, arrivedMs: 9999 }

function setUp(lsd = true) {
  const w = createWorker()
  w.replica.propose(clusterVersionEntry(MAX_CLUSTER_VERSION, [1, 2, 3, 4]))
  w.replica.propose(settingsEntry({ lsd, allowPrivate: 'auto' }))
  const table = new Table(w.replica.store)
  const publish = (n: number, isPrivate: boolean): void => {
    const metadata = { name: 'x', sizeBytes: 1n, pieceLengthBytes: 0, filesCount: 0, byToken: false }
    table.publish(publicationRecord(hashFromNumber(n), { ...metadata, private: isPrivate }), 0)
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
  /** Announces a discovered peer as the sidecar does. Returns the number of responses. */
  const announceDiscovered = (client: string, n: number, event = EVENT_NONE) =>
    announce(client, n, { key: 0xb14, event }, LSD).length
  /** Returns the counts and peers that another client receives. */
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
  return { ...w, publish, announce, announceDiscovered, seen: describeSwarm }
}

test('a discovered peer joins and leaves the swarm of a public torrent', () => {
  const w = setUp()
  w.publish(1, false)
  assert.equal(w.announceDiscovered(LAN_PEER, 1), 1)
  assert.equal(w.seen(1), `0 seeders, 1 leechers: ${LAN_PEER}`)
  assert.equal(w.announceDiscovered(LAN_PEER, 1, EVENT_STOPPED), 1)
  assert.equal(w.seen(1), '0 seeders, 0 leechers: ')
})

test('returns a discovered private address only to private clients', () => {
  const w = setUp()
  w.publish(1, false)
  w.announceDiscovered(LAN_PEER, 1)
  assert.equal(w.seen(1, '10.1.2.3'), `0 seeders, 1 leechers: ${LAN_PEER}`)
  assert.equal(w.seen(1, '5.6.7.8'), '0 seeders, 1 leechers: ')
})

test('ignores discovered peers while the lsd setting is off and for private or unknown torrents', () => {
  const off = setUp(false)
  off.publish(1, false)
  assert.equal(off.announceDiscovered(LAN_PEER, 1), 0)
  assert.equal(off.count('lsdRefused'), 1)
  const w = setUp()
  w.publish(2, true)
  assert.deepEqual([w.announceDiscovered(LAN_PEER, 2), w.announceDiscovered(LAN_PEER, 3)], [0, 0])
  assert.equal(w.count('lsdRefused'), 2)
  assert.equal(w.seen(2), '0 seeders, 0 leechers: ')
})

test('accepts discovered peers for an allow-listed torrent unless it is published as private', () => {
  const w = setUp()
  const hashes = new Int32Array(Uint8Array.from([...hashFromNumber(3), ...hashFromNumber(4)]).buffer)
  changeAccess(w.replica.store, ALLOW, 'replace', 0, hashes)
  w.publish(4, true)
  assert.deepEqual(
    [w.announceDiscovered(LAN_PEER, 3), w.announceDiscovered(LAN_PEER, 4), w.announceDiscovered(LAN_PEER, 5)],
    [1, 0, 0],
  )
  assert.equal(w.seen(3), `0 seeders, 1 leechers: ${LAN_PEER}`)
})

test("a peer's own announce takes precedence over Local Service Discovery of that peer, before or after", () => {
  const w = setUp()
  w.publish(1, false)
  w.announce(LAN_PEER, 1, { event: EVENT_STARTED, left: 0n })
  assert.deepEqual(
    [w.announceDiscovered(LAN_PEER, 1), w.announceDiscovered(LAN_PEER, 1, EVENT_STOPPED)],
    [0, 0],
  )
  assert.equal(w.seen(1), `1 seeders, 0 leechers: ${LAN_PEER}`)
  const other = '192.168.1.6'
  assert.equal(w.announceDiscovered(other, 1), 1)
  w.announce(other, 1, { key: 2, event: EVENT_STARTED, left: 0n })
  assert.equal(w.announceDiscovered(other, 1, EVENT_STOPPED), 0)
  assert.equal(w.seen(1).split(':')[0], '2 seeders, 0 leechers')
})

test('ignores scrapes addressed to the Local Service Discovery multicast group', () => {
  const w = setUp()
  const connectionId = connectionIdOf(
    w.exchange(withProxyV2Header(connectRequest(1), { client: LAN_PEER, ...LSD })),
  )
  const scrape = encodeRequest({
    kind: 'scrape',
    connectionId,
    transactionId: 2,
    infoHashes: [hashFromNumber(1)],
  })
  assert.deepEqual(describeResponses(w.exchange(withProxyV2Header(scrape, { client: LAN_PEER, ...LSD }))), [])
  assert.deepEqual(describeResponses(w.exchange(withProxyV2Header(scrape, { client: LAN_PEER }))), [
    'scrape 2',
  ])
})

test('with required passkeys, accepts multicast announces that have one and rejects discovered peers', () => {
  const w = setUp()
  w.publish(1, false)
  const spare = new Uint8Array(64).fill(3)
  w.replica.propose(addCredentialEntry({ kind: 'passkey', name: 'ada', madeSeconds: 1, mark: 1, spare }))
  w.replica.propose(settingsEntry({ lsd: true, passkeys: 'required' }))
  w.clock[0]! += 1000
  const { generation, passkeyKey } = credentialKeys(w.replica.store)
  const { number } = findCredentialByName(w.replica.store, 'passkey', 'ada')!
  const passkey = encodePasskey({ key: passkeyKey!, generation, number, expirySeconds: 0, infoHash: null })
  const exchange = (url: string): string => {
    const more = { event: EVENT_STARTED, urlData: Buffer.from(url) }
    const [sent] = w.announce(LAN_PEER, 1, more, { to: GROUP, arrivedMs: w.clock[0]! })
    return describeSppResponses([sent!])[0]!.split(' ').at(-2)!
  }
  assert.deepEqual([exchange('/announce'), exchange(`/announce?t=${passkey}`)], ['error', 'announce'])
  assert.equal(w.announceDiscovered('192.168.1.6', 1), 0)
  assert.equal(w.count('lsdRefused'), 1)
})
