// TLS on the port of plain HTTP: all that is spoken there, over real handshakes, and certificates that are
// replaced meanwhile.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect as connectHttp2 } from 'node:http2'
import { Agent, type RequestOptions, request } from 'node:https'
import { connect, type Socket } from 'node:net'
import { type TestContext, test } from 'node:test'
import { type ConnectionOptions, createSecureContext, type TLSSocket, connect as tlsConnect } from 'node:tls'
import { makeAuthority } from '@skep/cli/authority.ts'
import type { Certificate } from '@skep/cli/certificates.ts'
import { externalIpText, strictAnnounceReply } from '@skep/wire/http-tracker.ts'
import { WebSocket } from 'ws'
import { announce, get, line, query, raw, setUp, statuses, until } from './client.case.ts'
import type { HttpOptions, TlsOptions } from './server.ts'

const authority = makeAuthority('Test', 2)
const ca = authority.pair.cert
const issue = (name: string): Certificate => {
  const pem = authority.issue({ names: [name, '127.0.0.1'], days: 1 })
  return { ...{ pem, names: '', beginsAt: 0, expiresAt: 0 }, context: createSecureContext(pem) }
}

/** `use` puts another certificate in force. */
async function secured(t: TestContext, tls: Partial<TlsOptions> = {}, http: Partial<HttpOptions> = {}) {
  const certificate = { value: issue('first') }
  const options: TlsOptions = { mode: 'optional', hsts: false, certificate, ...tls }
  const setup = await setUp(t, { ...http, tls: options })
  return { ...setup, use: (name: string) => (certificate.value = issue(name)) }
}

type Answer = { status: number; headers: NodeJS.Dict<string | string[]>; body: Buffer; shown: string }
/** By https; `shown`: whose certificate it was. */
const ask = (port: number, path: string, options: RequestOptions = {}): Promise<Answer> =>
  new Promise((resolve, reject) => {
    request({ host: '127.0.0.1', port, path, ca, agent: false, ...options }, (response) => {
      const chunks: Buffer[] = []
      const shown = String((response.socket as TLSSocket).getPeerCertificate().subject?.CN)
      response.on('data', (chunk: Buffer) => chunks.push(chunk))
      response.on('end', () =>
        resolve({
          status: response.statusCode!,
          headers: response.headers,
          body: Buffer.concat(chunks),
          shown,
        }),
      )
    })
      .on('error', reject)
      .end()
  })

const opened = async (port: number, options: ConnectionOptions = {}): Promise<TLSSocket> => {
  const socket = tlsConnect({ host: '127.0.0.1', port, ca, ...options })
  await once(socket, 'secureConnect')
  return socket
}

test('plain HTTP and TLS are spoken on one port, and peers of both find each other', async (t) => {
  const { port, front } = await secured(t)
  await announce({ port }, 1)
  const reply = strictAnnounceReply((await ask(port, `/announce?${query(2)}`)).body)
  assert(reply.kind === 'announce')
  assert.deepEqual(reply.peers, [{ address: '127.0.0.1', port: 7001 }])
  const { announce: urls } = JSON.parse((await ask(port, '/stats')).body.toString())
  assert.deepEqual(urls.slice(1), [`https://127.0.0.1:${port}/announce`, `wss://127.0.0.1:${port}/announce`])
  assert.equal(front.counters().tls, 2)
})

