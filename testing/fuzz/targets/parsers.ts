// The fuzz target type, and in-process targets for the tracker and wire parsers. Each run generates one
// seeded input. A target fails by throwing. Most do not check what the parser returns.

import { createHash } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { mergeLayers } from '@skep/runtime/options/layers.ts'
import type { Random } from '@skep/testing/sim/random.ts'
import { accessListParser } from '@skep/tracker/admin/access/info-hash-list.ts'
import { OPTION_TABLE } from '@skep/tracker/config/table.ts'
import { AnnounceQuery, ScrapeQuery } from '@skep/tracker/frontend/http/announce/query.ts'
import { parseProxyPreamble } from '@skep/tracker/frontend/http/proxy-protocol.ts'
import {
  checkResponseToFuzzedDatagram,
  createFuzzFixture,
} from '@skep/tracker/frontend/udp/fixtures/packet-bench.ts'
import { parsePeersFile } from '@skep/tracker/main-thread/startup/peers-file.ts'
import { type Bencode, decode, type Encodable, encode } from '@skep/wire/bittorrent/bencode.ts'
import { decodePeers } from '@skep/wire/bittorrent/compact.ts'
import { readMetainfo } from '@skep/wire/bittorrent/metainfo.ts'
import { clientAddressOf, parseAddress } from '@skep/wire/net/client-address.ts'
import { parseNetworks } from '@skep/wire/net/network.ts'
import { NetworkSet } from '@skep/wire/net/network-set.ts'
import { mappedAddress, ProxyHeader, writeProxyV2, writeSpp } from '@skep/wire/net/proxy-header.ts'
import { encodeScrapeReply } from '@skep/wire/tracker/fixtures/http-tracker.ts'
import { decodeRequest } from '@skep/wire/tracker/fixtures/udp-tracker.ts'
import {
  announceQuery,
  decodeAnnounceReply,
  decodeScrapeReply,
  encodeAnnounceReply,
} from '@skep/wire/tracker/http-tracker.ts'
import { decodeUdpResponse, encodeUdpResponse, type UdpResponse } from '@skep/wire/tracker/udp-tracker.ts'
import { mutateBytes, mutateLatin1, mutateText, randomBytes, validRequests } from './mutate.ts'

/** Maximum size of a generated datagram. */
const MAX_DATAGRAM_BYTES = 1600
const MAX_TEXT_LENGTH = 9000

export type FuzzTarget = {
  readonly name: string
  /** Generates and runs one input. If it throws or rejects, `last` holds that input. */
  run(random: Random): unknown
  last: Uint8Array | string
}

export function defineTarget(
  name: string,
  run: (random: Random, keep: (made: Uint8Array | string) => void) => unknown,
): FuzzTarget {
  const made: FuzzTarget = {
    name,
    last: '',
    run: (random) =>
      run(random, (bytes) => {
        made.last = bytes
      }),
  }
  return made
}

/**
 * Returns a target that feeds datagrams through the tracker's UDP packet handler, backed by a real peer
 * table.
 */
export function packetTarget(): FuzzTarget {
  const fuzz = createFuzzFixture()
  let pool: Uint8Array[] = []
  let uses = 0
  return defineTarget('BEP 15 packets', (random, keep) => {
    if (uses++ % 1024 === 0) pool = validRequests(random, 0n)
    const base = pool[random.below(pool.length)]!
    const body =
      random.below(8) === 0
        ? randomBytes(random, random.below(200))
        : mutateBytes(random, base, MAX_DATAGRAM_BYTES)
    const bytes = new Uint8Array(body.length + 1)
    bytes[0] = random.below(256)
    bytes.set(body, 1)
    keep(bytes)
    checkResponseToFuzzedDatagram(fuzz, bytes)
  })
}

const validInputGenerators = {
  announce: (random: Random): string =>
    announceQuery({
      infoHash: randomBytes(random, 20),
      peerId: randomBytes(random, 20),
      port: 1 + random.below(65535),
      uploaded: 0,
      downloaded: random.below(1000),
      left: random.below(1000),
      event: 'started',
      numwant: random.below(100),
    } as Parameters<typeof announceQuery>[0]),
  config: (random: Random): string =>
    [
      'udp-port: 6969',
      'host: [127.0.0.1, "::1"]',
      'memory: 64MiB',
      'interval: 30m',
      'allow-private-ips: auto',
      `name: r${random.below(9)}`,
    ]
      .filter(() => random.below(3) > 0)
      .join('\n'),
  list: (random: Random): string =>
    Array.from({ length: random.below(5) }, () => Buffer.from(randomBytes(random, 20)).toString('hex')).join(
      '\n# c\n',
    ),
}

