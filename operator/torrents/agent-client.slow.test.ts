// Checks what the operator's connection to an agent shows to the network, and to another program at its port.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { mkdtempDisposableSync, readFileSync, writeFileSync } from 'node:fs'
import { createServer as createHttpServer } from 'node:http'
import { connect, createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { startAgent } from '@skep/agent/harness/agent.ts'
import { createCertificateAuthority } from '@skep/runtime/tls/certificate-authority.ts'
import { derivePsk } from '@skep/runtime/tls/psk.ts'
import { enableTls } from '@skep/runtime/tls/server-tls.ts'
import { until } from '@skep/testing/harness/wait.ts'
import { AgentClient } from './agent-client.ts'

const pem = createCertificateAuthority('Skep test', 30).issue({ names: ['127.0.0.1'], days: 30 })

async function listen(t, server): Promise<number> {
  await once(server.listen(0, '127.0.0.1'), 'listening')
  t.after(() => void server.close())
  return server.address().port
}

/** Resolves with the datasets of the agent at `port`, or with the error. */
async function poll(t, port: number, token: string) {
  const client = new AgentClient()
  t.after(() => client.close())
  let result: Error
  await until('a result', 30_000, async () => {
    result = await client.poll('127.0.0.1', port, token, ['192.0.2.77']).catch((error) => error)
    return !/not responded yet/.test(result.message)
  })
  return result
}

for (const hasCertificate of [false, true])
  test(`an agent ${hasCertificate ? 'with' : 'without'} a certificate gets its commands encrypted`, async (t) => {
    using home = mkdtempDisposableSync(join(tmpdir(), 'skep-agent-client-'))
    const [cert, key] = [join(home.path, 'cert'), join(home.path, 'key')]
    writeFileSync(cert, pem.cert)
    writeFileSync(key, pem.key, { mode: 0o600 })
    const flags = { 'dataset-dir': join(home.path, 'datasets') }
    const agent = await startAgent({
      home: home.path,
      flags: hasCertificate ? { ...flags, 'tls-cert': cert, 'tls-key': key } : flags,
    })
    await using _ = { [Symbol.asyncDispose]: () => agent.program.stop() }
    const token = readFileSync(join(agent.dataDir, 'control-token'), 'utf8').trim()
    let traffic = ''
    const relay = createServer((client) => {
      const server = connect(agent.controlPort, '127.0.0.1')
      for (const socket of [client, server])
        socket.on('error', () => {}).on('data', (data) => (traffic += data))
      client.pipe(server).pipe(client)
    })
    const port = await listen(t, relay)
    assert.deepEqual(await poll(t, port, token), [])
    assert.doesNotMatch(traffic, new RegExp(`${token}|datasets`))
    assert.match((await poll(t, port, `${token}x`)).message, /it has another token/)
  })

const OTHER_SERVERS = {
  'plain HTTP': () => {},
  'a certificate': (server) => enableTls(server, { value: { pem } }),
  'another key': (server) => enableTls(server, null, derivePsk('other', 'agent')),
}

for (const [name, setUp] of Object.entries(OTHER_SERVERS))
  test(`a server with ${name} gets no request`, async (t) => {
    let requests = 0
    const server = createHttpServer().on('upgrade', (_, socket) => {
      requests++
      socket.destroy()
    })
    setUp(server)
    const { message } = await poll(t, await listen(t, server), 'token')
    assert.equal(requests, 0)
    assert.match(message, /it has another token, or a release before/)
  })
