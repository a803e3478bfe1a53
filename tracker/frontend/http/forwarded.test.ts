// Tests X-Forwarded-For from a trusted proxy: the response to the client, and which address is stored. Each
// case runs on the fast and the slow path.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { Agent, get as httpGet } from 'node:http'
import { buffer } from 'node:stream/consumers'
import { test } from 'node:test'
import { externalIpText } from '@skep/wire/tracker/fixtures/http-tracker.ts'
import { strictAnnounceReply } from '@skep/wire/tracker/http-tracker.ts'
import { announceCount } from '../../announce/fixtures/counts.ts'
import { trust } from '../../threads/fixtures/trusted-proxies.ts'
import { announce, get, scrape, setUp, testAnnounceQuery, twentyBytesFilledWith } from './fixtures/client.ts'

const { port, frontEnd: front } = await setUp(null, { trustedProxies: ['127.0.0.0/8', '10.0.0.0/8'] })

/**
 * Extra headers that make a request go through the tracker's own parser (fast path) or node:http (slow path).
 */
const HEADERS_BY_PARSER_PATH = { 'fast path': {}, 'slow path': { Upgrade: 'h2c' } } as const

const unusableForwardedForCases: readonly (readonly [string, Record<string, string | string[]>])[] = [
  ['no header at all', {}],
  ['an empty header', { 'X-Forwarded-For': '' }],
  ['unknown', { 'X-Forwarded-For': 'unknown' }],
  ['an obfuscated name', { 'X-Forwarded-For': '_hidden' }],
  ['unknown after an address', { 'X-Forwarded-For': '8.8.8.8, unknown' }],
  ['unknown after an address, in two headers', { 'X-Forwarded-For': ['8.8.8.8', 'unknown'] }],
  ['unknown before a trusted hop', { 'X-Forwarded-For': '8.8.8.8, unknown, 10.1.1.1' }],
  ['an empty entry after an address', { 'X-Forwarded-For': '8.8.8.8, ' }],
  ['a name', { 'X-Forwarded-For': 'client.example' }],
  ['an invalid port', { 'X-Forwarded-For': '8.8.8.8:port' }],
  ['brackets without an IPv6 address', { 'X-Forwarded-For': '[8.8.8.8]' }],
  ['text after brackets', { 'X-Forwarded-For': '[2606:4700::1]x' }],
  ['only unsupported forwarding headers', { Forwarded: 'for=8.8.8.8', 'X-Real-IP': '8.8.8.8' }],
]
for (const [variant, headers] of Object.entries(HEADERS_BY_PARSER_PATH)) {
  for (const [name, forwarded] of unusableForwardedForCases)
    test(`${variant}: rejects a proxied announce with an unusable X-Forwarded-For and stores no peer: ${name}`, async () => {
      const infoHash = twentyBytesFilledWith(40)
      for (const claim of ['', '&ip=9.9.9.9', '&ipv4=9.9.9.9', '&ipv6=2606:4700::9']) {
        const options = { headers: { ...headers, ...forwarded } as Record<string, string> }
        const { status, body } = await get(
          port,
          `/announce?${testAnnounceQuery(1, { infoHash })}${claim}`,
          options,
        )
        const reply = strictAnnounceReply(body)
        assert.equal(status, 200)
        assert(reply.kind === 'failure', JSON.stringify(reply))
        assert.match(reply.reason, /proxy .*X-Forwarded-For/)
      }
      assert.deepEqual((await scrape(port, infoHash)).files.get('28'.repeat(20)), {
        complete: 0,
        downloaded: 0,
        incomplete: 0,
      })
    })

  test(`${variant}: serves a scrape without X-Forwarded-For, because it needs no address`, async () => {
    const { status } = await get(port, `/scrape?info_hash=${'%28'.repeat(20)}`, { headers })
    assert.equal(status, 200)
  })

  const usable: readonly (readonly [string, string | string[], string])[] = [
    ['one address', '8.8.4.4', '8.8.4.4'],
    ['an address that the client claims is ignored', '1.1.1.1, 8.8.4.4', '8.8.4.4'],
    ['a malformed address that the client claims is ignored', 'unknown, <x>, 8.8.4.4, 10.1.1.1', '8.8.4.4'],
    ['several headers', ['1.1.1.1', '8.8.4.4', '10.1.1.1'], '8.8.4.4'],
    ['a port', '8.8.4.4:1234', '8.8.4.4'],
    ['IPv6', '2606:4700::1', '2606:4700::1'],
    ['IPv6 with a port', '[2606:4700::1]:1234', '2606:4700::1'],
  ]
  for (const [name, value, peer] of usable)
    test(`${variant}: uses the forwarded address and ignores addresses in the query: ${name}`, async () => {
      const overrides = { infoHash: twentyBytesFilledWith(41), numwant: 0 }
      const options = { headers: { ...headers, 'X-Forwarded-For': value } as Record<string, string> }
      const reply = await announce({ port }, 1, overrides, options)
      assert.equal(externalIpText(reply.externalIp!), peer)
      const claimed = await get(
        port,
        `/announce?${testAnnounceQuery(1, overrides)}&ip=9.9.9.9&ipv6=2606:4700::9`,
        options,
      )
      const second = strictAnnounceReply(claimed.body)
      assert(second.kind === 'announce')
      assert.equal(externalIpText(second.externalIp!), peer)
    })
}

test('counts announces with an unusable X-Forwarded-For header', () => {
  assert.equal(
    announceCount(front, 'no_client_address'),
    Object.keys(HEADERS_BY_PARSER_PATH).length * unusableForwardedForCases.length * 4,
  )
})

for (const [variant, headers] of Object.entries(HEADERS_BY_PARSER_PATH))
  test(`${variant}: only announces cause the warning about a missing X-Forwarded-For`, async (t) => {
    const { port, forwardingWarnings } = await setUp(t, { trustedProxies: ['127.0.0.1'] })
    const warningsAfter = async (path: string): Promise<number> => {
      for (let i = 0; i < 5; i++) await get(port, path, { headers })
      return forwardingWarnings.warnings().length
    }
    for (const path of [
      '/',
      '/readyz',
      '/livez',
      '/metrics',
      '/stats',
      '/announce',
      `/scrape?info_hash=${'a'.repeat(20)}`,
    ])
      assert.equal(await warningsAfter(path), 0, path)
    assert.equal(await warningsAfter(`/announce?${testAnnounceQuery(1)}`), 1)
  })

test('a change of the trusted networks applies to an open connection', async (t) => {
  const { port, frontEnd, trustedProxies } = await setUp(t, { trustedProxies: ['127.0.0.1'] })
  const agent = new Agent({ keepAlive: true })
  t.after(() => agent.destroy())
  const addresses: unknown[] = []
  for (const networks of [['127.0.0.1'], [], ['127.0.0.1']]) {
    trust(networks, trustedProxies)
    const request = { port, agent, path: `/announce?${testAnnounceQuery(1)}`, host: '127.0.0.1' }
    const [response] = await once(
      httpGet({ ...request, headers: { 'X-Forwarded-For': '8.8.8.8' } }),
      'response',
    )
    const reply = strictAnnounceReply(await buffer(response))
    assert(reply.kind === 'announce')
    addresses.push(externalIpText(reply.externalIp!))
  }
  assert.deepEqual(addresses, ['8.8.8.8', '127.0.0.1', '8.8.8.8'])
  assert.equal(frontEnd.counters().connections, 1)
})
