// Tests mixed versions: older clients against this release's APIs, and `skep ctl` against an older replica.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer, request } from 'node:http'
import type { AddressInfo } from 'node:net'
import { test } from 'node:test'
import {
  AccessList,
  AllowPrivateIps,
  PasskeyMode,
  TokenRole,
} from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { Tracker } from '@skep/wire/proto/gen/skep/tracker/v1/tracker_pb.js'
import { clusterClient } from '../../commands/ctl/common/client.ts'
import { ctlCommand } from '../../commands/ctl/main.ts'
import { isStreamingResponse } from '../../frontend/http/common/messages.ts'
import { RpcDispatcher } from '../../frontend/rpc/service.ts'
import { ROOT_TOKEN, startControlApiFixture } from './fixture.case.ts'

const postJsonRpc = (port: number, method: string, body: object, token = ROOT_TOKEN): Promise<Response> =>
  fetch(`http://127.0.0.1:${port}/skep.cluster.v1.Cluster/${method}`, {
    method: 'POST',
    headers: { authorization: `Bearer ${token}`, 'content-type': 'application/json' },
    body: JSON.stringify(body),
  })

test('the control API accepts deprecated methods and JSON names, with the same permissions', async (t) => {
  const { port, root } = await startControlApiFixture(t)
  const name = 'é "peersMost": 1'
  assert.equal((await postJsonRpc(port, 'AddTicket', { name, peersMost: 3 })).status, 200)
  assert.equal((await root.getPasskey({ name })).passkey?.maxPeers, 3)
  await postJsonRpc(port, 'ChangeSettings', {
    tickets: 'TICKET_MODE_REQUIRED',
    allow_private: 'ALLOW_PRIVATE_OFF',
  })
  const { settings } = await root.getSettings({})
  assert.deepEqual(
    [settings?.passkeys, settings?.allowPrivateIps],
    [PasskeyMode.REQUIRED, AllowPrivateIps.OFF],
  )
  const infoHashes = [btoa('x'.repeat(20))]
  await postJsonRpc(port, 'ChangeAccess', {
    list: 'ACCESS_LIST_DENY',
    operation: 'ACCESS_OPERATION_ADD',
    infoHashes,
  })
  assert.equal((await root.getAccess({ list: AccessList.DENY })).entries.length, 1)
  const { text: reader } = await root.addToken({ name: 'reader', role: TokenRole.READER })
  assert.equal((await postJsonRpc(port, 'ListTickets', {}, reader)).status, 200)
  assert.equal((await postJsonRpc(port, 'GetTicket', { name }, reader)).status, 403)
  const headers = { authorization: `Bearer ${reader}` }
  assert.match(
    await (await fetch(`http://127.0.0.1:${port}/metrics/tickets`, { headers })).text(),
    /skep_passkey_/,
  )
})

test('the tracker API accepts deprecated JSON names in unary and streaming calls', async () => {
  const seen: unknown[] = []
  const service = new RpcDispatcher((router) => {
    router.rpc(Tracker.method.scrape, ({ passkey, infoHashes }) => {
      seen.push(passkey, infoHashes.length)
      return {}
    })
    router.rpc(Tracker.method.watchSwarms, async function* ({ maxPeers }) {
      seen.push(maxPeers)
      yield {}
    })
  })
  const call = async (method: string, type: string, text: string): Promise<void> => {
    const response = await service.handle({
      client: null,
      httpVersion: '1.1',
      method: 'POST',
      path: `/${Tracker.typeName}/${method}`,
      headerFields: [['content-type', type]],
      body: Buffer.from(text, 'latin1'),
      signal: new AbortController().signal,
    })
    if (isStreamingResponse(response)) await Array.fromAsync(response.body)
  }
  await call(
    'Scrape',
    'application/json',
    JSON.stringify({ infoHashes: [btoa('x'.repeat(20))], ticket: 'abc' }),
  )
  await call('WatchSwarms', 'application/connect+json', '\0\0\0\0\x0f{"peersMost":7}')
  assert.deepEqual(seen, ['abc', 1, 7])
})

test('the client falls back to deprecated methods if the replica lacks the current ones', async (t) => {
  const { port } = await startControlApiFixture(t)
  const older = createServer((incoming, response) => {
    const { url: path = '', method, headers } = incoming
    if (path.includes('Passkey')) response.writeHead(404).end()
    else
      incoming.pipe(
        request({ host: '127.0.0.1', port, path, method, headers }, (reply) =>
          reply.pipe(response.writeHead(reply.statusCode!, reply.headers)),
        ),
      )
  })
  await once(older.listen(0, '127.0.0.1'), 'listening')
  t.after(() => older.close().closeAllConnections())
  const client = clusterClient(`http://127.0.0.1:${(older.address() as AddressInfo).port}`, [ROOT_TOKEN])
  await client.addPasskey({ name: 'ada' })
  assert.equal((await client.listPasskeys({})).passkeys[0]?.name, 'ada')
})

test('skep ctl accepts the deprecated command and settings, and warns', async (t) => {
  const { port, store } = await startControlApiFixture(t)
  let errors = ''
  const io = {
    environment: { SKEP_TOKEN: ROOT_TOKEN },
    writeStdout() {},
    writeStderr: (text: string) => void (errors += text),
  }
  for (const args of [['tickets'], ['settings', 'set', 'tickets=optional', 'allow-private=on']])
    assert.equal(await ctlCommand([...args, `--control-port=${port}`], io), 0)
  assert.deepEqual([store.settings.passkeys, store.settings.allowPrivate], ['optional', 'on'])
  assert.deepEqual(errors.match(/(?<=; use ).*/g), ['passkeys', 'passkeys', 'allow-private-ips'])
})
