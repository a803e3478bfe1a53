// Tests the requests that go to node:http: that it agrees with the fast path, that it never reads into the
// next request, and that one connection can alternate between the two.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect } from 'node:net'
import { test } from 'node:test'
import fc from 'fast-check'
import { ANNOUNCE } from './announce/tracker.ts'
import {
  bufferedBytesOf,
  hash,
  query,
  rawGetRequest,
  sendRaw,
  setUp,
  statusCodesIn,
  sweepAfter,
  waitUntil,
} from './client.case.ts'
import { headerValue } from './common/messages.ts'
import { FastPathParser } from './fast-path.ts'
import { Http1Exchange } from './http1-exchange.ts'

const { port, front } = await setUp(null)

const pieces = [
  'GET ',
  'HEAD ',
  'get ',
  '/announce?a=b',
  '/scrape?',
  '/announce',
  '/',
  'http://h/announce?c',
  '%61',
  'x',

  ' HTTP/1.1\r\n',
  ' HTTP/1.0\r\n',
  '\r\n',
  '\r\n\r\n',
  '\n',
  '\r',
  ' ',
  ':',
  '\t',
  '\0',
  '\xff',

  'Host: t\r\n',
  'host:u\r\n',
  'Connection: close\r\n',
  'Connection: keep-alive\r\n',
  'Connection: a, Close\r\n',

  'X-Forwarded-For: 1.2.3.4\r\n',
  'x-forwarded-for:5.6.7.8 \r\n',
  'Content-Length: 0\r\n',
  'Content-Length: 4\r\n',

  'Transfer-Encoding: chunked\r\n',
  'Expect: 100-continue\r\n',
  'Upgrade: h2c\r\n',
  'A.b!: c\r\n',
  'A: b\r\n',
]
const VALID_REQUESTS = [
  'GET /announce?a=b HTTP/1.0\r\n',
  'GET /announce?a=b HTTP/1.1\r\nHost: t\r\n',
  'GET /scrape?c=%61 HTTP/1.1\r\nHost: t\r\n',
]

test('node:http gives the same result for every request that the fast path accepts', async () => {
  const fastPath = new FastPathParser()
  let compared = 0
  const property = fc.asyncProperty(
    fc.constantFrom('', ...VALID_REQUESTS),
    fc.array(fc.constantFrom(...pieces), { maxLength: 8 }),
    async (start, rest) => {
      const text = `${start}${rest.join('')}\r\n`
      const exchange = new Http1Exchange((_bytes, done) => done())
      const end = exchange.readHead(text, 0)
      const { head } = exchange
      // The fast path ignores the values of unknown headers, in which Node rejects a NUL byte.
      if (!fastPath.read(text, 0) || (head === null && text.includes('\0'))) return exchange.abort()
      compared++
      assert(head !== null && exchange.complete, JSON.stringify(text))
      const close = await new Promise((done) =>
        exchange.send({ status: 200, headers: {}, body: Buffer.alloc(0) }, done),
      )
      assert.deepEqual(
        [head.method, head.path, head.query, close, headerValue(head.fields, 'x-forwarded-for'), end],
        [
          'GET',
          fastPath.kind === ANNOUNCE ? '/announce' : '/scrape',
          text.slice(fastPath.queryFrom, fastPath.queryEnd),
          fastPath.close,
          fastPath.forwardedFor,
          fastPath.next,
        ],
      )
    },
  )
  await fc.assert(property, { numRuns: 5000 })
  assert(compared > 500, `only ${compared} requests were compared`)
})

test('rejects random bytes without throwing', () => {
  fc.assert(
    fc.property(fc.uint8Array({ maxLength: 200 }), (bytes) => {
      const exchange = new Http1Exchange((_bytes, done) => done())
      exchange.readHead(`${Buffer.from(bytes).toString('latin1')}\r\n\r\n`, 0)
      assert.equal(exchange.errorStatus, 400)
      exchange.abort()
    }),
    { numRuns: 2000 },
  )
})

const SCRAPE =
  'POST /skep.tracker.v1.Tracker/Scrape HTTP/1.1\r\nHost: t\r\nContent-Type: application/json\r\n'
/** The blank line in this body is valid JSON whitespace, but looks like the end of a request. */
const BODY = `{"infoHashes":\r\n\r\n["${Buffer.from(hash(1)).toString('hex')}"]}`
const WITH_LENGTH = `Content-Length: ${BODY.length}\r\n\r\n${BODY}`
const chunkedBody = (...chunks: string[]): string =>
  `Transfer-Encoding: chunked\r\n\r\n${chunks.map((chunk) => `${chunk.length.toString(16)}\r\n${chunk}\r\n`).join('')}0\r\n`

