// Tests which operator manages the agents of a cluster.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { KubeObject } from '../api/clients.ts'
import { observeAgents, type TorrentsApi } from './agents.ts'

test('only the assigned operator creates the token for the agents of a new cluster', async () => {
  const labels = { 'skep.dev/cluster': 'skep' }
  const annotations = { 'skep.dev/operator': 'b/skep-operator' }
  const created: string[] = []
  const api = {
    listCached: () => [{ metadata: { namespace: 'b', name: 'skep-agents-0', uid: '1', labels } }],
    getCached: () => ({ metadata: { namespace: 'b', name: 'skep', annotations } }),
    getFromServer: async () => null,
    serverSideApply: async ({ metadata }: KubeObject) => created.push(metadata.name),
  } as unknown as TorrentsApi
  await observeAgents(api, new Map(), 'a/skep-operator', 0)
  assert.equal(created.length, 0)
  await observeAgents(api, new Map(), 'b/skep-operator', 0)
  assert.deepEqual(created, ['skep-agents-token'])
})
