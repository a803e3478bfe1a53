// Fuzz targets for blocklists and for the datagrams that a SOCKS5 proxy relays.

import { Blocklist } from '@skep/agent/network/blocklist.ts'
import { decodeUdpFrame } from '@skep/agent/network/socks.ts'
import { mutateBytes } from './mutate.ts'
import { defineTarget, type FuzzTarget } from './parsers.ts'

const BLOCKLIST = Buffer.from('# list\n10.0.0.0/8\nA: b-c:001.002.003.004-1.2.3.9\nfd00::/8\n::1-::2\n')
/** Relayed datagrams from an IPv4 address, a host name and an IPv6 address. */
const UDP_FRAMES = [
  '000000010a0000011ae1aabb',
  '0000000303612e621ae1aabb',
  `00000004${'20'.repeat(16)}1ae1aabb`,
].map((hex) => Buffer.from(hex, 'hex'))

export const networkTargets = (): FuzzTarget[] => [
  defineTarget('blocklists', (random, keep) => {
    const text = Buffer.from(mutateBytes(random, BLOCKLIST, 300)).toString()
    keep(text)
    const blocklist = new Blocklist(text)
    if (text.split('\n').includes('10.0.0.0/8') && !blocklist.contains('10.1.2.3'))
      throw new Error('another line has hidden a valid one')
  }),
  defineTarget('SOCKS5 datagrams', (random, keep) => {
    const frame = Buffer.from(mutateBytes(random, random.pick(UDP_FRAMES), 300))
    keep(frame)
    const datagram = decodeUdpFrame(frame)
    if (datagram !== null && !frame.subarray(frame.length - datagram.bytes.length).equals(datagram.bytes))
      throw new Error('the data is not the end of the frame')
  }),
]
