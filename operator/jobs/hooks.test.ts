// Tests the API requests that the Helm hooks make and the messages they print on failure.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ApiError } from '../api/clients.ts'
import type { KubeRequest } from '../kube/client.ts'
import { applyCrds, type CrdManifest, deleteCluster, type HelmHookDependencies } from './hooks.ts'

const crdNamed = (name: string): CrdManifest => ({ kind: 'CustomResourceDefinition', metadata: { name } })
const establishedCrd = { status: { conditions: [{ type: 'Established', status: 'True' }] } }

/**
 * Returns hook dependencies whose API client returns the given responses in order and then repeats the last
 * one.
 */
function fakeHookDependencies(responses: readonly unknown[]): {
  hook: HelmHookDependencies
  requests: KubeRequest[]
  printed: string[]
} {
  const [requests, printed, left]: [KubeRequest[], string[], unknown[]] = [[], [], [...responses]]
  const hook: HelmHookDependencies = {
    kubeClient: {
      async request(request) {
        requests.push(request)
        const response = left.length > 1 ? left.shift() : left[0]
        if (response instanceof Error) throw response
        return response
      },
    },
    printLine: (line) => void printed.push(line),
    sleep: async () => {},
  }
  return { hook, requests, printed }
}

test('the upgrade hook applies CRDs in order and waits for each to become Established before the next', async () => {
  const { hook, requests, printed } = fakeHookDependencies([{}, {}, establishedCrd, {}, establishedCrd])
  const names = ['trackerclusters.skep.dev', 'torrentpolicies.skep.dev']
  assert.equal(await applyCrds(names.map(crdNamed), hook), 0)
  assert.deepEqual(
    requests.map(({ method, path }) => `${method} ${path.split('/').at(-1)?.split('?')[0]}`),
    [
      'PATCH trackerclusters.skep.dev',
      'GET trackerclusters.skep.dev',
      'GET trackerclusters.skep.dev',
      'PATCH torrentpolicies.skep.dev',
      'GET torrentpolicies.skep.dev',
    ],
  )
  assert.deepEqual(
    printed,
    names.map((name) => `${name}: up to date`),
  )
})

test('the upgrade hook applies no CRD if any of them is outside the skep.dev API group', async () => {
  const { hook, requests } = fakeHookDependencies([establishedCrd])
  const others = [crdNamed('trackerclusters.skep.dev'), crdNamed('certificates.other.example')]
  assert.equal(await applyCrds(others, hook), 1)
  assert.deepEqual(requests, [])
})

test('the Helm upgrade hook fails if a CRD never gets the Established condition', async () => {
  const { hook, printed } = fakeHookDependencies([{}])
  assert.equal(await applyCrds([crdNamed('trackerclusters.skep.dev')], hook), 1)
  assert.match(printed.at(-1)!, /not established/)
})

const notFoundError = new ApiError(404, 'not found')
const clusterBeingDeleted = { status: { lastStep: { message: 'volume data-t-0 is deleted' } } }

test("deleting a cluster waits until it is gone and prints the operator's progress", async () => {
  const { hook, requests, printed } = fakeHookDependencies([
    {},
    {},
    clusterBeingDeleted,
    clusterBeingDeleted,
    notFoundError,
  ])
  assert.equal(await deleteCluster('n', 't', hook), 0)
  assert.equal(requests[0]?.method, 'DELETE')
  assert.deepEqual(printed, ['waiting for the operator', 'volume data-t-0 is deleted', 'n/t deleted'])
})

test('deleting a missing cluster succeeds, and a stuck deletion fails with a hint about finalizers', async () => {
  assert.equal(await deleteCluster('n', 't', fakeHookDependencies([notFoundError]).hook), 0)
  const { hook, printed } = fakeHookDependencies([clusterBeingDeleted])
  assert.equal(await deleteCluster('n', 't', hook), 1)
  assert.match(printed.at(-1)!, /finalizers/)
  await assert.rejects(
    deleteCluster('n', 't', fakeHookDependencies([new ApiError(403, 'forbidden')]).hook),
    /forbidden/,
  )
})
