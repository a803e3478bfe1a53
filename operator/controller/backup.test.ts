// Tests TrackerBackup reconciliation (Job, CronJob and status) and the TrackerBackup for `spec.backup`.

import assert from 'node:assert/strict'
import { mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import * as v from 'valibot'
import { SCHEDULE_SCHEMA } from '../api/backup-spec.ts'
import { ApiError, type WatchedKind } from '../api/clients.ts'
import { standardLabels } from '../api/labels.ts'
import type { TrackerBackup } from '../api/types.ts'
import { runPurgeJob } from '../jobs/purge.ts'
import { kstatusOf } from '../plan/fixtures/kstatus.ts'
import { reconcileBackup, syncClusterBackup } from './backup.ts'
import {
  createDemoCluster,
  createRunningDemoPods,
  createTestContext,
  type TestContext,
} from './fixtures/context.ts'

function createTrackerBackup({ apiServer }: TestContext, spec: Partial<TrackerBackup['spec']> = {}): void {
  apiServer.create({
    apiVersion: 'skep.dev/v1alpha1',
    kind: 'TrackerBackup',
    metadata: { name: 'b', namespace: 'ns' },
    spec: { clusterName: 'demo', storage: {}, ...spec },
  })
}

function withoutCacheOf(missingKind: WatchedKind, w: TestContext): TestContext {
  const getCached: typeof w.api.getCached = (kind, namespace, name) =>
    kind === missingKind ? null : w.api.getCached(kind, namespace, name)
  return { ...w, api: { ...w.api, getCached } }
}

function backupStatus({ apiServer }: TestContext): NonNullable<TrackerBackup['status']> {
  return apiServer.get('TrackerBackup', 'ns', 'b')!.status!
}

function formatReadyCondition(w: TestContext): string {
  const [c] = backupStatus(w).conditions ?? []
  return `${c?.status} ${c?.reason}: ${c?.message}`
}

/** Marks the named Job as finished and creates its pod with the given termination message. */
function markJobFinished(
  { apiServer }: TestContext,
  name: string,
  type: 'Complete' | 'Failed',
  at: string,
  message: string,
): void {
  const job = apiServer.get('Job', 'ns', name)!
  apiServer.updateObject(job, {
    status: {
      completionTime: at,
      conditions: [{ type, status: 'True', lastTransitionTime: at, message: 'x' }],
    },
  })
  apiServer.create({
    apiVersion: 'v1',
    kind: 'Pod',
    metadata: {
      name: `${name}-pod`,
      namespace: 'ns',
      labels: { ...job.metadata.labels, 'batch.kubernetes.io/job-name': name },
    },
    spec: {},
    status: {
      containerStatuses: [
        { name: 'injected' },
        { name: 'job', state: { terminated: { message, finishedAt: at } } },
      ],
    },
  })
}

test('a one-time backup creates a claim and a Job once the cluster exists, and reports the file in status', async () => {
  const w = createTestContext()
  createTrackerBackup(w, { withCredentials: true })
  await reconcileBackup(w, 'ns', 'b')
  assert.equal(formatReadyCondition(w), 'Unknown NoCluster: TrackerCluster demo not found')
  createDemoCluster(w, {}, { clusterID: 'c', replicas: 3 })
  await reconcileBackup(w, 'ns', 'b')
  assert.deepEqual(
    w.writeAndEventLog.filter((d) => d.startsWith('apply')),
    ['apply PersistentVolumeClaim b-backup', 'apply Job b-backup'],
  )
  markJobFinished(
    w,
    'b-backup',
    'Complete',
    '2026-01-03T12:00:09Z',
    '{"file":"demo-20260103T120001Z.skep","bytes":42}',
  )
  await reconcileBackup(w, 'ns', 'b')
  assert.equal(
    formatReadyCondition(w),
    'True Saved: demo-20260103T120001Z.skep was saved at 2026-01-03T12:00:09Z',
  )
  assert.deepEqual(
    [backupStatus(w).lastFile, backupStatus(w).lastBytes, backupStatus(w).lastSuccess],
    ['demo-20260103T120001Z.skep', 42, '2026-01-03T12:00:09Z'],
  )
  // The status keeps the last backup after its Job and pod are deleted.
  w.apiServer.delete('Job', 'ns', 'b-backup', {})
  w.apiServer.delete('Pod', 'ns', 'b-backup-pod', { force: true })
  await reconcileBackup(w, 'ns', 'b')
  assert.equal(backupStatus(w).lastFile, 'demo-20260103T120001Z.skep')
  assert.deepEqual(w.apiServer.list('Job'), [], 'a second run could replace the backup')
})

test('a scheduled backup creates a CronJob, updates it when the cluster is resized, and reports why a run failed', async () => {
  const w = createTestContext()
  // One pod is being replaced.
  createDemoCluster(w, {}, { clusterID: 'c', replicas: 2 })
  const [metadata, spec] = [
    { name: 'demo', namespace: 'ns' },
    { replicas: 3, template: {} },
  ]
  const set = w.apiServer.create({ apiVersion: 'apps/v1', kind: 'StatefulSet', metadata, spec })
  createTrackerBackup(w, { schedule: '0 3 * * *', storage: { claimName: 'disk' } })
  await reconcileBackup(w, 'ns', 'b')
  const cron = (): string => JSON.stringify(w.apiServer.get('CronJob', 'ns', 'b-backup')!.spec)
  assert.match(cron(), /demo-2\.demo-replicas\.ns\.svc/)
  assert.equal(w.apiServer.get('PersistentVolumeClaim', 'ns', 'b-backup'), null)
  const writes = w.writeAndEventLog.length
  await reconcileBackup(w, 'ns', 'b')
  assert.equal(w.writeAndEventLog.length, writes, 'a reconcile of an unchanged TrackerBackup writes nothing')
  w.apiServer.updateObject(set, { spec: { ...spec, replicas: 5 } })
  await reconcileBackup(w, 'ns', 'b')
  assert.match(cron(), /demo-4\.demo-replicas/)
  w.apiServer.create({
    apiVersion: 'batch/v1',
    kind: 'Job',
    metadata: { name: 'b-backup-1', namespace: 'ns', labels: { 'skep.dev/backup': 'b' } },
    spec: {},
  })
  markJobFinished(
    w,
    'b-backup-1',
    'Failed',
    '2026-01-04T03:00:00Z',
    'backup failed on every replica: connection refused',
  )
  await reconcileBackup(w, 'ns', 'b')
  assert.equal(formatReadyCondition(w), 'False Failed: backup failed on every replica: connection refused')
  assert.equal(kstatusOf(w.apiServer.get('TrackerBackup', 'ns', 'b')!), 'Failed')
  assert.match(backupStatus(w).lastFailure ?? '', /^2026-01-04T03:00:00Z: backup failed/)
  w.apiServer.create({
    apiVersion: 'batch/v1',
    kind: 'Job',
    metadata: { name: 'b-backup-2', namespace: 'ns', labels: { 'skep.dev/backup': 'b' } },
    spec: {},
  })
  markJobFinished(w, 'b-backup-2', 'Complete', '2026-01-05T03:00:00Z', '{"file":"demo.skep","bytes":1}')
  await reconcileBackup(w, 'ns', 'b')
  assert.match(formatReadyCondition(w), /^True Saved/)
  assert.equal(backupStatus(w).lastFailure, undefined, 'a later success clears the failure')
})

test('a mistyped StorageClass is reported and can be corrected, but a bound claim stays', async () => {
  const w = createTestContext()
  createDemoCluster(w, {}, { clusterID: 'c', replicas: 3 })
  const claim = () => w.apiServer.get('PersistentVolumeClaim', 'ns', 'b-backup')!
  const recreateWith = async (className: string) => {
    if (w.apiServer.get('TrackerBackup', 'ns', 'b')) w.apiServer.delete('TrackerBackup', 'ns', 'b', {})
    createTrackerBackup(w, { storage: { className } })
    await reconcileBackup(w, 'ns', 'b')
    if (claim().metadata.deletionTimestamp) w.apiServer.removeImmediately(claim())
    await reconcileBackup(w, 'ns', 'b')
    return claim().spec!.storageClassName
  }
  assert.equal(await recreateWith('fsat'), 'fsat')
  w.apiServer.updateObject(claim(), { status: { phase: 'Pending' } })
  w.apiServer.updateObject(w.apiServer.get('Job', 'ns', 'b-backup')!, { status: { active: 1 } })
  w.creationError = 'storageclass "fsat" not found'
  await reconcileBackup(w, 'ns', 'b')
  assert.equal(formatReadyCondition(w), 'False PodCreationFailed: storageclass "fsat" not found')
  assert.equal(await recreateWith('fast'), 'fast')
  w.apiServer.updateObject(claim(), { spec: { ...claim().spec, volumeName: 'pv1' } })
  assert.equal(await recreateWith('slow'), 'fast')
})

test('spec.backup creates, updates and deletes a TrackerBackup, but never one that the user created', async () => {
  const w = createTestContext()
  createDemoCluster(w, {})
  const stored = () => w.apiServer.get('TrackerBackup', 'ns', 'demo')?.spec
  const syncWith = (backup?: object) => {
    const cluster = w.apiServer.get('TrackerCluster', 'ns', 'demo')!
    w.apiServer.updateObject(cluster, { spec: { ...cluster.spec, backup } })
    return syncClusterBackup(w, 'ns', 'demo')
  }
  for (const backup of [{ schedule: '0 3 * * *' }, { schedule: '0 4 * * *', withCredentials: true }]) {
    await syncWith(backup)
    await syncWith(backup)
    assert.partialDeepStrictEqual(stored(), { clusterName: 'demo', ...backup })
  }
  assert.equal(w.writeAndEventLog.filter((line) => line === 'apply TrackerBackup demo').length, 2)
  await syncWith()
  assert.equal(stored(), undefined)

  const spec = { clusterName: 'other' }
  const metadata = { name: 'demo', namespace: 'ns' }
  w.apiServer.create({ apiVersion: 'skep.dev/v1alpha1', kind: 'TrackerBackup', metadata, spec })
  await assert.rejects(syncWith({ schedule: '0 3 * * *' }), /already exists/)
  await syncWith()
  assert.partialDeepStrictEqual(stored(), spec)
})

test('a TrackerBackup in the way of spec.backup is reported, and kept even if the cache lacks it', async () => {
  const w = createTestContext()
  createDemoCluster(w, { backup: { schedule: '0 3 * * *' } })
  const metadata = { name: 'demo', namespace: 'ns' }
  const spec = { clusterName: 'other' }
  w.apiServer.create({ apiVersion: 'skep.dev/v1alpha1', kind: 'TrackerBackup', metadata, spec })
  await assert.rejects(syncClusterBackup(withoutCacheOf('TrackerBackup', w), 'ns', 'demo'), /already exists/)
  assert.match(w.writeAndEventLog.join('\n'), /^BackupNotScheduled: .* already exists.*$/)
})

test("a restored cluster without spec.backup keeps its predecessor's TrackerBackup", async () => {
  const w = createTestContext()
  createDemoCluster(w, { restoreFrom: { backup: 'demo' } })
  const metadata = { name: 'demo', namespace: 'ns', labels: standardLabels('demo', 'backup') }
  const spec = { clusterName: 'demo', schedule: '0 3 * * *' }
  w.apiServer.create({ apiVersion: 'skep.dev/v1alpha1', kind: 'TrackerBackup', metadata, spec })
  await syncClusterBackup(w, 'ns', 'demo')
  assert.deepEqual(w.writeAndEventLog, [])
})

test("a user's claim with the default name is used as it is", async () => {
  const w = contextWithBackup({})
  const metadata = { name: 'b-backup', namespace: 'ns' }
  w.apiServer.create({ apiVersion: 'v1', kind: 'PersistentVolumeClaim', metadata, spec: {} })
  // The operator caches only the claims that have its labels.
  await reconcileBackup(withoutCacheOf('PersistentVolumeClaim', w), 'ns', 'b')
  assert.doesNotMatch(w.writeAndEventLog.join(), /PersistentVolumeClaim/)
})

test('the purge Job deletes everything on a volume except lost+found', async () => {
  const folder = mkdtempSync(join(tmpdir(), 'skep-purge-'))
  for (const name of ['network.key', 'lost+found']) writeFileSync(join(folder, name), '')
  assert.equal(await runPurgeJob(['--data-dir', folder]), 0)
  assert.deepEqual(readdirSync(folder), ['lost+found'])
  assert.equal(await runPurgeJob(['--data-dir', folder]), 0, 'purging an already purged volume succeeds')
  rmSync(folder, { recursive: true })
})

test('a backup Job includes credentials on request, and a rejected pod shows in the status', async () => {
  const w = createTestContext()
  createDemoCluster(w, {}, { clusterID: 'c1', replicas: 1 })
  createTrackerBackup(w, { withCredentials: true })
  w.creationError = 'exceeded quota'
  await reconcileBackup(w, 'ns', 'b')
  assert.match(JSON.stringify(w.apiServer.get('Job', 'ns', 'b-backup')), /"--with-credentials"/)
  assert.equal(formatReadyCondition(w), 'False PodCreationFailed: exceeded quota')
})

/** Returns a context with a bootstrapped cluster and a TrackerBackup, at noon on Saturday, 2026-01-03. */
function contextWithBackup(spec: Partial<TrackerBackup['spec']>): TestContext {
  const w = createTestContext()
  createDemoCluster(w, {}, { clusterID: 'c', replicas: 1 })
  createTrackerBackup(w, spec)
  return w
}

async function reconciledCondition(w: TestContext, time?: string): Promise<string> {
  if (time !== undefined) w.currentTimeMs = Date.parse(time)
  await reconcileBackup(w, 'ns', 'b')
  return formatReadyCondition(w)
}

function startScheduledJob({ apiServer }: TestContext): void {
  const metadata = { name: 'b-backup-1', namespace: 'ns', labels: { 'skep.dev/backup': 'b' } }
  apiServer.create({ apiVersion: 'batch/v1', kind: 'Job', metadata, spec: {} })
}

test('a backup is overdue once it can neither start nor finish in time', async () => {
  const w = contextWithBackup({ schedule: '0 3 * * *' })
  assert.match(await reconciledCondition(w, '2026-01-04T03:09Z'), /Waiting/)
  assert.match(await reconciledCondition(w, '2026-01-04T03:11Z'), /^False Overdue/)
  startScheduledJob(w)
  assert.match(await reconciledCondition(w, '2026-01-04T04:09Z'), /Waiting/)
  assert.match(await reconciledCondition(w, '2026-01-04T04:11Z'), /^False Overdue/)
  markJobFinished(w, 'b-backup-1', 'Complete', '2026-01-04T04:12:00Z', '{}')
  assert.match(await reconciledCondition(w, '2026-01-05T03:09Z'), /^True Saved/)
  assert.match(await reconciledCondition(w, '2026-01-05T03:11Z'), /Overdue.* 2026-01-05T03:00:00Z/)
})

test('a schedule is read as Kubernetes reads it, and a suspended backup is never overdue', async () => {
  for (const [spec, expected] of [
    [{}, '01-03T12:00'],
    [{ schedule: '5/20 * * * *' }, '01-03T12:05'],
    [{ schedule: '0 3 ? * mon-fri' }, '01-05T03:00'],
    [{ schedule: '0 3 20 * 2' }, '01-06T03:00'],
    [{ schedule: '@midnight' }, '01-04T00:00'],
    [{ schedule: '@hourly' }, '01-03T13:00'],
    [{ schedule: '@daily' }, '01-04T00:00'],
    [{ schedule: '@weekly' }, '01-04T00:00'],
    [{ schedule: '@monthly' }, '02-01T00:00'],
    [{ schedule: '0 3 */1 * 1' }, '01-05T03:00'],
    [{ schedule: '0 3 1 * */1' }, '02-01T03:00'],
    [{ schedule: '0 3 7,* * 1' }, '01-05T03:00'],
    [{ schedule: '0 3 */2 * 0' }, '01-04T03:00'],
    [{ schedule: '0 3 * * mon/2' }, '01-05T03:00'],
    [{ schedule: '0 3 1 */3 *' }, '04-01T03:00'],
    [{ schedule: '*/90 * * * *' }, '01-03T13:00'],
    [{ schedule: '0 2-9/48 * * *' }, '01-04T02:00'],
    [{ schedule: '@every 1h' }, 'Waiting'],
    [{ schedule: '0 0 31 2 *' }, 'Waiting'],
    [{ schedule: '0 3 * * *', suspend: true }, 'Waiting'],
  ] as const)
    assert.match(await reconciledCondition(contextWithBackup(spec), '2027-01-01'), new RegExp(expected))
})

test('the schema accepts the shortest schedule', () => {
  assert.ok(v.is(SCHEDULE_SCHEMA, '@daily'))
})

test('a hibernation suspends backups, and the skipped ones are not overdue afterward', async () => {
  for (const spec of [{ schedule: '0 3 * * *' }, {}]) {
    const w = contextWithBackup(spec)
    const setCluster = (hibernated: boolean, replicas: number) =>
      w.apiServer.updateObject(w.apiServer.get('TrackerCluster', 'ns', 'demo')!, {
        spec: { hibernated },
        status: { clusterID: 'c', replicas },
      })
    const runs = () =>
      [...w.apiServer.list('CronJob'), ...w.apiServer.list('Job')].some(({ spec }) => !spec!.suspend)
    for (const [hibernated, replicas] of [
      [true, 1],
      [true, 0],
      [false, 0],
    ] as const) {
      setCluster(hibernated, replicas)
      assert.match(
        await reconciledCondition(w, '2026-02-01T12:00Z'),
        spec.schedule ? /^True Hibernated/ : /^Unknown Hibernated/,
      )
      assert.equal(runs(), false)
    }
    setCluster(false, 1)
    assert.match(await reconciledCondition(w), /Waiting/)
    assert.match(await reconciledCondition(w, '2026-02-01T13:00Z'), /Waiting/)
    assert.equal(runs(), true)
    assert.match(await reconciledCondition(w, '2026-02-02T03:11Z'), /Overdue/)
  }
})

test('a refused CronJob or Job shows in the condition until it is admitted', async () => {
  const w = contextWithBackup({ schedule: '0 3 * * *' })
  const api = { ...w.api, serverSideApply: () => Promise.reject(new ApiError(403, 'no team label')) }
  assert.equal(await reconciledCondition({ ...w, api }), 'False ApplyFailed: no team label')
  w.creationError = 'jobs are forbidden'
  assert.equal(await reconciledCondition(w), 'False PodCreationFailed: jobs are forbidden')
  w.creationError = ''
  assert.match(await reconciledCondition(w), /Waiting/)
})

test('a change of the spec deletes a Job only if its pod is refused', async () => {
  for (const spec of [{}, { schedule: '0 3 * * *' }])
    for (const creationError of ['', 'no team label']) {
      const w = Object.assign(contextWithBackup(spec), { creationError })
      if (spec.schedule) startScheduledJob(w)
      for (let i = 0; i < 2; i++) await reconcileBackup(w, 'ns', 'b')
      assert.equal(w.apiServer.list('Job').length, 1)
      const cluster = w.apiServer.get('TrackerCluster', 'ns', 'demo')!
      w.apiServer.updateObject(cluster, { spec: { pod: { serviceAccountName: 'admitted' } } })
      await reconcileBackup(w, 'ns', 'b')
      assert.equal(w.apiServer.list('Job').length, creationError ? 0 : 1)
    }
})

test('a backup to S3 has no claim, and counts although its retention fails', async () => {
  const w = contextWithBackup({ s3: { url: 's3://bucket', credentialsSecretName: 'keys' } })
  await reconcileBackup(w, 'ns', 'b')
  assert.deepEqual(w.apiServer.list('PersistentVolumeClaim'), [])
  assert.doesNotMatch(JSON.stringify(w.apiServer.list('Job')), /claimName/)
  markJobFinished(w, 'b-backup', 'Complete', '2026-01-03T12:00:09Z', '{"retentionError":"denied"}')
  assert.match(await reconciledCondition(w), /^True RetentionFailed: .* old backups remain: denied/)
})

test('after a change of the destination, the status says where the last file is', async () => {
  const w = contextWithBackup({})
  await reconcileBackup(w, 'ns', 'b')
  markJobFinished(w, 'b-backup', 'Complete', '2026-01-03T12:00:09Z', '{"file":"first"}')
  await reconcileBackup(w, 'ns', 'b')
  const s3 = { url: 's3://bucket', credentialsSecretName: 'keys' }
  w.apiServer.updateObject(w.apiServer.get('TrackerBackup', 'ns', 'b')!, {
    spec: { clusterName: 'demo', s3 },
  })
  assert.match(await reconciledCondition(w), /to the previous destination/)
  assert.deepEqual(backupStatus(w).lastLocation, { claimName: 'b-backup' })
  startScheduledJob(w)
  markJobFinished(w, 'b-backup-1', 'Complete', '2026-01-04T12:00:09Z', '{"file":"second"}')
  await reconcileBackup(w, 'ns', 'b')
  assert.deepEqual(backupStatus(w).lastLocation, { s3 })
})

test('the replicas learn of a failing schedule, and of its recovery', async () => {
  const w = contextWithBackup({ schedule: '0 3 * * *' })
  createRunningDemoPods(w, 2)
  const reports: string[] = []
  w.replicaControl.reportBackup = async ({ podName }, name, problem) =>
    void reports.push(`${podName} ${name}: ${problem}`)
  const reportsOfReconcile = () => reconcileBackup(w, 'ns', 'b').then(() => reports.splice(0))
  const toAll = (problem: string) => [0, 1].map((i) => `demo-${i} TrackerBackup b: ${problem}`)
  assert.deepEqual(await reportsOfReconcile(), [])
  w.currentTimeMs = Date.parse('2026-01-04T12:00:00Z')
  const overdue = toAll('the backup that was due at 2026-01-04T03:00:00Z is missing')
  for (let i = 0; i < 2; i++) assert.deepEqual(await reportsOfReconcile(), overdue)
  startScheduledJob(w)
  markJobFinished(w, 'b-backup-1', 'Complete', '2026-01-04T12:00:00Z', '{"file":"first"}')
  assert.deepEqual(await reportsOfReconcile(), toAll(''))
  assert.deepEqual(await reportsOfReconcile(), [])
})

test('a backup has the credentials unless its spec says false', async () => {
  for (const schedule of [{}, { schedule: '0 3 * * *' }])
    for (const choice of [{}, { withCredentials: true }, { withCredentials: false }]) {
      const w = createTestContext()
      createDemoCluster(w, {}, { clusterID: 'c', replicas: 1, usesPasskeys: true })
      createTrackerBackup(w, { ...schedule, ...choice })
      assert.match(await reconciledCondition(w), / Waiting/)
      const [run] = [...w.apiServer.list('Job'), ...w.apiServer.list('CronJob')]
      assert.equal(JSON.stringify(run).includes('"--with-credentials"'), choice.withCredentials !== false)
    }
})

test('the status describes the newest backup, whichever Jobs and pods a cleaner has left', async () => {
  const w = createTestContext()
  createDemoCluster(w, { passkeys: 'required' }, { clusterID: 'c', replicas: 1 })
  createTrackerBackup(w, { withCredentials: false })
  await reconcileBackup(w, 'ns', 'b')
  markJobFinished(w, 'b-backup', 'Complete', '2026-01-03T12:00:09Z', '{"file":"first"}')
  assert.match(await reconciledCondition(w), /^True SavedWithoutPasskeys: first .* invalidates all passkeys/)
  startScheduledJob(w)
  markJobFinished(
    w,
    'b-backup-1',
    'Complete',
    '2026-01-04T12:00:09Z',
    '{"file":"second","hasCredentials":true}',
  )
  await reconcileBackup(w, 'ns', 'b')
  w.apiServer.delete('Job', 'ns', 'b-backup-1', {})
  assert.match(await reconciledCondition(w), /^True Saved: second/)
  assert.partialDeepStrictEqual(backupStatus(w).conditions, [{ type: 'HasCredentials', status: 'True' }])
  w.apiServer.delete('Pod', 'ns', 'b-backup-1-pod', { force: true })
  startScheduledJob(w)
  markJobFinished(w, 'b-backup-1', 'Complete', '2026-01-05T12:00:09Z', '')
  await reconcileBackup(w, 'ns', 'b')
  assert.equal(backupStatus(w).lastFile, undefined, 'retention may have deleted the earlier file')
})

test('the status says whether the backups survive the loss of the namespace', async () => {
  for (const [endpoint, expected] of [
    [null, 'False'],
    ['http://minio:9000', 'False'],
    ['http://minio.ns:9000', 'False'],
    ['https://bucket.minio.ns.svc.cluster.local', 'False'],
    ['http://minio.storage.svc:9000', 'True'],
    ['https://s3.ns.example.org', 'True'],
    ['https://[2001:db8::1]', 'True'],
    [undefined, 'True'],
  ] as const) {
    const w = createTestContext()
    createTrackerBackup(w, endpoint === null ? {} : { s3: { url: 's3://bucket', endpoint } })
    await reconcileBackup(w, 'ns', 'b')
    const condition = backupStatus(w).conditions!.find(({ type }) => type === 'SurvivesNamespace')
    assert.equal(condition?.status, expected, String(endpoint))
  }
})

test('a failed attempt makes a backup unready while its Job tries again, but not stalled', async () => {
  const w = createTestContext()
  createDemoCluster(w, {}, { clusterID: 'c', replicas: 3 })
  createTrackerBackup(w)
  await reconcileBackup(w, 'ns', 'b')
  const { labels } = w.apiServer.get('Job', 'ns', 'b-backup')!.metadata
  w.apiServer.create({
    apiVersion: 'v1',
    kind: 'Pod',
    metadata: {
      name: 'p',
      namespace: 'ns',
      labels: { ...labels, 'batch.kubernetes.io/job-name': 'b-backup' },
    },
    status: {
      phase: 'Failed',
      containerStatuses: [{ name: 'job', state: { terminated: { message: 'cannot GET' } } }],
    },
  })
  await reconcileBackup(w, 'ns', 'b')
  assert.equal(formatReadyCondition(w), 'False Retrying: cannot GET')
  assert.ok(!backupStatus(w).conditions!.some(({ type }) => type === 'Stalled'))
  markJobFinished(w, 'b-backup', 'Complete', '2026-01-03T12:00:09Z', '{"file":"f"}')
  await reconcileBackup(w, 'ns', 'b')
  assert.match(formatReadyCondition(w), /^True Saved/)
})
