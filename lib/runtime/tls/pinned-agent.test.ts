// Tests certificate pinning.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer, get } from 'node:https'
import type { AddressInfo, Socket } from 'node:net'
import { test } from 'node:test'
import { createCertificateAuthority, type KeyPair } from './certificate-authority.ts'
import { PinnedAgent } from './pinned-agent.ts'

test('accepts the pinned certificate despite wrong name and expiry, and sends nothing to another from the same CA', async (t) => {
  const authority = createCertificateAuthority('Skep test', 2)
  const year = 365 * 86_400_000
  const pinned = authority.issue({
    names: ['elsewhere.example'],
    days: 1,
    notBeforeMs: Date.now() - year,
  })
  const other = authority.issue({ names: ['127.0.0.1'], days: 1 })
  let requestCount = 0
  const serve = async (pair: KeyPair): Promise<number> => {
    const server = createServer(pair, (request, response) => {
      requestCount++
      response.end(request.headers.authorization)
    })
    server.on('connection', (socket) => (socket as Socket).unref())
    server.listen(0, '127.0.0.1')
    await once(server, 'listening')
    t.after(() => server.close())
    return (server.address() as AddressInfo).port
  }
  const agent = new PinnedAgent(() => [`${pinned.cert}${authority.pair.cert}`], {
    keepAlive: true,
  })
  t.after(() => agent.destroy())
  const fetchText = (port: number): Promise<string> =>
    new Promise((resolve, reject) => {
      const headers = { authorization: 'secret' }
      get({ host: '127.0.0.1', port, agent, headers }, async (response) => {
        resolve((await response.toArray()).join(''))
      }).on('error', reject)
    })
  const port = await serve(pinned)
  assert.equal(await fetchText(port), 'secret')
  assert.equal(await fetchText(port), 'secret')
  await assert.rejects(fetchText(await serve(other)), /does not match the pinned certificate/)
  assert.equal(requestCount, 2)
})
