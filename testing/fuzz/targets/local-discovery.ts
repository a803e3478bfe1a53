// Fuzz targets for what the agent receives from the local network: local service discovery (BEP 14) and DNS
// responses.

import { isIP } from 'node:net'
import { decodeDnsResponse } from '@skep/agent/network/dns.ts'
import type { Random } from '@skep/testing/sim/random.ts'
import { decodeLocalAnnounce, encodeLocalAnnounce, MAX_LSD_BYTES } from '@skep/wire/bittorrent/lsd.ts'
import dnsPacket from 'dns-packet'
import { mutateBytes } from './mutate.ts'
import { defineTarget, type FuzzTarget } from './parsers.ts'

const DNS_RESPONSE = dnsPacket.encode({
  type: 'response',
  questions: [{ name: 'a.example', type: 'A' }],
  answers: [
    { name: 'a.example', type: 'CNAME', data: 'b.example' },
    { name: 'b.example', type: 'AAAA', data: '2001:db8::1' },
    { name: 'b.example', type: 'A', data: '192.0.2.1' },
  ],
})
const INFO_HASHES = [new Uint8Array(20).fill(0xab), new Uint8Array(20)]
const LSD_ANNOUNCES = [INFO_HASHES, INFO_HASHES.slice(1)].map((infoHashes) =>
  encodeLocalAnnounce('239.192.152.143:6771', { port: 6881, infoHashes, cookie: 'fuzz' }),
)

export function localDiscoveryTargets(): FuzzTarget[] {
  return [
    defineTarget('LSD messages (BEP 14)', (random: Random, keep) => {
      const bytes = mutateBytes(random, random.pick(LSD_ANNOUNCES), MAX_LSD_BYTES + 9)
      keep(bytes)
      const read = decodeLocalAnnounce(bytes)
      if (read !== null && (read.infoHashes.length === 0 || read.port === 0))
        throw new Error('the decoded message is empty')
    }),
    defineTarget('DNS responses', (random, keep) => {
      const bytes = mutateBytes(random, Uint8Array.from(DNS_RESPONSE), 1500)
      keep(bytes)
      for (const address of decodeDnsResponse(Buffer.from(bytes))?.addresses ?? [])
        if (isIP(address) === 0) throw new Error(`${address} is not an IP address`)
    }),
  ]
}