for (const [name, request] of Object.entries({
  'a page': rawGetRequest('/livez'),
  'persistent HTTP/1.0': 'GET /livez HTTP/1.0\r\nConnection: keep-alive\r\n\r\n',
  'an unknown expectation': rawGetRequest('/livez', 'Expect: nothing\r\n'),
  'a body with Content-Length': SCRAPE + WITH_LENGTH,
  'a chunked body': `${SCRAPE}${chunkedBody(BODY.slice(0, 16), BODY.slice(16))}\r\n`,
  'a chunked body with a trailer': `${SCRAPE}${chunkedBody(BODY)}A: b\r\n\r\n`,
  'a body after 2,500 headers': SCRAPE + 'A: b\r\n'.repeat(2500) + WITH_LENGTH,
  'a body with an ignored upgrade': `${SCRAPE}Connection: Upgrade\r\nUpgrade: h2c\r\n${WITH_LENGTH}`,
}))
  test(`returns to the fast path on the same connection after ${name}`, async () => {
    const announce = (headers = '') => rawGetRequest(`/announce?${query(1)}`, headers)
    const text = announce() + request + announce() + request + announce('Connection: close\r\n')
    // Send everything at once, and then in fragments that split the blank lines.
    for (const fragments of [[text], text.split(/(?<=\r\n\r)/)]) {
      const before = front.counters()
      assert.deepEqual(statusCodesIn(await sendRaw(port, fragments)), [200, 200, 200, 200, 200])
      const after = front.counters()
      assert.equal(after.announces! - before.announces!, 3)
      assert.equal(after.slowPath! + after.calls! - before.slowPath! - before.calls!, 2)
    }
  })

test('sends 100 Continue after earlier responses and before it has the body', async () => {
  const socket = connect(port, '127.0.0.1').setEncoding('latin1')
  let received = ''
  socket.on('data', (text) => (received += text))
  socket.write(
    `${rawGetRequest('/scrape?a')}${SCRAPE}Expect: 100-continue\r\nContent-Length: ${BODY.length}\r\n\r\n`,
  )
  while (!received.includes('100 Continue')) await once(socket, 'data')
  socket.end(BODY)
  await once(socket, 'close')
  assert.deepEqual(statusCodesIn(received), [200, 100, 200])
})

test('rejects a chunked body whose data or framing is too large', async () => {
  for (const body of [`${chunkedBody(' '.repeat(20_000))}\r\n`, chunkedBody(...' '.repeat(30_000))])
    assert.deepEqual(statusCodesIn(await sendRaw(port, SCRAPE + body)), [429])
})

test('rejects a request whose client closes its sending side in the middle of the body', async () => {
  const socket = connect(port, '127.0.0.1').end(`${SCRAPE}Content-Length: 9\r\n\r\n{`)
  assert.match(Buffer.concat(await socket.toArray()).toString(), /^HTTP\/1\.1 400 /)
})

test('times out a request whose body does not arrive', async () => {
  const socket = connect(port, '127.0.0.1')
  socket.write(`${SCRAPE}Expect: 100-continue\r\nContent-Length: 9\r\n\r\n`)
  await once(socket, 'data')
  sweepAfter(front, 11_000)
  assert.match(Buffer.concat(await socket.toArray()).toString(), /^HTTP\/1\.1 408 /)
})

test('keeps an incomplete body in one buffer, however many chunks it has', () => {
  const exchange = new Http1Exchange((_bytes, done) => done())
  const text = SCRAPE + chunkedBody(...'abc', '\r\n').slice(0, -'0\r\n'.length)
  exchange.readBody(text, exchange.readHead(text, 0))
  const { request } = exchange as unknown as { request: { readableBuffer: Buffer[] } }
  assert.deepEqual(request.readableBuffer.filter(Boolean).map(String), ['abc\r\n'])
  exchange.abort()
})

test('counts parsed headers against the buffer limit until the request ends', async (t) => {
  const { port, front } = await setUp(t)
  for (const ending of ['body', 'reset']) {
    const socket = connect(port, '127.0.0.1')
    t.after(() => socket.destroy())
    socket.write(
      `${SCRAPE}${'A:\r\n'.repeat(3000)}Expect: 100-continue\r\nContent-Length: ${BODY.length}\r\n\r\n`,
    )
    await once(socket, 'data')
    assert(bufferedBytesOf(front) > 200_000)
    if (ending === 'body') socket.write(BODY)
    else socket.resetAndDestroy()
    await waitUntil(() => bufferedBytesOf(front) === 0)
  }
})
