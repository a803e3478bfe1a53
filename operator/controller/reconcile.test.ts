// Tests the events of a reconcile. sim/ simulates whole cluster lifecycles.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createDemoCluster, createTestContext } from './fixtures/context.ts'
import { reconcileCluster } from './reconcile.ts'

test('a step warns at its second failure, also after an attempt whose effect was not visible', async () => {
  const context = createTestContext()
  createDemoCluster(context)
  const { serverSideApply } = context.api
  /** Reconciles with writes that fail with `error`, or have no effect. Returns the number of warnings. */
  const reconcile = async (error?: Error): Promise<number> => {
    const api: typeof context.api = {
      ...context.api,
      serverSideApply: (object, options) =>
        error && !options?.dryRun ? Promise.reject(error) : serverSideApply(object, { dryRun: true }),
    }
    context.currentTimeMs += 5000
    await reconcileCluster({ ...context, api }, 'ns', 'demo')
    return context.writeAndEventLog.filter((line) => line.startsWith('StepFailed')).length
  }
  const error = new Error('rejected')
  await reconcile()
  assert.equal(await reconcile(error), 0)
  // Each other object gets its first attempt before the step is retried.
  for (let i = 0; i < 10; i++) await reconcile(error)
  assert.notEqual(await reconcile(error), 0)
})
