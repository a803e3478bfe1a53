// Tests the API requests that the Helm hooks make and the messages they print on failure.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ApiError } from '../api/clients.ts'
import type { TrackerCluster } from '../api/types.ts'
import type { KubeRequest } from '../kube/client.ts'
import {
  applyCrds,
  type CrdManifest,
  expandClaims,
  type HelmHookDependencies,
  whyRolloutIsPending,
} from './hooks.ts'

function crdNamed(name: string): CrdManifest {
  return { kind: 'CustomResourceDefinition', metadata: { name } }
}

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
  const { hook, requests, printed } = fakeHookDependencies([
    {},
    {},
    {},
    establishedCrd,
    {},
    {},
    establishedCrd,
  ])
  const names = ['trackerclusters.skep.dev', 'torrentpolicies.skep.dev']
  assert.equal(await applyCrds(names.map(crdNamed), hook), 0)
  assert.deepEqual(
    requests.map(({ method, path }) => `${method} ${path.split('/').at(-1)?.split('?')[0]}`),
    [
      'GET trackerclusters.skep.dev',
      'PATCH trackerclusters.skep.dev',
      'GET trackerclusters.skep.dev',
      'GET trackerclusters.skep.dev',
      'GET torrentpolicies.skep.dev',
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

test('the upgrade hook keeps a newer CRD, and replaces one that lacks a field', async () => {
  const crdWith = (...fields: string[]): CrdManifest => ({
    ...crdNamed('trackerclusters.skep.dev'),
    spec: {
      versions: [
        { schema: { openAPIV3Schema: { properties: Object.fromEntries(fields.map((name) => [name, {}])) } } },
      ],
    },
  })
  for (const [installed, isReplaced] of [
    [crdWith('a', 'b', 'c'), false],
    [crdWith('a', 'b'), true],
    [crdWith('a', 'c', 'd'), true],
  ] as const) {
    const { hook, requests } = fakeHookDependencies([installed, establishedCrd])
    assert.equal(await applyCrds([crdWith('a', 'b')], hook), 0)
    assert.equal(
      requests.some(({ method }) => method === 'PATCH'),
      isReplaced,
    )
  }
})

test('a claim is expanded once it is bound, and a smaller size or a rejection fails with the reason', async () => {
  const bound = { spec: { resources: { requests: { storage: '2Gi' } } }, status: { phase: 'Bound' } }
  const growing = fakeHookDependencies([new ApiError(404, 'not found'), bound])
  assert.equal(await expandClaims('n', ['a'], '3Gi', growing.hook), 0)
  assert.deepEqual(growing.requests.at(-1)?.body, { spec: { resources: { requests: { storage: '3Gi' } } } })
  const shrinking = fakeHookDependencies([bound])
  assert.equal(await expandClaims('n', ['a'], '1Gi', shrinking.hook), 1)
  assert.deepEqual(shrinking.printed, ['cannot resize a to 1Gi: it has 2Gi, and volumes cannot shrink'])
  const rejected = fakeHookDependencies([bound, bound, new ApiError(403, 'no expansion')])
  assert.equal(await expandClaims('n', ['a'], '3Gi', rejected.hook), 1)
  assert.deepEqual(rejected.printed, ['cannot resize a to 3Gi: no expansion'])
})

test("a rollout is complete only when the release's spec has been reconciled", () => {
  const pending = (hash: string, observedGeneration: number, status: string): string =>
    whyRolloutIsPending(
      {
        metadata: { generation: 2, annotations: { 'skep.dev/release-spec': hash } },
        status: {
          conditions: [{ type: 'Reconciling', status, observedGeneration, message: 'updating t-2' }],
        },
      } as unknown as TrackerCluster,
      'new',
    )
  assert.match(pending('old', 2, 'False'), /waiting for Helm/)
  assert.match(pending('new', 1, 'False'), /waiting for the operator/)
  assert.equal(pending('new', 2, 'True'), 'updating t-2')
  assert.equal(pending('new', 2, 'False'), '')
})
