// Tests which responses a web page on another origin may read. request-variants.test.ts checks the same for
// every way to send an HTTP/1 request.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect } from 'node:http2'
import { test } from 'node:test'
import { get, setUp, testAnnounceQuery, waitUntil } from './fixtures/client.ts'

const ALLOW_ORIGIN = 'access-control-allow-origin'
const SCRAPE = `/scrape?info_hash=${'a'.repeat(20)}`
const ANNOUNCE = `/announce?${testAnnounceQuery(1)}`

/** Each client returns the value of Access-Control-Allow-Origin. */
const CLIENTS: Record<string, (port: number, path: string) => Promise<unknown>> = {
  'HTTP/1.1': async (port, path) => (await get(port, path)).headers[ALLOW_ORIGIN],
  'HTTP/1.1 with keep-alive': async (port, path) =>
    (await fetch(`http://127.0.0.1:${port}${path}`)).headers.get(ALLOW_ORIGIN) ?? undefined,
  'HTTP/2': async (port, path) => {
    const session = connect(`http://127.0.0.1:${port}`)
    const [headers] = await once(session.request({ ':path': path }), 'response')
    session.destroy()
    return headers[ALLOW_ORIGIN]
  },
}

for (const [name, allowedOrigin] of Object.entries(CLIENTS)) {
  test(`over ${name}, allows any origin for a scrape, but not for a full scrape, an announce or a page`, async (t) => {
    const { port } = await setUp(t, { fullScrape: true })
    for (const path of ['/scrape?', '/scrape', ANNOUNCE, '/announce?', '/stats', '/metrics']) {
      assert.equal(await allowedOrigin(port, SCRAPE), '*')
      assert.equal(await allowedOrigin(port, path), undefined, path)
    }
  })

  test(`over ${name}, allows any origin for a scrape that fails`, async (t) => {
    const { port } = await setUp(t, {}, { settings: { passkeys: 'required' } })
    for (const path of [SCRAPE, `/t/wrong${SCRAPE}`, '/scrape?info_hash=short'])
      assert.equal(await allowedOrigin(port, path), '*', path)
  })

  test(`over ${name}, allows any origin for a scrape that waits for a leader with an announce`, async (t) => {
    const { port, replica, frontEnd } = await setUp(t)
    replica.sharedState.setLeaseUntil(0)
    const origins = Promise.all([SCRAPE, ANNOUNCE].map((path) => allowedOrigin(port, path)))
    await waitUntil(() => frontEnd.counters().waited === 2)
    replica.sharedState.setLeaseUntil(Number.POSITIVE_INFINITY)
    assert.deepEqual(await origins, ['*', undefined])
  })
}
