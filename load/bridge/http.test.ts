// Tests the bridge's HTTP server with split and pipelined requests, and with requests that exceed its limits.

import assert from 'node:assert/strict'
import { connect } from 'node:net'
import { text } from 'node:stream/consumers'
import { type TestContext, test } from 'node:test'
import { type Head, serveHttp } from './http.ts'

const MAX_BODY_BYTES = 100

/** Starts a server that echoes the URL and body. `heads` collects the heads passed to the router. */
async function open(t: TestContext): Promise<{ port: number; heads: Head[] }> {
  const heads: Head[] = []
  const server = await serveHttp(0, MAX_BODY_BYTES, (head) => {
    heads.push(head)
    return {
      answer: (body, reply) => setImmediate(reply, 'text/plain', Buffer.from(`${head.url} ${body}.`)),
    }
  })
  t.after(() => server.close())
  return { port: server.port, heads }
}

const post = (url: string, body: string): string =>
  `POST ${url} HTTP/1.1\r\nHost: bridge\r\nContent-Length: ${body.length}\r\n\r\n${body}`

/** Writes the segments one at a time, and returns what was received once it contains `until`. */
async function exchange(port: number, segments: readonly string[], until: string): Promise<string> {
  const socket = connect(port, '127.0.0.1').setNoDelay(true)
  let received = ''
  socket.setEncoding('latin1').on('data', (part: string) => {
    received += part
    if (received.includes(until)) socket.end()
  })
  const closed = new Promise<void>((done) => socket.once('close', () => done()))
  for (const segment of segments) {
    await new Promise<void>((done) => socket.write(segment, () => done()))
    await new Promise((done) => setImmediate(done))
  }
  await closed
  return received
}

test('responds in order to split and pipelined requests, and routes a repeated head only once', async (t) => {
  const { port, heads } = await open(t)
  const all = post('/a', 'one') + post('/a', 'two') + post('/b', 'three') + post('/a', 'four')
  for (const size of [1, 7, 50, 1000]) {
    const segments = Array.from({ length: Math.ceil(all.length / size) }, (_, i) =>
      all.slice(i * size, (i + 1) * size),
    )
    const bodies = (await exchange(port, segments, '/a four.')).match(/\/[ab] \w+\./g)
    assert.deepEqual(bodies, ['/a one.', '/a two.', '/b three.', '/a four.'])
  }
  assert.equal(heads.length, 4 * 3)
  assert.deepEqual(heads[0], {
    method: 'POST',
    url: '/a',
    headers: { host: 'bridge', 'content-length': '3' },
  })
})

test('rejects oversized, chunked and malformed requests with the matching status', async (t) => {
  const { port } = await open(t)
  const refused = async (request: string): Promise<string> => {
    const socket = connect(port, '127.0.0.1')
    socket.write(request)
    return await text(socket)
  }
  assert.match(
    await refused(post('/', 'x'.repeat(MAX_BODY_BYTES + 1))),
    /^HTTP\/1.1 413 .*at most 100 bytes\n$/s,
  )
  assert.match(await refused(`GET /${'x'.repeat(9000)}`), /^HTTP\/1.1 431 /)
  assert.match(await refused('POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n'), /^HTTP\/1.1 411 /)
  assert.match(await refused('hello\r\n\r\n'), /^HTTP\/1.1 400 /)
})