test('HTTP/2, WebSockets and typed calls go over TLS as they do without', async (t) => {
  const taken: string[] = []
  const { port } = await secured(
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
  const stream = session.request({ ':path': `/announce?${query(1)}` })
  const [chunk] = (await once(stream, 'data')) as [Buffer]
  assert.equal(strictAnnounceReply(chunk).kind, 'announce')
  assert.equal(session.alpnProtocol, 'h2')
  const socket = new WebSocket(`wss://127.0.0.1:${port}/announce`, { ca })
  await once(socket, 'error')
  assert.deepEqual(taken, ['/announce'])
})

test('a certificate that is replaced is shown to whoever comes then, and ends no connection', async (t) => {
  const { port, use } = await secured(t)
  const agent = new Agent({ keepAlive: true, maxSockets: 1 })
  t.after(() => agent.destroy())
  const session = connectHttp2(`https://127.0.0.1:${port}`, { ca })
  t.after(() => session.destroy())
  await once(session, 'connect')
  assert.equal((await ask(port, '/livez', { agent })).shown, 'first')
  use('second')
  assert.equal((await ask(port, '/livez')).shown, 'second')
  assert.equal((await ask(port, '/livez', { agent })).shown, 'first')
  const [headers] = await once(session.request({ ':path': '/livez' }), 'response')
  assert.equal(headers[':status'], 200)
})

test('where TLS is required, whoever comes without is sent to https', async (t) => {
  const { port, front } = await secured(t, { mode: 'required', hsts: true })
  const path = `/announce?${query(1)}`
  const sent = await get(port, path)
  assert.equal(sent.status, 307)
  assert.equal(sent.headers.location, `https://127.0.0.1:${port}${path}`)
  assert.match(sent.body.toString(), /Only TLS is spoken here/)
  // RFC 6797, 7.2: not without TLS.
  assert.equal(sent.headers['strict-transport-security'], undefined)
  assert.match(String((await ask(port, '/')).headers['strict-transport-security']), /^max-age=\d+$/)
  // Nothing of a header gets into another one.
  const split = await raw(port, line('/a%0d%0aSet-Cookie:%20b'))
  assert.match(split, /\r\nLocation: https:\/\/t\/a%0D%0ASet-Cookie:%20b\r\n/)
  assert.deepEqual(statuses(await raw(port, 'GET / HTTP/1.1\r\nHost: <x>\r\n\r\n')), [400])
  const session = connectHttp2(`http://127.0.0.1:${port}`)
  t.after(() => session.destroy())
  const [headers] = await once(session.request({ ':path': path }), 'response')
  assert.equal(headers[':status'], 307)
  // The agent beside a tracker says there what it publishes.
  const call = '/skep.tracker.v1.Tracker/Scrape'
  const json = { headers: { 'Content-Type': 'application/json' }, method: 'POST' }
  const own = await get(port, call, { ...json, body: JSON.stringify({ infoHashes: ['01'.repeat(20)] }) })
  assert.deepEqual([own.status, JSON.parse(own.body.toString()).swarms.length], [200, 1])
  assert.equal(front.counters().refusedPlain, 4)
  assert.equal(front.counters().announces, 0)
})

test('a trusted proxy of TCP says whose connection it is, before TLS and before plain HTTP', async (t) => {
  const { port, front } = await secured(t, { mode: 'optional' }, { trustedProxies: ['127.0.0.0/8'] })
  const v1 = (address: string) => Buffer.from(`PROXY TCP4 ${address} 203.0.113.5 6881 8168\r\n`)
  const v2 = Buffer.from(
    '0d0a0d0a000d0a515549540a 21 11 000c 08080808 cb007105 1ae1 15b4'.replaceAll(' ', ''),
    'hex',
  )
  const asked = (n: number) => line(`/announce?${query(n)}`, 'Connection: close\r\n')
  const ipOf = async (socket: Socket, n: number): Promise<string> => {
    socket.write(asked(n))
    const answer = Buffer.concat(await Array.fromAsync(socket as AsyncIterable<Buffer>))
    const reply = strictAnnounceReply(answer.subarray(answer.indexOf('\r\n\r\n') + 4))
    assert(reply.kind === 'announce', JSON.stringify(reply))
    return String(externalIpText(reply.externalIp!))
  }
  const introducedBy = async (...head: Buffer[]): Promise<Socket> => {
    const socket = connect(port, '127.0.0.1')
    await once(socket, 'connect')
    for (const piece of head) {
      await new Promise((resolve) => socket.write(piece, resolve))
      // Two turns of the loop that both ends share: the server has read it before the next piece is sent.
      for (let turn = 0; turn < 2; turn++) await new Promise((resolve) => setImmediate(resolve))
    }
    return socket
  }
  assert.equal(await ipOf(await introducedBy(v1('8.8.4.4')), 1), '8.8.4.4')
  assert.equal(await ipOf(await introducedBy(v2.subarray(0, 9), v2.subarray(9)), 2), '8.8.8.8')
  const inner = tlsConnect({ socket: await introducedBy(v2), ca, host: '127.0.0.1' })
  await once(inner, 'secureConnect')
  assert.equal(await ipOf(inner, 3), '8.8.8.8')
  // Who is not introduced needs the header of HTTP; what cannot be read is not guessed at.
  assert.match(await raw(port, asked(4)), /X-Forwarded-For/)
  assert.equal(await raw(port, `PROXY TCP4 nobody\r\n${asked(5)}`), '')
  await until(() => front.counters().connectionsNow === 0)
})

test('a client that does not believe the certificate, and one that sends rubbish, cost nobody else', async (t) => {
  const { port, front } = await secured(t)
  const doubting = tlsConnect({ host: '127.0.0.1', port })
  await assert.rejects(once(doubting, 'secureConnect'), /unable to verify|self.signed/)
  const rubbish = connect(port, '127.0.0.1')
  rubbish.on('error', () => {}).write(Buffer.from([0x16, 0xff, 0xff, 0xff, 0xff, ...Array(99).fill(1)]))
  await once(rubbish, 'close')
  await until(() => front.counters().tlsFailed! >= 1 && front.counters().connectionsNow === 0)
  assert.equal((await ask(port, '/livez')).status, 200)
})

test('a flood of handshakes: whoever is there already is answered in the midst of it', async (t) => {
  const { port } = await secured(t)
  const first = await opened(port)
  let done = 0
  const many = Array.from({ length: 24 }, async () => {
    const socket = await opened(port)
    done++
    return socket
  })
  await until(() => done > 0)
  first.write(line(`/scrape?info_hash=${'%01'.repeat(20)}`))
  const [answer] = (await once(first, 'data')) as [Buffer]
  assert.match(answer.toString(), /^HTTP\/1\.1 200/)
  assert(done < many.length, 'all handshakes went before it')
  for (const socket of await Promise.all(many)) socket.destroy()
  first.destroy()
})

test('without a certificate the first bytes of TLS are no HTTP, and say so', async (t) => {
  const { port } = await setUp(t)
  const socket = connect(port, '127.0.0.1')
  socket.write(Buffer.from([0x16, 3, 1, 0, 5, 1, 2, 3, 4, 5]))
  const [answer] = (await once(socket, 'data')) as [Buffer]
  assert.match(answer.toString(), /^HTTP\/1\.1 400/)
  socket.destroy()
})