/** Returns a UDP tracker request prefixed with a PROXY protocol or Simple Proxy Protocol header. */
function randomRequestWithProxyHeader(random: Random): Uint8Array {
  const out = new Uint8Array(200)
  const v4 = random.below(2) === 0
  const client = mappedAddress(v4 ? '192.0.2.1' : '2001:db8::1')!
  const group = mappedAddress(v4 ? '239.192.69.69' : 'ff15::efc0:4545')!
  const arrived = random.below(2) === 0 ? null : random.nextUint32()
  const head =
    random.below(2) === 0
      ? writeProxyV2(out, 0, client, 6881, group, 5556, arrived)
      : writeSpp(out, 0, client, 0, 6881, group, 0, 5556)
  const request = validRequests(random, 1n)[0]!.subarray(0, 100)
  const line = `PROXY ${v4 ? 'TCP4 192.0.2.1 203.0.113.5' : 'TCP6 2001:db8::1 ::ffff:1.2.3.4'} 6881 6969\r\n`
  if (random.below(3) === 0) return Buffer.concat([Buffer.from(line), request])
  out.set(request, head)
  return out.subarray(0, head + request.length)
}

export function proxyHeaderTarget(): FuzzTarget {
  const header = new ProxyHeader()
  return defineTarget('proxy headers', (random, keep) => {
    const bytes = mutateBytes(random, randomRequestWithProxyHeader(random), MAX_DATAGRAM_BYTES)
    keep(bytes)
    const length = header.read(bytes, 0, bytes.length)
    if (length > bytes.length) throw new Error(`a header of ${length} bytes in ${bytes.length}`)
    const preamble = parseProxyPreamble(Buffer.from(bytes))
    if (bytes[0] !== 'P'.charCodeAt(0) || typeof preamble === 'string') return
    if (preamble.bytesAfterHeader.length !== bytes.length - length)
      throw new Error('TCP and UDP disagree on the length of a PROXY v1 header')
  })
}

/** Returns a target that checks that nothing that a client puts in X-Forwarded-For changes its address. */
export function forwardedForTarget(): FuzzTarget {
  const trusted = new NetworkSet().load(parseNetworks(['10.0.0.0/8', 'fd00::/8']))
  const [proxy, client] = [parseAddress('10.0.0.1')!, parseAddress('192.0.2.1')!]
  const valid = Buffer.from('8.8.8.8:1, [2001:db8::1]:2, fe80::1%eth0, ::ffff:10.0.0.2, fd00::1, 10.0.0.3')
  return defineTarget('X-Forwarded-For', (random, keep) => {
    const bytes = mutateBytes(random, valid, MAX_DATAGRAM_BYTES)
    keep(bytes)
    const claim = Buffer.from(bytes).toString('latin1')
    clientAddressOf(proxy, claim, trusted)
    for (const found of [
      clientAddressOf(client, claim, trusted),
      clientAddressOf(proxy, `${claim}, 192.0.2.1, fd00::2`, trusted),
    ])
      if (found?.bencodedExternalIp !== client.bencodedExternalIp) throw new Error('the claim was trusted')
  })
}

const EDGE_VALUES: readonly Encodable[] = [
  0,
  1,
  -1,
  2,
  2 ** 53 - 1,
  2n ** 64n - 1n,
  '',
  'p',
  [],
  [[]],
  {},
  { '': {} },
]

/**
 * Returns a target for .torrent files. It mutates the bytes, or replaces one value and keeps the bencoding
 * valid.
 */
export function metainfoTarget(): FuzzTarget {
  const good = ['v1', 'v2', 'hybrid'].map((name) =>
    readFileSync(new URL(`../../../lib/wire/testdata/metainfo/${name}.torrent`, import.meta.url)),
  )
  const hash = (name: string, bytes: Uint8Array): Uint8Array => createHash(name).update(bytes).digest()
  return defineTarget('.torrent files', (random, keep) => {
    let bytes: Uint8Array = good[random.below(good.length)]!
    if (random.below(3) === 0) bytes = mutateBytes(random, bytes, MAX_TEXT_LENGTH)
    else {
      const whole = (decode(bytes) as { value: Bencode }).value
      let at = whole as Map<string, Encodable>
      for (;;) {
        const key = [...at.keys()][random.below(at.size)]!
        const next = at.get(key)
        if (next instanceof Map && next.size > 0 && random.below(6) > 0) at = next
        else {
          at.set(key, EDGE_VALUES[random.below(EDGE_VALUES.length)]!)
          break
        }
      }
      bytes = encode(whole)
    }
    keep(bytes)
    readMetainfo(bytes, hash)
  })
}

