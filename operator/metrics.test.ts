// Tests the operator's condition gauges.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Plan } from './api/steps.ts'
import { newMetrics } from './metrics.ts'

test('the CertificatesReady condition is exported as a gauge, which is removed when the cluster is deleted', async () => {
  const metrics = newMetrics(
    () => [],
    () => 0,
  )
  const conditions = [{ type: 'CertificatesReady', status: 'False' }]
  const plan = { step: { kind: 'none' }, status: {}, conditions } as unknown as Plan
  metrics.recordReconcile('TrackerCluster', 'n/t', 0, 'done', plan, false)
  assert.match(
    await metrics.renderPrometheusText(),
    /^skep_cluster_condition\{cluster="n\/t",type="CertificatesReady"\} 0$/m,
  )
  metrics.removeCluster('n/t')
  assert.doesNotMatch(await metrics.renderPrometheusText(), /CertificatesReady/)
})
