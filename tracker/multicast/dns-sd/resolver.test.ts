// Tests how multicast DNS responses are assembled into services, clusters and third-party trackers.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { DnsMessage, DnsRecord } from '@skep/wire/net/dns.ts'
import { groupByCluster } from './browsing.ts'
import { type Advertisement, dnsRecordsOf } from './records.ts'
import { ServiceResolver } from './resolver.ts'

const SERVICE_TYPES = ['_skep._tcp.local', '_bittorrent-tracker._udp.local']
const dnsResponseWith = (answers: readonly DnsRecord[]): DnsMessage => ({
  id: 1,
  response: true,
  truncated: false,
  questions: [],
  authorities: [],
  additionals: [],
  answers,
})
const CLUSTER_ID = '0123456789abcdef0123456789abcdef'
const replicaAdvertisement = (
  name: string,
  txtStrings: readonly string[],
  address = '10.0.0.1',
): Advertisement => ({
  serviceInstanceName: name,
  host: name.toLowerCase(),
  addresses: [address],
  services: [{ type: '_bittorrent-tracker._udp', port: 6969, txtStrings }],
})

test('missing records are queried until the service is resolved', () => {
  const resolver = new ServiceResolver(SERVICE_TYPES)
  const records = dnsRecordsOf(replicaAdvertisement('R1', ['a=1', 'A=2']))
  const some = (...types: string[]): DnsRecord[] => records.filter(({ type }) => types.includes(type))
  const missing = (): string[] =>
    resolver.questionsForMissingRecords().map(({ name, type }) => `${name} ${type}`)
  assert.ok(resolver.addResponse(dnsResponseWith(some('PTR'))))
  const name = 'R1._bittorrent-tracker._udp.local'
  assert.deepEqual(missing(), [`${name} SRV`, `${name} TXT`])
  resolver.addResponse(dnsResponseWith(some('SRV', 'TXT')))
  assert.deepEqual([missing(), resolver.resolvedServices()], [['r1.local A', 'r1.local AAAA'], []])
  resolver.addResponse(dnsResponseWith(some('A')))
  assert.deepEqual(missing(), [])
  const [found] = resolver.resolvedServices()
  assert.deepEqual([found!.serviceInstanceName, found!.port, found!.addresses], ['R1', 6969, ['10.0.0.1']])
  assert.deepEqual([...found!.txtAttributes], [['a', '1']], 'the first value of a repeated key wins')
  assert.equal(resolver.addResponse(dnsResponseWith(records)), false, 'known records are not reported as new')
})

test('replicas are grouped by cluster, other trackers are listed alone, and control characters are filtered', () => {
  const resolver = new ServiceResolver(SERVICE_TYPES)
  const own = (name: string, address: string): string[] => [
    ...[`cluster=${CLUSTER_ID}`, `name=${name}`, `udp=udp://${address}:6969/announce`],
    `http=http://${address}/\u001b[2J`,
  ]
  for (const advertisement of [
    replicaAdvertisement('R1', own('r1', '10.0.0.1')),
    replicaAdvertisement('R2', own('r2', '10.0.0.2'), '10.0.0.2'),
    replicaAdvertisement('Other\u001b[2J', ['cluster=none'], '10.0.0.3'),
  ])
    resolver.addResponse(dnsResponseWith(dnsRecordsOf(advertisement)))
  const from = ['10.0.0.9']
  assert.deepEqual(groupByCluster(resolver.resolvedServices(), from), [
    {
      cluster: CLUSTER_ID,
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

test('the resolver stores a bounded number of DNS records', () => {
  const resolver = new ServiceResolver(SERVICE_TYPES)
  for (let i = 0; i < 300; i++)
    resolver.addResponse(dnsResponseWith(dnsRecordsOf(replicaAdvertisement(`R${i}`, [`n=${i}`]))))
  assert.ok(resolver.resolvedServices().length < 300)
})
