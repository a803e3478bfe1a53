// Tests single reconciles under admission control. sim/admission.slow.test.ts covers whole lifecycles.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { mutateObject } from '../sim/admission.ts'
import { createDemoCluster, createTestContext, type TestContext } from './fixtures/context.ts'
import { reconcileCluster } from './reconcile.ts'

/** Reconciles for a simulated minute, and returns the writes. */
async function settle(context: TestContext): Promise<string[]> {
  for (let i = 0; i < 12; i++, context.currentTimeMs += 5000) await reconcileCluster(context, 'ns', 'demo')
  return context.writeAndEventLog.splice(0).filter((line) => /^(apply|delete) /.test(line))
}

test('a mutated object is applied again only after a manual change or a restart of the operator', async () => {
  const context = createTestContext()
  const { apiServer } = context
  apiServer.admit = mutateObject
  createDemoCluster(context)
  await settle(context)
  assert.deepEqual(await settle(context), [])
  const set = apiServer.get('StatefulSet', 'ns', 'demo')!
  apiServer.updateObject(set, { spec: JSON.parse(JSON.stringify(set.spec).replace('250m', '2')) })
  assert.deepEqual(await settle(context), ['apply StatefulSet demo'])
  context.clusterStates.clear()
  assert.deepEqual(await settle(context), ['apply StatefulSet demo'])
})

test('a Job whose pod is refused is recreated with the labels that the user then adds', async () => {
  const context = createTestContext()
  const { apiServer } = context
  const spec = { restoreFrom: { claimName: 'old' }, commonAnnotations: { owner: 'b' } }
  createDemoCluster(context, spec)
  context.creationError = 'every pod needs the label team'
  await settle(context)
  assert.deepEqual(await settle(context), [])
  apiServer.updateObject(apiServer.list('TrackerCluster')[0]!, {
    spec: { ...spec, pod: { labels: { team: 'a' } } },
  })
  await settle(context)
  const { name } = apiServer.list('Job')[0]!.metadata
  assert.equal(apiServer.get('Job', 'ns', name)!.spec!.template.metadata!.labels!.team, 'a')
  for (const { kind, metadata } of apiServer.objectsByKey.values())
    if (kind !== 'TrackerCluster') assert.equal(metadata.annotations?.owner, 'b', kind)
})

test('new claims get a changed label, and a policy that removes one causes no further writes', async () => {
  const context = createTestContext()
  const { apiServer } = context
  apiServer.admit = (object) => JSON.parse(JSON.stringify(object).replaceAll('"team":"a",', ''))
  createDemoCluster(context, { commonLabels: { team: 'a' } })
  assert.ok(!(await settle(context)).includes('delete StatefulSet demo'))
  apiServer.updateObject(apiServer.list('TrackerCluster')[0]!, { spec: { commonLabels: { team: 'b' } } })
  assert.ok((await settle(context)).includes('delete StatefulSet demo'))
})

test('a field that is reverted once a minute does not make the cluster Degraded', async () => {
  const context = createTestContext()
  createDemoCluster(context)
  for (let i = 0; i < 4; i++) {
    await settle(context)
    const service = context.apiServer.get('Service', 'ns', 'demo-udp')!
    context.apiServer.updateObject(service, { spec: { ...service.spec, type: 'ClusterIP' } })
    assert.equal((await reconcileCluster(context, 'ns', 'demo'))!.plan.status.lastStep!.count, 1)
  }
})
