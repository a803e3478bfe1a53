// Tests the operator's condition gauges and step counters.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ReconcilePlan } from './api/steps.ts'
import { createDemoCluster, createTestContext } from './controller/fixtures/context.ts'
import { reconcileCluster } from './controller/reconcile.ts'
import { createWorkQueue } from './kube/queue.ts'
import type { WatchCache } from './kube/watch.ts'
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
  const { plan, stepError } = (await reconcileCluster({ ...context, api }, 'ns', 'demo'))!
  assert.match(String(stepError), /unavailable/)
  metrics.recordPlan('ns/demo', plan, stepError !== null)
  assert.match(await metrics.registry.metrics(), /^skep_operator_steps_total\{.*result="failed"\} 1$/m)
})

test("a Torrent's gauges follow its status, and end with it", async () => {
  const conditions = [{ status: 'False', reason: 'DiskFull' }]
  const torrents = [
    { metadata: { namespace: 'ml', name: 'a' }, status: { conditions, desiredNodes: 3, readyNodes: 2 } },
    { metadata: { namespace: 'ml', name: 'new' } },
  ]
  const registry = registryWith('Torrent', torrents)
  assert.deepEqual((await registry.metrics()).match(/^skep_torrent_.*ml\/a.*/gm), [
    'skep_torrent_ready{torrent="ml/a",reason="DiskFull"} 0',
    'skep_torrent_nodes{torrent="ml/a",state="desired"} 3',
    'skep_torrent_nodes{torrent="ml/a",state="ready"} 2',
    'skep_torrent_nodes{torrent="ml/a",state="failed"} 0',
  ])
  torrents.length = 0
  assert.doesNotMatch(await registry.metrics(), /^skep_torrent_/m)
})

test("a TrackerBackup's gauges follow its status, and end with it", async () => {
  const status = {
    conditions: [
      { type: 'Ready', status: 'False', reason: 'Overdue' },
      { type: 'Stalled', status: 'True', reason: 'Overdue' },
    ],
    lastSuccess: '1970-01-01T00:01:00Z',
  }
  const backups = [
    { metadata: { namespace: 'ns', name: 'b' }, status },
    { metadata: { namespace: 'ns', name: 'new' } },
  ]
  const registry = registryWith('TrackerBackup', backups)
  assert.deepEqual((await registry.metrics()).match(/^skep_backup_.*/gm), [
    'skep_backup_ready{backup="ns/b",reason="Overdue"} 0',
    'skep_backup_last_success_timestamp_seconds{backup="ns/b"} 60',
    'skep_backup_last_success_timestamp_seconds{backup="ns/new"} 0',
  ])
  backups.length = 0
  assert.doesNotMatch(await registry.metrics(), /^skep_backup_/m)
})

function registryWith(kind: string, objects: readonly object[]) {
  const cache = {
    target: { kind },
    allObjects: () => objects,
    counts: { errors: 0 },
    msSinceLastContact: () => 0,
  }
  return createOperatorMetrics([cache as unknown as WatchCache], createWorkQueue()).registry
}
