// Tests TLS and plain HTTP on one port over real connections.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { createServer, get, type IncomingMessage } from 'node:http'
import { get as getSecure } from 'node:https'
import { type AddressInfo, connect, createServer as createTcpServer, type Socket } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { connect as connectTls } from 'node:tls'
import { createCertificateAuthority } from './certificate-authority.ts'
import { openCertificate } from './certificates.ts'
import { enableTls, TlsAcceptor } from './server-tls.ts'

const ca = createCertificateAuthority('Skep test', 30)

test('serves TLS and plaintext on one port, reloads the certificate and closes stalled handshakes on stop', async (t) => {
  const folder = mkdtempSync(join(tmpdir(), 'skep-securing-'))
  t.after(() => rmSync(folder, { recursive: true }))
  const files = { cert: join(folder, 'cert'), key: join(folder, 'key') }
  const put = (name: string): void => {
    const pair = ca.issue({ names: [name, '127.0.0.1'], days: 30 })
    writeFileSync(files.cert, pair.cert)
    writeFileSync(files.key, pair.key)
  }
  put('one.example')
  const certificate = await openCertificate(files)
  t.after(() => certificate.stop())
  const server = createServer(({ socket }, response) => response.end(`${'encrypted' in socket}`))
  const stop = enableTls(server, certificate)
  server.listen(0, '127.0.0.1')
  await once(server, 'listening')
  const { port } = server.address() as AddressInfo
  const textOf = async (request: ReturnType<typeof get>): Promise<string> => {
    const [response] = (await once(request, 'response')) as [IncomingMessage]
    return String(Buffer.concat(await response.toArray()))
  }
  const secure = (servername: string): ReturnType<typeof get> =>
    getSecure({ host: '127.0.0.1', port, ca: ca.pair.cert, servername, agent: false })
  assert.equal(await textOf(get({ host: '127.0.0.1', port, agent: false })), 'false')
  assert.equal(await textOf(secure('one.example')), 'true')
  const changed = new Promise<void>((resolve) => certificate.subscribe(() => resolve()))
  put('two.example')
  await changed
  assert.equal(await textOf(secure('two.example')), 'true')
  await assert.rejects(textOf(secure('one.example')), { code: 'ERR_TLS_CERT_ALTNAME_INVALID' })

  const silent = connect(port, '127.0.0.1')
  const half = connect(port, '127.0.0.1', () => half.write(Buffer.of(22, 3, 1)))
  await Promise.all([silent, half].map((socket) => once(socket, 'connect')))
  for (const socket of [silent, half]) socket.on('error', () => {})
  const closed = once(server, 'close')
  server.close()
  stop()
  await closed
})

test('closes a connection that is reset right after its handshake and its request', async (t) => {
  const acceptor = new TlsAcceptor({ value: { pem: ca.issue({ names: ['127.0.0.1'], days: 30 }) } })
  const server = createTcpServer({ pauseOnConnect: true }).listen(0, '127.0.0.1')
  t.after(() => server.close())
  await once(server, 'listening')
  const client = connect((server.address() as AddressInfo).port, '127.0.0.1')
  const secured = connectTls({ socket: client, rejectUnauthorized: false })
  secured.on('secureConnect', () => secured.write('request', () => client.resetAndDestroy()))
  const [socket] = (await once(server, 'connection')) as [Socket]
  t.after(() => socket.destroy())
  const { promise, resolve } = Promise.withResolvers()
  acceptor.accept(socket, Buffer.alloc(0), resolve)
  assert.equal(await promise, null)
})
