// Tests TLS on the same port as plain HTTP, with real handshakes: all protocols, redirects, and certificate
// rotation.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect as connectHttp2 } from 'node:http2'
import { Agent, type RequestOptions, request } from 'node:https'
import { connect, type Socket } from 'node:net'
import { type TestContext, test } from 'node:test'
import { type ConnectionOptions, createSecureContext, type TLSSocket, connect as tlsConnect } from 'node:tls'
import { MAX_EVENTS_PER_ITERATION } from '@skep/native/tcp.ts'
import { createCertificateAuthority } from '@skep/runtime/tls/certificate-authority.ts'
import type { Certificate } from '@skep/runtime/tls/certificates.ts'
import { externalIpText } from '@skep/wire/tracker/fixtures/http-tracker.ts'
import { strictAnnounceReply } from '@skep/wire/tracker/http-tracker.ts'
import { WebSocket } from 'ws'
import { announceCount } from '../../announce/fixtures/counts.ts'
import {
  announce,
  get,
  type HttpTestOptions,
  rawGetRequest,
  sendRaw,
  setUp,
  statusCodesIn,
  testAnnounceQuery,
  waitUntil,
} from './fixtures/client.ts'
import type { TlsOptions } from './server.ts'

const certificateAuthority = createCertificateAuthority('Skep test', 2)
const ca = certificateAuthority.pair.cert

function issueTestCertificate(name: string): Certificate {
  const pem = certificateAuthority.issue({ names: [name, '127.0.0.1'], days: 1 })
  return { pem, missingIssuer: '', names: '', validFrom: 0, expiresAt: 0, context: createSecureContext(pem) }
}

/** Starts a front end with TLS. The result includes a function that replaces the certificate. */
async function setUpTls(t: TestContext, tls: Partial<TlsOptions> = {}, http: HttpTestOptions = {}) {
  const certificate = { value: issueTestCertificate('first') }
  const options: TlsOptions = { mode: 'optional', hsts: false, certificate, ...tls }
  const setup = await setUp(t, { ...http, tls: options })
  return { ...setup, replaceCertificate: (name: string) => (certificate.value = issueTestCertificate(name)) }
}

/** Runs a test with the handshakes on the main thread, and again with all connections lent to a worker. */
function testOnBothThreads(
  name: string,
  run: (t: TestContext, start: typeof setUpTls) => Promise<void>,
): void {
  test(name, (t) => run(t, setUpTls))
  test(`${name}, with a worker`, async (t) => {
    let counters = (): Record<string, number> => ({})
    await run(t, async (_, tls, http) => {
      const tlsWorkers = { forcedCount: 1, readLimit: () => 0, onError: assert.ifError }
      const setup = await setUpTls(t, tls, { ...http, tlsWorkers })
      counters = () => setup.frontEnd.counters()
      await waitUntil(() => counters().tlsWorkersNow === 1)
      return setup
    })
    assert.equal(counters().tlsLent, counters().tls)
  })
}

type HttpsResult = {
  status: number
  headers: NodeJS.Dict<string | string[]>
  body: Buffer
  certificateName: string
}

/** Sends a GET over HTTPS. The result includes the common name of the server's certificate. */
function getHttps(port: number, path: string, options: RequestOptions = {}): Promise<HttpsResult> {
  return new Promise((resolve, reject) => {
    request({ host: '127.0.0.1', port, path, ca, agent: false, ...options }, (response) => {
      const chunks: Buffer[] = []
      const certificateName = String((response.socket as TLSSocket).getPeerCertificate().subject?.CN)
      response.on('data', (chunk: Buffer) => chunks.push(chunk))
      response.on('end', () =>
        resolve({
          status: response.statusCode!,
          headers: response.headers,
          body: Buffer.concat(chunks),
          certificateName,
        }),
      )
    })
      .on('error', reject)
      .end()
  })
}

async function connectTls(port: number, options: ConnectionOptions = {}): Promise<TLSSocket> {
  const socket = tlsConnect({ host: '127.0.0.1', port, ca, ...options })
  await once(socket, 'secureConnect')
  return socket
}

testOnBothThreads(
  'serves HTTP and HTTPS on one port, and clients of both see the same swarm',
  async (t, setUpTls) => {
    const { port, frontEnd } = await setUpTls(t)
    await announce({ port }, 1)
    const reply = strictAnnounceReply((await getHttps(port, `/announce?${testAnnounceQuery(2)}`)).body)
    assert(reply.kind === 'announce')
    assert.deepEqual(reply.peers, [{ address: '127.0.0.1', port: 7001 }])
    const { announce: urls } = JSON.parse((await getHttps(port, '/stats')).body.toString())
    assert.deepEqual(urls.slice(1), [
      `https://127.0.0.1:${port}/announce`,
      `wss://127.0.0.1:${port}/announce`,
    ])
    assert.equal(frontEnd.counters().tls, 2)
  },
)

