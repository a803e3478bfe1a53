// Fuzz targets for multicast input from the local link: local service discovery (BEP 14) and multicast DNS.
// Accepted messages must be well formed, and the mDNS responder's output must be encodable.

import type { Random } from '@skep/testing/sim/random.ts'
import { ServiceResolver } from '@skep/tracker/multicast/dns-sd/resolver.ts'
import { Responder } from '@skep/tracker/multicast/dns-sd/responder.ts'
import { decodeLocalAnnounce, encodeLocalAnnounce, MAX_LSD_BYTES } from '@skep/wire/bittorrent/lsd.ts'
import { type DnsMessage, decodeDns, encodeDns, labelsOf, MDNS_PORT } from '@skep/wire/net/dns.ts'
import { mutateBytes } from './mutate.ts'
import { defineTarget, type FuzzTarget } from './parsers.ts'

const SERVICE_INSTANCE_NAME = 'Skep 1._skep._tcp.local'
const DNS_RESPONSE: DnsMessage = {
  id: 0,
  response: true,
  truncated: false,
  authorities: [],
  questions: [{ name: SERVICE_INSTANCE_NAME, type: 'ANY', unicast: true }],
  answers: [
    { name: '_skep._tcp.local', type: 'PTR', target: SERVICE_INSTANCE_NAME, ttlSeconds: 4500, flush: false },
    {
      name: SERVICE_INSTANCE_NAME,
      type: 'SRV',
      port: 8168,
      target: 'skep.local',
      ttlSeconds: 120,
      flush: true,
    },
    {
      name: SERVICE_INSTANCE_NAME,
      type: 'TXT',
      strings: ['txtvers=1', 'id=1'],
      ttlSeconds: 4500,
      flush: true,
    },
  ],
  additionals: [
    { name: 'skep.local', type: 'A', address: '10.0.0.1', ttlSeconds: 120, flush: true },
    { name: 'skep.local', type: 'AAAA', address: 'fe80::1', ttlSeconds: 120, flush: true },
    { name: 'skep.local', type: 'NSEC', types: ['A', 'AAAA'], ttlSeconds: 120, flush: true },
  ],
}

const ENCODED_DNS_RESPONSE = encodeDns(DNS_RESPONSE)
const INFO_HASHES = [new Uint8Array(20).fill(0xab), new Uint8Array(20)]
const LSD_ANNOUNCES = [INFO_HASHES, INFO_HASHES.slice(1)].map((infoHashes) =>
  encodeLocalAnnounce('239.192.152.143:6771', { port: 6881, infoHashes, cookie: 'fuzz' }),
)

const ENCODED_DNS_QUERY = encodeDns({ ...DNS_RESPONSE, id: 7, response: false, answers: [], additionals: [] })
const responder = new Responder(() => 0.5)
let nowMs = 0
responder.advertise(
  {
    serviceInstanceName: 'Skep 1',
    host: 'skep',
    addresses: ['10.0.0.1'],
    services: [{ type: '_skep._tcp', port: 8168, txtStrings: ['id=1'] }],
  },
  nowMs,
)

export const localDiscoveryTargets = (): FuzzTarget[] => [
  defineTarget('LSD messages (BEP 14)', (random: Random, keep) => {
    const bytes = mutateBytes(random, random.pick(LSD_ANNOUNCES), MAX_LSD_BYTES + 9)
    keep(bytes)
    const read = decodeLocalAnnounce(bytes)
    if (read !== null && (read.infoHashes.length === 0 || read.port === 0))
      throw new Error('the decoded message is empty')
  }),
  defineTarget('multicast DNS messages', (random, keep) => {
    const bytes = mutateBytes(random, random.pick([ENCODED_DNS_RESPONSE, ENCODED_DNS_QUERY]), 9100)
    keep(bytes)
    const message = decodeDns(bytes)
    if (message === null) return
    for (const { name } of message.answers)
      if (labelsOf(name).some((label) => label === '')) throw new Error(`an empty label in ${name}`)
    new ServiceResolver(['_skep._tcp.local']).addResponse(message)
    // Advance the clock, so that the responder goes through probing, conflicts and announcements.
    nowMs += random.below(100)
    const received = { message, address: '10.0.0.9', port: random.pick([4000, MDNS_PORT]) }
    for (const outgoing of [...responder.receive(received, nowMs), ...responder.takeDueMessages(nowMs)])
      encodeDns(outgoing.message)
  }),
]
