// Tests the announce URL tiers and DNS records that `skep ctl announce-list` prints.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { create } from '@bufbuild/protobuf'
import { StatusResponseSchema } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { healthOf } from '@skep/wire/tracker/health.ts'
import { announceTiersOf, clusterUrlsOf, memberAnnounceEndpoints } from '../../admin/control/endpoints.ts'
import { dnsTxtRecordsByHost, parseAnnounceEndpoint } from './announce-list.ts'
import { formatStatusTable } from './format.ts'

const DEFAULT_ANNOUNCE_PORTS = { udpPort: 6969, httpPort: 8168 }

test('each combination of replica and protocol gets its own announce tier (BEP 12)', () => {
  const members = ['10.0.0.1:5560', '10.0.0.2:5560', 'c.example:5561'].map((address, i) => ({
    id: BigInt(i + 1),
    name: `r${i}`,
    address,
  }))
  assert.deepEqual(
    announceTiersOf(memberAnnounceEndpoints({ members, memberId: 1n }, DEFAULT_ANNOUNCE_PORTS)),
    [
      ['udp://10.0.0.1:6969/announce'],
      ['udp://10.0.0.2:6969/announce'],
      ['udp://c.example:6969/announce'],
      ['http://10.0.0.1:8168/announce'],
      ['http://10.0.0.2:8168/announce'],
      ['http://c.example:8168/announce'],
      ['ws://10.0.0.1:8168/announce'],
      ['ws://10.0.0.2:8168/announce'],
      ['ws://c.example:8168/announce'],
    ],
  )
})

test('each host name gets one DNS TXT record (BEP 34) with all of its ports', () => {
  const endpoints = ['t.example', 't.example:7000:8168', 'u.example', '192.0.2.1', '2001:db8::1'].map(
    (text) => parseAnnounceEndpoint(text, DEFAULT_ANNOUNCE_PORTS),
  )
  assert.deepEqual(
    [...dnsTxtRecordsByHost(announceTiersOf(endpoints).flat())],
    [
      ['t.example', 'BITTORRENT UDP:6969 UDP:7000 TCP:8168'],
      ['u.example', 'BITTORRENT UDP:6969 TCP:8168'],
    ],
  )
  assert.equal(
    dnsTxtRecordsByHost(announceTiersOf(endpoints, 'udp').flat()).get('u.example'),
    'BITTORRENT UDP:6969',
  )
  assert.equal(
    dnsTxtRecordsByHost(announceTiersOf(endpoints, 'http').flat()).get('u.example'),
    'BITTORRENT TCP:8168',
  )
})

test('replicas on one host get the same distinct announce ports, whichever replica reports the member list', () => {
  const members = [5560, 5570, 5580].map((port, i) => ({
    id: BigInt(i + 1),
    name: `r${i}`,
    address: `127.0.0.1:${port}`,
  }))
  const udp = [
    'udp://127.0.0.1:6969/announce',
    'udp://127.0.0.1:6979/announce',
    'udp://127.0.0.1:6989/announce',
  ]
  assert.deepEqual(
    announceTiersOf(
      memberAnnounceEndpoints({ members: members.toReversed(), memberId: 1n }, DEFAULT_ANNOUNCE_PORTS),
      'udp',
    ).flat(),
    udp,
  )
  assert.deepEqual(
    announceTiersOf(
      memberAnnounceEndpoints({ members, memberId: 2n }, { udpPort: 6979, httpPort: 8178 }),
      'udp',
    ).flat(),
    udp,
  )
})

test('URLs use https and wss when TLS is required', () => {
  const endpoint = parseAnnounceEndpoint('t0.example.org', { ...DEFAULT_ANNOUNCE_PORTS, requiresTls: true })
  assert.deepEqual(announceTiersOf([endpoint]).flat(), [
    'udp://t0.example.org:6969/announce',
    'https://t0.example.org:8168/announce',
    'wss://t0.example.org:8168/announce',
  ])
})

test('parses host names and IP addresses with optional ports, and rejects malformed ones', () => {
  const url = (text: string): string =>
    announceTiersOf([parseAnnounceEndpoint(text, DEFAULT_ANNOUNCE_PORTS)], 'udp')[0]![0]!
  assert.equal(url('t0.example.org'), 'udp://t0.example.org:6969/announce')
  assert.equal(url('192.0.2.1:7000:7001'), 'udp://192.0.2.1:7000/announce')
  assert.equal(url('2001:db8::1'), 'udp://[2001:db8::1]:6969/announce')
  assert.equal(url('[2001:db8::1]:7000:7001'), 'udp://[2001:db8::1]:7000/announce')
  assert.equal(url('bücher.example'), 'udp://xn--bcher-kva.example:6969/announce')
  const noHosts = [
    'two names',
    't0.example.org/announce',
    'a@b',
    'a%20b',
    '999.1.1.1',
    '1.2.3',
    ':::',
    '[1:2]',
    't0,t1',
  ]
  for (const invalid of ['t0:7000', 'udp://t0', 't0:0:1', 't0:99999:1', '', ...noHosts])
    assert.throws(() => parseAnnounceEndpoint(invalid, DEFAULT_ANNOUNCE_PORTS), /invalid host/)
})

test('`skep ctl status` lists the announce URL tiers with the ports actually in use', () => {
  const statusText = (addresses: string[], udpPort: number): string =>
    formatStatusTable(
      create(StatusResponseSchema, {
        udpPort,
        httpPort: 9168,
        raft: {
          memberId: 1n,
          members: addresses.map((address, i) => ({ id: BigInt(i + 1), name: `r${i}`, address })),
        },
      }),
      healthOf(),
    )
  const lines = statusText(['10.0.0.1:5560', '10.0.0.2:5560'], 7969).split('\n').slice(-6)
  assert.deepEqual(
    lines.map((line) => line.replace(/^announce|^ /, '').trim()),
    [
      'tier 1: udp://10.0.0.1:7969/announce',
      'tier 2: udp://10.0.0.2:7969/announce',
      'tier 3: http://10.0.0.1:9168/announce',
      'tier 4: http://10.0.0.2:9168/announce',
      'tier 5: ws://10.0.0.1:9168/announce',
      'tier 6: ws://10.0.0.2:9168/announce',
    ],
  )
  assert.match(
    statusText([''], 7969),
    /announce +UDP port 7969, HTTP port 9168; for URLs, run skep ctl announce-list HOST/,
  )
  assert.doesNotMatch(statusText(['10.0.0.1:5560'], 0), /^announce/m)
})

test('lists no web UI for a member on the same host that has not reported its ports', () => {
  const members = [0, 9000, 0].map((httpPort, i) => ({
    id: BigInt(i),
    name: `r${i}`,
    address: `127.0.0.1:${5560 + i}`,
    httpPort,
  }))
  const status = create(StatusResponseSchema, { ...DEFAULT_ANNOUNCE_PORTS, raft: { members } })
  assert.deepEqual(clusterUrlsOf(status).webUiUrls, {
    r0: 'http://127.0.0.1:8168/app',
    r1: 'http://127.0.0.1:9000/app',
  })
})