testOnBothThreads('supports HTTP/2 and WebSockets over TLS', async (t, setUpTls) => {
  const taken: string[] = []
  const { port } = await setUpTls(
    t,
    {},
    {
      webSockets: (socket, { path }) => {
        taken.push(path)
        socket.end('HTTP/1.1 400 Bad Request\r\n\r\n')
      },
    },
  )
  const session = connectHttp2(`https://127.0.0.1:${port}`, { ca })
  t.after(() => session.destroy())
  const stream = session.request({ ':path': `/announce?${testAnnounceQuery(1)}` })
  const [chunk] = (await once(stream, 'data')) as [Buffer]
  assert.equal(strictAnnounceReply(chunk).kind, 'announce')
  assert.equal(session.alpnProtocol, 'h2')
  const socket = new WebSocket(`wss://127.0.0.1:${port}/announce`, { ca })
  await once(socket, 'error')
  assert.deepEqual(taken, ['/announce'])
})

testOnBothThreads('chooses HTTP/1.1 for a client that offers both versions', async (t, setUpTls) => {
  const { port } = await setUpTls(t)
  const socket = tlsConnect({ host: '127.0.0.1', port, ca, ALPNProtocols: ['h2', 'http/1.1'] })
  await once(socket, 'secureConnect')
  const { alpnProtocol } = socket
  socket.destroy()
  assert.equal(alpnProtocol, 'http/1.1')
})

testOnBothThreads(
  'uses a replaced certificate for new connections and keeps existing connections open',
  async (t, setUpTls) => {
    const { port, replaceCertificate } = await setUpTls(t)
    const agent = new Agent({ keepAlive: true, maxSockets: 1 })
    t.after(() => agent.destroy())
    const session = connectHttp2(`https://127.0.0.1:${port}`, { ca })
    t.after(() => session.destroy())
    await once(session, 'connect')
    assert.equal((await getHttps(port, '/livez', { agent })).certificateName, 'first')
    replaceCertificate('second')
    assert.equal((await getHttps(port, '/livez')).certificateName, 'second')
    assert.equal((await getHttps(port, '/livez', { agent })).certificateName, 'first')
    const [headers] = await once(session.request({ ':path': '/livez' }), 'response')
    assert.equal(headers[':status'], 200)
  },
)

test('redirects plaintext requests to HTTPS when TLS is required', async (t) => {
  const { port, frontEnd } = await setUpTls(t, { mode: 'required', hsts: true })
  const path = `/announce?${testAnnounceQuery(1)}`
  const sent = await get(port, path)
  assert.equal(sent.status, 307)
  assert.equal(sent.headers.location, `https://127.0.0.1:${port}${path}`)
  assert.match(sent.body.toString(), /TLS is required/)
  assert.equal(sent.headers['access-control-allow-origin'], '*', 'a web page can follow the redirect')
  // HSTS must not be sent without TLS (RFC 6797, section 7.2).
  assert.equal(sent.headers['strict-transport-security'], undefined)
  assert.match(String((await getHttps(port, '/')).headers['strict-transport-security']), /^max-age=\d+$/)
  // An encoded CRLF in the path must not inject a header into the redirect response.
  const split = await sendRaw(port, rawGetRequest('/a%0d%0aSet-Cookie:%20b'))
  assert.match(split, /\r\nLocation: https:\/\/t\/a%0D%0ASet-Cookie:%20b\r\n/)
  assert.deepEqual(statusCodesIn(await sendRaw(port, 'GET / HTTP/1.1\r\nHost: <x>\r\n\r\n')), [400])
  const session = connectHttp2(`http://127.0.0.1:${port}`)
  t.after(() => session.destroy())
  const [headers] = await once(session.request({ ':path': path }), 'response')
  assert.equal(headers[':status'], 307)
  // RPCs over loopback need no TLS, because an agent on the same machine registers its torrents that way.
  const call = '/skep.tracker.v1.Tracker/Scrape'
  const json = { headers: { 'Content-Type': 'application/json' }, method: 'POST' }
  const own = await get(port, call, { ...json, body: JSON.stringify({ infoHashes: ['01'.repeat(20)] }) })
  assert.deepEqual([own.status, JSON.parse(own.body.toString()).swarms.length], [200, 1])
  assert.equal(frontEnd.counters().refusedPlain, 4)
  assert.equal(announceCount(frontEnd), 0)
})

