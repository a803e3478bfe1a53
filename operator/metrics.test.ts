// Tests the operator's condition gauges.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ReconcilePlan } from './api/steps.ts'
import { createOperatorMetrics } from './metrics.ts'

test('the CertificatesReady condition is exported as a gauge, which is removed when the cluster is deleted', async () => {
  const metrics = createOperatorMetrics(
    () => [],
    () => 0,
  )
  const conditions = [{ type: 'CertificatesReady', status: 'False' }]
  const plan = { step: { kind: 'none' }, status: {}, conditions } as unknown as ReconcilePlan
  metrics.recordReconcile('TrackerCluster', 'n/t', 0, 'done', plan, false)
  assert.match(
    await metrics.renderPrometheusText(),
    /^skep_cluster_condition\{cluster="n\/t",type="CertificatesReady"\} 0$/m,
  )
  metrics.removeClusterGauges('n/t')
  assert.doesNotMatch(await metrics.renderPrometheusText(), /CertificatesReady/)
})
