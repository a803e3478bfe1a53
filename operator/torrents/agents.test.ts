// Tests which operator manages the agents of a cluster, how it handles pods that only pose as agents, and
// that Torrents have no finalizer.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { test } from 'node:test'
import { derivePsk } from '@skep/runtime/tls/psk.ts'
import { enableTls } from '@skep/runtime/tls/server-tls.ts'
import { until } from '@skep/testing/harness/wait.ts'
import { WebSocketServer } from 'ws'
import type { KubeObject } from '../api/clients.ts'
import { observeAgents, type TorrentsApi } from './agents.ts'
import { InMemoryCluster } from './fixtures/in-memory-api.ts'

test('only the assigned operator creates the token for the agents of a new cluster', async () => {
  const labels = { 'skep.dev/cluster': 'skep' }
  const annotations = { 'skep.dev/operator': 'b/skep-operator' }
  const created: string[] = []
  const api = {
    listCached: () => [{ metadata: { namespace: 'b', name: 'skep-agents-0', uid: '1', labels } }],
    getCached: () => ({ metadata: { namespace: 'b', name: 'skep', annotations }, spec: {} }),
    getFromServer: async () => null,
    serverSideApply: async ({ metadata }: KubeObject) => created.push(metadata.name),
  } as unknown as TorrentsApi
  await observeAgents(api, new Map(), 'a/skep-operator', 0, new Set())
  assert.equal(created.length, 0)
  await observeAgents(api, new Map(), 'b/skep-operator', 0, new Set())
  assert.deepEqual(created, ['skep-agents-token'])
})

test('an agent that answers only polls does not delay the Torrents of other agents', async (t) => {
  const [http, cluster] = [createServer(), new InMemoryCluster()]
  const closeConnections = enableTls(http, null, derivePsk('fake', 'agent'))
  const server = new WebSocketServer({ server: http.listen(0, '127.0.0.1') })
  t.after(() => {
    cluster.close()
    closeConnections()
    http.close()
  })
  const spec = { name: 'ml/orphan', infoHash: null, keepVersions: 1, retainFiles: false, fetchId: null }
  const row = { ...spec, state: 'waiting', progress: 0, isReceiving: false, sizeBytes: 0 }
  const result = { datasets: [{ ...row, failure: null, fetch: null }] }
  const unanswered: string[] = []
  server.on('connection', (socket) =>
    socket.on('message', (data) => {
      const { id, command } = JSON.parse(String(data))
      if (command === 'datasets') socket.send(JSON.stringify({ kind: 'reply', id, result }))
      else unanswered.push(command)
    }),
  )
  await once(server, 'listening')
  cluster.putSecret('fake-agents-token', { token: 'fake' })
  cluster.putAgent('fake', '127.0.0.1', (server.address() as AddressInfo).port, {}, 'fake')
  await until('a command', 60_000, () => cluster.reconcile().then(() => unanswered.length > 0))
  cluster.putTorrent('model', { clusterName: 'skep', source: { urls: ['http://origin.example/a'] } })
  await cluster.reconcile()
  assert.equal(cluster.getTorrent('model')!.status!.conditions![0]!.reason, 'NoAgents')
  assert.deepEqual(unanswered, ['dataset-remove'], 'both reconciles ended while the first command waited')
})

test("an error about the agents' token is reported once", async () => {
  const [cluster, errors] = [new InMemoryCluster(), [] as string[]]
  cluster.onError = (resource, error) => errors.push(`${resource}: ${(error as Error).message}`)
  cluster.putSecret('skep-agents-token', { other: 'entry' })
  cluster.putAgent('node', '127.0.0.1', 1)
  await cluster.reconcile()
  await cluster.reconcile()
  assert.deepEqual(errors, [
    'Secret/ml/skep-agents-token: the Secret skep-agents-token has no entry token; delete it, and the operator creates a new one',
  ])
})

test('the operator adds no finalizer to a Torrent', async () => {
  const cluster = new InMemoryCluster()
  cluster.putTorrent('model', { source: { urls: ['https://origin.example/model'] } })
  await cluster.reconcile()
  assert.equal(cluster.getTorrent('model')!.metadata.finalizers, undefined)
})

test('an operator that may not read nodes counts the agents', async () => {
  const cluster = new InMemoryCluster()
  cluster.putDaemonSet({})
  cluster.putAgent('a', '127.0.0.1', 1)
  for (const name of ['b', 'c']) cluster.putNode(name, {})
  cluster.putTorrent('model', { source: { urls: ['https://origin.example/model'] } })
  for (const mayReadNodes of [true, false]) {
    cluster.mayReadNodes = mayReadNodes
    await cluster.reconcile()
    assert.equal(cluster.getTorrent('model')!.status!.desiredNodes, mayReadNodes ? 3 : 1)
  }
})