export function parserTargets(): FuzzTarget[] {
  const query = new AnnounceQuery()
  const scrape = new ScrapeQuery()
  const bencoded = (random: Random): Uint8Array => {
    const peers = [{ address: '10.0.0.1', port: 6881 }]
    const responses = [
      () => encode({ a: [1, 'x', { b: new Uint8Array(3) }], c: -5 }),
      () =>
        encodeScrapeReply({ kind: 'scrape', files: [] } as unknown as Parameters<
          typeof encodeScrapeReply
        >[0]),
      () =>
        encodeAnnounceReply({
          kind: 'announce',
          interval: 1800,
          complete: 1,
          incomplete: 1,
          peers,
        } as unknown as Parameters<typeof encodeAnnounceReply>[0]),
    ]
    return mutateBytes(random, tryAll(responses, random), MAX_TEXT_LENGTH)
  }
  const responses: UdpResponse[] = [
    { kind: 'connect', transactionId: 1, connectionId: 5n },
    {
      kind: 'announce',
      transactionId: 1,
      intervalSeconds: 1,
      leechers: 1,
      seeders: 1,
      peers: [{ address: '10.0.0.1', port: 5 }],
    },
    { kind: 'scrape', transactionId: 1, counts: [{ seeders: 1, completed: 2, leechers: 3 }] },
    { kind: 'error', transactionId: 1, message: 'no' },
  ]
  return [
    defineTarget('BEP 15 requests, BEP 41 options', (random, keep) => {
      const pool = validRequests(random, BigInt(random.nextUint32()))
      const bytes = mutateBytes(random, pool[random.below(pool.length)]!, MAX_DATAGRAM_BYTES)
      keep(bytes)
      decodeRequest(bytes)
    }),
    defineTarget('BEP 15 responses', (random, keep) => {
      const bytes = mutateBytes(random, encodeUdpResponse(responses[random.below(4)]!, 4), MAX_DATAGRAM_BYTES)
      keep(bytes)
      decodeUdpResponse(bytes, random.below(2) === 0 ? 4 : 6)
      decodePeers(bytes, random.below(2) === 0 ? 4 : 6)
    }),
    defineTarget('query strings', (random, keep) => {
      const text = mutateLatin1(random, validInputGenerators.announce(random), MAX_TEXT_LENGTH)
      keep(text)
      query.parse(text, 0, text.length)
      scrape.parse(text, 0, text.length)
    }),
    defineTarget('bencode', (random, keep) => {
      const bytes = random.below(4) === 0 ? randomBytes(random, random.below(200)) : bencoded(random)
      keep(bytes)
      decode(bytes)
      decodeAnnounceReply(bytes)
      decodeScrapeReply(bytes)
    }),
    defineTarget('configuration files', (random, keep) => {
      const text = mutateText(random, validInputGenerators.config(random), MAX_TEXT_LENGTH)
      keep(text)
      mergeLayers(OPTION_TABLE, { flags: new Map(), environment: {}, file: { path: 'fuzz.yaml', text } })
    }),
    defineTarget('access lists', (random, keep) => {
      const text = mutateText(random, validInputGenerators.list(random), MAX_TEXT_LENGTH)
      keep(text)
      Array.from(accessListParser(text))
    }),
  ].concat(peersFileTarget())
}

const PEERS_FILE_JSON =
  '["10.0.0.1:5560", {"name": "r1", "address": "[fd00::1]:5560"}, {"address": "r2.example:5560"}]'

function peersFileTarget(): FuzzTarget {
  return defineTarget('peers files', (random, keep) => {
    const text = mutateText(random, PEERS_FILE_JSON, MAX_TEXT_LENGTH)
    keep(text)
    try {
      parsePeersFile(text, 'p')
    } catch (error) {
      // An error that names the file is an expected rejection. Any other error is a bug.
      if (!/^peers file p: ./.test((error as Error).message)) throw error
    }
  })
}

/** Calls a random generator, and falls back to the first one if it throws. */
function tryAll(generators: readonly (() => Uint8Array)[], random: Random): Uint8Array {
  try {
    return generators[random.below(generators.length)]!()
  } catch {
    return generators[0]!()
  }
}
