// Tests the API requests that the Helm hooks make and the messages they print on failure.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ApiError } from '../api/clients.ts'
import type { KubeRequest } from '../kube/client.ts'
import { applyDefinitions, type Definition, deleteCluster, type HookDependencies } from './hooks.ts'

const definition = (name: string): Definition => ({ kind: 'CustomResourceDefinition', metadata: { name } })
const served = { status: { conditions: [{ type: 'Established', status: 'True' }] } }

/**
 * Returns hook dependencies whose API client returns the given responses in order and then repeats the last
 * one.
 */
function fakeHook(responses: readonly unknown[]): {
  hook: HookDependencies
  asked: KubeRequest[]
  said: string[]
} {
  const [asked, said, left]: [KubeRequest[], string[], unknown[]] = [[], [], [...responses]]
  const hook: HookDependencies = {
    kube: {
      async request(request) {
        asked.push(request)
        const response = left.length > 1 ? left.shift() : left[0]
        if (response instanceof Error) throw response
        return response
      },
    },
    say: (line) => void said.push(line),
    wait: async () => {},
  }
  return { hook, asked, said }
}

test('CRDs are applied in order, and each is established before the next', async () => {
  const { hook, asked, said } = fakeHook([{}, {}, served, {}, served])
  const names = ['trackerclusters.skep.dev', 'torrentpolicies.skep.dev']
  assert.equal(await applyDefinitions(names.map(definition), hook), 0)
  assert.deepEqual(
    asked.map(({ method, path }) => `${method} ${path.split('/').at(-1)?.split('?')[0]}`),
    [
      'PATCH trackerclusters.skep.dev',
      'GET trackerclusters.skep.dev',
      'GET trackerclusters.skep.dev',
      'PATCH torrentpolicies.skep.dev',
      'GET torrentpolicies.skep.dev',
    ],
  )
  assert.deepEqual(
    said,
    names.map((name) => `${name}: up to date`),
  )
})

test('nothing is applied if any CRD belongs to another API group', async () => {
  const { hook, asked } = fakeHook([served])
  const others = [definition('trackerclusters.skep.dev'), definition('certificates.other.example')]
  assert.equal(await applyDefinitions(others, hook), 1)
  assert.deepEqual(asked, [])
})

test('a CRD that never becomes established fails the upgrade', async () => {
  const { hook, said } = fakeHook([{}])
  assert.equal(await applyDefinitions([definition('trackerclusters.skep.dev')], hook), 1)
  assert.match(said.at(-1)!, /not established/)
})

const gone = new ApiError(404, 'not found')
const busy = { status: { lastStep: { message: 'volume data-t-0 is deleted' } } }

test("deleting a cluster waits until it is gone and prints the operator's progress", async () => {
  const { hook, asked, said } = fakeHook([{}, {}, busy, busy, gone])
  assert.equal(await deleteCluster('n', 't', hook), 0)
  assert.equal(asked[0]?.method, 'DELETE')
  assert.deepEqual(said, ['waiting for the operator', 'volume data-t-0 is deleted', 'n/t deleted'])
})

test('deleting a missing cluster succeeds, and a stuck deletion fails with a hint about finalizers', async () => {
  assert.equal(await deleteCluster('n', 't', fakeHook([gone]).hook), 0)
  const { hook, said } = fakeHook([busy])
  assert.equal(await deleteCluster('n', 't', hook), 1)
  assert.match(said.at(-1)!, /finalizers/)
  await assert.rejects(deleteCluster('n', 't', fakeHook([new ApiError(403, 'forbidden')]).hook), /forbidden/)
})
