// Fuzz targets for blocklists, announces on the peer port, relayed SOCKS5 datagrams and port mapping
// responses.

import { Blocklist } from '@skep/agent/network/blocklist.ts'
import { decodeUdpFrame } from '@skep/agent/network/socks.ts'
import { announceResponse } from '@skep/agent/peer/self-tracker.ts'
import { decodePcpResponse, encodeNatPmpMap, encodePcpMap } from '@skep/wire/net/pcp.ts'
import {
  decodeConnectionServices,
  decodeSsdpLocation,
  elementNumber,
  encodeSoapRequest,
} from '@skep/wire/net/upnp.ts'
import { strictAnnounceReply } from '@skep/wire/tracker/http-tracker.ts'
import { mutateBytes } from './mutate.ts'
import { defineTarget, type FuzzTarget } from './parsers.ts'

const BLOCKLIST = Buffer.from('# list\n10.0.0.0/8\nA: b-c:001.002.003.004-1.2.3.9\nfd00::/8\n::1-::2\n')
const ANNOUNCE_REQUEST = Buffer.from(
  'GET /announce?port=1&info_hash=%ab%CDef HTTP/1.1\r\nHost: 10.0.0.1:6881\r\n\r\n',
)
/** Relayed datagrams from an IPv4 address, a host name and an IPv6 address. */
const UDP_FRAMES = [
  '000000010a0000011ae1aabb',
  '0000000303612e621ae1aabb',
  `00000004${'20'.repeat(16)}1ae1aabb`,
].map((hex) => Buffer.from(hex, 'hex'))

export function networkTargets(): FuzzTarget[] {
  return [
    defineTarget('blocklists', (random, keep) => {
      const text = Buffer.from(mutateBytes(random, BLOCKLIST, 300)).toString()
      keep(text)
      const blocklist = new Blocklist(text)
      if (text.split('\n').includes('10.0.0.0/8') && !blocklist.contains('10.1.2.3'))
        throw new Error('another line has hidden a valid one')
    }),
    defineTarget('announces on the peer port', (random, keep) => {
      const request = Buffer.from(mutateBytes(random, ANNOUNCE_REQUEST, 300)).toString('latin1')
      keep(request)
      const response = announceResponse(request, () => true)
      const body = response.subarray(response.indexOf('\r\n\r\n') + 4)
      if (body.length > 0 && strictAnnounceReply(body).kind !== 'announce')
        throw new Error('the response is invalid')
    }),
    defineTarget('SOCKS5 datagrams', (random, keep) => {
      const frame = Buffer.from(mutateBytes(random, random.pick(UDP_FRAMES), 300))
      keep(frame)
      const datagram = decodeUdpFrame(frame)
      if (datagram !== null && !frame.subarray(frame.length - datagram.bytes.length).equals(datagram.bytes))
        throw new Error('the data is not the end of the frame')
    }),
  ]
}

const ROUTER = '192.168.1.1'
const LOCATION = `http://${ROUTER}:5000/root.xml`
const SERVICE_TYPE = 'urn:schemas-upnp-org:service:WANIPConnection:1'
const MAPPING = { transport: 'TCP', internalPort: 6881, externalPort: 6881, lifetimeSeconds: 60 } as const

/** A response has nearly the layout of its request, with the high bit of the opcode set. */
const PCP_RESPONSES = [
  encodePcpMap(MAPPING, '192.168.1.2', new Uint8Array(12)).with(1, 129),
  Uint8Array.of(0, 130, 0, 0, ...encodeNatPmpMap(MAPPING)),
  Uint8Array.of(0, 128, 0, 0, 0, 0, 0, 1, 11, 0, 0, 2),
]
const UPNP_RESPONSES = [
  `HTTP/1.1 200 OK\r\nST: urn:schemas-upnp-org:device:InternetGatewayDevice:1\r\nLOCATION: ${LOCATION}\r\n\r\n`,
  `<root><URLBase>${LOCATION}</URLBase><service><serviceType>${SERVICE_TYPE}</serviceType>` +
    `<controlURL>//${ROUTER}/ctl</controlURL></service></root>`,
  encodeSoapRequest(SERVICE_TYPE, 'AddAnyPortMappingResponse', { NewReservedPort: 40_000 }),
].map((text) => new TextEncoder().encode(text))

/** Responses of a router. No accepted URL may point to another host. */
export function portMappingTargets(): FuzzTarget[] {
  return [
    defineTarget('PCP and NAT-PMP responses', (random, keep) => {
      const bytes = mutateBytes(random, random.pick(PCP_RESPONSES), 1100)
      keep(bytes)
      const response = decodePcpResponse(bytes)
      if (response?.error && response.mapping) throw new Error('an error response grants a mapping')
    }),
    defineTarget('UPnP responses', (random, keep) => {
      const bytes = mutateBytes(random, random.pick(UPNP_RESPONSES), 4000)
      keep(bytes)
      const text = new TextDecoder().decode(bytes)
      const controlUrls = decodeConnectionServices(text, LOCATION).map(({ controlUrl }) => controlUrl)
      for (const url of [decodeSsdpLocation(bytes, ROUTER) ?? LOCATION, ...controlUrls])
        if (!url.startsWith('http://') || new URL(url).hostname !== ROUTER) throw new Error(`accepted ${url}`)
      if (!(elementNumber(text, 'NewReservedPort', 65_535) <= 65_535))
        throw new Error('accepted an invalid port')
    }),
  ]
}
