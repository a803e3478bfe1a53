// Tests how multicast DNS responses are assembled into services, clusters and third-party trackers.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { DnsMessage, DnsRecord } from '@skep/wire/net/dns.ts'
import { groupByCluster } from './browsing.ts'
import { type Advertisement, recordsOf } from './records.ts'
import { ServiceResolver } from './resolver.ts'

const TYPES = ['_skep._tcp.local', '_bittorrent-tracker._udp.local']
const response = (answers: readonly DnsRecord[]): DnsMessage => ({
  id: 1,
  response: true,
  truncated: false,
  questions: [],
  authorities: [],
  additionals: [],
  answers,
})
const CLUSTER = '0123456789abcdef0123456789abcdef'
const replica = (name: string, txt: readonly string[], address = '10.0.0.1'): Advertisement => ({
  instance: name,
  host: name.toLowerCase(),
  addresses: [address],
  services: [{ type: '_bittorrent-tracker._udp', port: 6969, txt }],
})

test('missing records are queried until the service is resolved', () => {
  const resolver = new ServiceResolver(TYPES)
  const records = recordsOf(replica('R1', ['a=1', 'A=2']))
  const some = (...types: string[]): DnsRecord[] => records.filter(({ type }) => types.includes(type))
  const missing = (): string[] => resolver.missingQuestions().map(({ name, type }) => `${name} ${type}`)
  assert.ok(resolver.addResponse(response(some('PTR'))))
  const name = 'R1._bittorrent-tracker._udp.local'
  assert.deepEqual(missing(), [`${name} SRV`, `${name} TXT`])
  resolver.addResponse(response(some('SRV', 'TXT')))
  assert.deepEqual([missing(), resolver.services()], [['r1.local A', 'r1.local AAAA'], []])
  resolver.addResponse(response(some('A')))
  assert.deepEqual(missing(), [])
  const [found] = resolver.services()
  assert.deepEqual([found!.instance, found!.port, found!.addresses], ['R1', 6969, ['10.0.0.1']])
  assert.deepEqual([...found!.txt], [['a', '1']], 'the first value of a repeated key wins')
  assert.equal(resolver.addResponse(response(records)), false, 'known records are not reported as new')
})

test('replicas are grouped by cluster, other trackers are listed alone, and control characters are filtered', () => {
  const resolver = new ServiceResolver(TYPES)
  const own = (name: string, address: string): string[] => [
    ...[`cluster=${CLUSTER}`, `name=${name}`, `udp=udp://${address}:6969/announce`],
    `http=http://${address}/\u001b[2J`,
  ]
  for (const advertisement of [
    replica('R1', own('r1', '10.0.0.1')),
    replica('R2', own('r2', '10.0.0.2'), '10.0.0.2'),
    replica('Other\u001b[2J', ['cluster=none'], '10.0.0.3'),
  ])
    resolver.addResponse(response(recordsOf(advertisement)))
  const from = ['10.0.0.9']
  assert.deepEqual(groupByCluster(resolver.services(), from), [
    {
      cluster: CLUSTER,
      leader: '',
      leaderId: 0,
      members: ['r1', 'r2'],
      from,
      announceList: [['udp://10.0.0.1:6969/announce'], ['udp://10.0.0.2:6969/announce']],
    },
    {
      cluster: '',
      leader: '',
      leaderId: 0,
      members: ['Other??2J'],
      from,
      announceList: [['udp://10.0.0.3:6969/announce']],
    },
  ])
})

test('the number of stored records is bounded', () => {
  const resolver = new ServiceResolver(TYPES)
  for (let i = 0; i < 300; i++) resolver.addResponse(response(recordsOf(replica(`R${i}`, [`n=${i}`]))))
  assert.ok(resolver.services().length < 300)
})