testOnBothThreads(
  'accepts a PROXY protocol header from a trusted proxy before TLS and before plain HTTP',
  async (t, setUpTls) => {
    const { port, frontEnd } = await setUpTls(t, { mode: 'optional' }, { trustedProxies: ['127.0.0.0/8'] })
    const v1 = (address: string) => Buffer.from(`PROXY TCP4 ${address} 203.0.113.5 6881 8168\r\n`)
    const v2 = Buffer.from(
      '0d0a0d0a000d0a515549540a 21 11 000c 08080808 cb007105 1ae1 15b4'.replaceAll(' ', ''),
      'hex',
    )
    const announceRequest = (n: number, headers = '') =>
      rawGetRequest(`/announce?${testAnnounceQuery(n)}`, `${headers}Connection: close\r\n`)
    const ipOf = async (socket: Socket, n: number, headers = ''): Promise<string> => {
      socket.write(announceRequest(n, headers))
      const data = Buffer.concat(await Array.fromAsync(socket as AsyncIterable<Buffer>))
      const reply = strictAnnounceReply(data.subarray(data.indexOf('\r\n\r\n') + 4))
      assert(reply.kind === 'announce', JSON.stringify(reply))
      return String(externalIpText(reply.externalIp!))
    }
    const connectWithProxyHeader = async (...head: Buffer[]): Promise<Socket> => {
      const socket = connect(port, '127.0.0.1')
      await once(socket, 'connect')
      for (const piece of head) {
        await new Promise((resolve) => socket.write(piece, resolve))
        // Client and server share the event loop. After two iterations the server has read this fragment.
        for (let turn = 0; turn < 2; turn++) await new Promise((resolve) => setImmediate(resolve))
      }
      return socket
    }
    assert.equal(await ipOf(await connectWithProxyHeader(v1('8.8.4.4')), 1), '8.8.4.4')
    assert.equal(await ipOf(await connectWithProxyHeader(v2.subarray(0, 9), v2.subarray(9)), 2), '8.8.8.8')
    const inner = tlsConnect({ socket: await connectWithProxyHeader(v2), ca, host: '127.0.0.1' })
    await once(inner, 'secureConnect')
    assert.equal(await ipOf(inner, 3), '8.8.8.8')
    // The chain continues with X-Forwarded-For only if the PROXY header names a trusted address.
    const forwardedFor = 'X-Forwarded-For: 1.1.1.1, 9.9.9.9\r\n'
    assert.equal(await ipOf(await connectWithProxyHeader(v1('127.0.0.7')), 6, forwardedFor), '9.9.9.9')
    assert.equal(await ipOf(await connectWithProxyHeader(v1('8.8.4.4')), 7, forwardedFor), '8.8.4.4')
    // Without a PROXY header, X-Forwarded-For is required. A malformed header closes the connection.
    assert.match(await sendRaw(port, announceRequest(4)), /X-Forwarded-For/)
    assert.equal(await sendRaw(port, `PROXY TCP4 invalid\r\n${announceRequest(5)}`), '')
    await waitUntil(() => frontEnd.counters().connectionsNow === 0)
  },
)

testOnBothThreads(
  'keeps serving after a client rejects the certificate or sends a malformed handshake',
  async (t, setUpTls) => {
    const { port, frontEnd } = await setUpTls(t)
    const untrusting = tlsConnect({ host: '127.0.0.1', port })
    await assert.rejects(once(untrusting, 'secureConnect'), /unable to verify|self.signed/)
    const malformed = connect(port, '127.0.0.1')
    malformed.on('error', () => {}).write(Buffer.from([0x16, 0xff, 0xff, 0xff, 0xff, ...Array(99).fill(1)]))
    await once(malformed, 'close')
    await waitUntil(() => frontEnd.counters().tlsFailed! >= 1 && frontEnd.counters().connectionsNow === 0)
    assert.equal((await getHttps(port, '/livez')).status, 200)
  },
)

test('serves an established connection during a flood of handshakes', async (t) => {
  const { port } = await setUpTls(t)
  const first = await connectTls(port)
  let done = 0
  const many = Array.from({ length: 24 }, async () => {
    const socket = await connectTls(port)
    done++
    return socket
  })
  await waitUntil(() => done > 0)
  first.write(rawGetRequest(`/scrape?info_hash=${'%01'.repeat(20)}`))
  const [data] = (await once(first, 'data')) as [Buffer]
  assert.match(data.toString(), /^HTTP\/1\.1 200/)
  assert(done < many.length, 'the request waited for all handshakes')
  for (const socket of await Promise.all(many)) socket.destroy()
  first.destroy()
})

test('takes waiting handshakes from the accept queue faster than other connections', async (t) => {
  const { port, frontEnd } = await setUpTls(t, {}, { maxConnections: 10_000 })
  const sockets = Array.from({ length: 100 }, () => connect(port, '127.0.0.1').on('error', () => {}))
  for (const socket of sockets) socket.write(Buffer.of(0x16))
  let acceptedCount = 0
  let largestBatch = 0
  await waitUntil(() => {
    const { connections } = frontEnd.counters()
    largestBatch = Math.max(largestBatch, connections! - acceptedCount)
    acceptedCount = connections!
    return acceptedCount === sockets.length
  })
  for (const socket of sockets) socket.destroy()
  assert(largestBatch > MAX_EVENTS_PER_ITERATION, `at most ${largestBatch} per event loop iteration`)
})

test('responds with 400 to a TLS handshake when no certificate is configured', async (t) => {
  const { port } = await setUp(t)
  const socket = connect(port, '127.0.0.1')
  socket.write(Buffer.from([0x16, 3, 1, 0, 5, 1, 2, 3, 4, 5]))
  const [data] = (await once(socket, 'data')) as [Buffer]
  assert.match(data.toString(), /^HTTP\/1\.1 400/)
  socket.destroy()
})
