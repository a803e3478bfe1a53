// Tests the operator's condition gauges and step counters.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ReconcilePlan } from './api/steps.ts'
import { createDemoCluster, createTestContext } from './controller/context.case.ts'
import { reconcileCluster } from './controller/reconcile.ts'
import { createWorkQueue } from './kube/queue.ts'
import { createOperatorMetrics } from './metrics.ts'

test('the CertificatesReady condition is exported as a gauge, which is removed when the cluster is deleted', async () => {
  const metrics = createOperatorMetrics([], createWorkQueue())
  const conditions = [{ type: 'CertificatesReady', status: 'False' }]
  const plan = { step: { kind: 'none' }, status: {}, conditions } as unknown as ReconcilePlan
  metrics.recordPlan('n/t', plan)
  assert.match(
    await metrics.registry.metrics(),
    /^skep_cluster_condition\{cluster="n\/t",type="CertificatesReady"\} 0$/m,
  )
  metrics.removeClusterGauges('n/t')
  assert.doesNotMatch(await metrics.registry.metrics(), /CertificatesReady/)
})

test('a step that fails is counted with the result "failed"', async () => {
  const metrics = createOperatorMetrics([], createWorkQueue())
  const context = createTestContext()
  createDemoCluster(context)
  const reject = () => Promise.reject(new Error('the API server is unavailable'))
  const api = { ...context.api, patchMetadata: reject, serverSideApply: reject }
  await assert.rejects(
    reconcileCluster({ ...context, api }, 'ns', 'demo', (step, result) =>
      metrics.steps.inc({ cluster: 'ns/demo', step, result }),
    ),
    /unavailable/,
  )
  assert.match(await metrics.registry.metrics(), /^skep_operator_steps_total\{.*result="failed"\} 1$/m)
})
