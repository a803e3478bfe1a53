// Entry point of `skep operator`. Starts the watch caches, acquires the Lease and runs the reconcile workers.
// Reconciliation starts only after the caches have synced and the Lease is held. The process may be killed at
// any time; the next leader continues from the observed state.

import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import type { Server } from 'node:http'
import { hostname } from 'node:os'
import { setTimeout as sleep } from 'node:timers/promises'
import { reportError } from '@skep/cli/errors.ts'
import { FAILURE, OK, UNAVAILABLE } from '@skep/cli/exit-codes.ts'
import { type Logger, openLogger } from '@skep/cli/log.ts'
import { startProbeServer } from '@skep/cli/probe-server.ts'
import { ApiError, HTTP_CONFLICT, type WatchedKind } from './api/clients.ts'
import { type OperatorConfig, parseOperatorOptions } from './config.ts'
import { type AccessListClient, createAccessListClient } from './controller/access-lists.ts'
import { reconcileBackup } from './controller/backup.ts'
import { namespacedClusterKey, type ReconcileContext } from './controller/context.ts'
import { issueCertificate } from './controller/issuer.ts'
import { createControlClientFactory, createReplicaControlApi } from './controller/members.ts'
import { reconcilePolicy } from './controller/policy.ts'
import { errorMessageOf, type ReconcileResult, reconcileCluster } from './controller/reconcile.ts'
import { syncClusterSettingsWithSpec } from './controller/settings.ts'
import { keysToReconcile, parseQueueKey, queueKeyOf, startReconcileWorkers } from './controller/workers.ts'
import { RECHECK_INTERVAL_MS, ReconcileGuard } from './guard/guard.ts'
import { type CachingKubernetesApi, createCachingKubernetesApi } from './kube/api.ts'
import { createKubeClient, type KubeClient } from './kube/client.ts'
import { REAL_CLOCK } from './kube/clock.ts'
import { runLeaderElection } from './kube/leader-elector.ts'
import { createNodeLabelLister } from './kube/node-labels.ts'
import { createWorkQueue, type WorkQueue } from './kube/queue.ts'
import { CACHE_STALE_AFTER_MS } from './kube/watch.ts'
import { createOperatorMetrics, type OperatorMetrics } from './metrics.ts'
import { reconcileTorrents, type TorrentsContext } from './torrents/reconcile.ts'

/** Grace period for running reconciles after a stop signal. */
const SHUTDOWN_TIMEOUT_MS = 10_000
/** Liveness fails if a watch has neither received data nor retried for this long. */
const LIVENESS_WATCH_TIMEOUT_MS = 2 * CACHE_STALE_AFTER_MS

/** Interval of the CRD check until it succeeds. The operator is not ready before that. */
const CRD_RETRY_INTERVAL_MS = 2000

export async function operatorCommand(args: string[]): Promise<number> {
  const job = args[0] === undefined ? undefined : JOB_SUBCOMMAND_LOADERS[args[0]]
  if (job !== undefined) return await (await job())(args.slice(1))
  try {
    const { config, configText } = parseOperatorOptions(args, process.env)
    if (configText !== null) {
      process.stdout.write(configText)
      return OK
    }
    return await runOperator(config)
  } catch (error) {
    return reportError(error, 'skep operator')
  }
}

/** Subcommands that run in Job pods. */
const JOB_SUBCOMMAND_LOADERS: Readonly<Record<string, () => Promise<(args: string[]) => Promise<number>>>> = {
  'backup-run': async () => (await import('./jobs/backup.ts')).runBackupJob,
  'restore-run': async () => (await import('./jobs/backup.ts')).runRestoreJob,
  'purge-run': async () => (await import('./jobs/purge.ts')).runPurgeJob,
  crds: async () => (await import('./jobs/hooks.ts')).applyCrdsCommand,
  'expand-claims': async () => (await import('./jobs/hooks.ts')).expandClaimsCommand,
  'await-rollout': async () => (await import('./jobs/hooks.ts')).awaitRolloutCommand,
}

async function runOperator(config: OperatorConfig): Promise<number> {
  const log = openLogger({ level: config.logLevel, format: 'json', name: 'operator' })
  const stop = new AbortController()
  const whenStopping = once(stop.signal, 'abort')
  const stopReason = stopOnSignals(stop, log)
  let kube: KubeClient
  try {
    kube = createKubeClient()
  } catch (error) {
    log.error(
      `cannot locate the Kubernetes API server: ${errorMessageOf(error)}; use a service account in a pod, or KUBECONFIG or ~/.kube/config elsewhere`,
    )
    return UNAVAILABLE
  }
  const queue = createWorkQueue()
  const fingerprints = new Map<string, string>()
  let wake = (): void => {}
  const policyNamesIn = (namespace: string): string[] =>
    api.listCached('TorrentPolicy', namespace).map(({ metadata }) => metadata.name)
  const api = createCachingKubernetesApi(kube, REAL_CLOCK, {
    watchedNamespaces: config.namespaces,
    reportingInstance: hostname(),
    onCacheChange(kind, change) {
      for (const key of keysToReconcile(kind, change, fingerprints, policyNamesIn))
        queue.add(key, REAL_CLOCK.nowMs())
      wake()
    },
    onWatchError: (message) => log.warn({ reason: message }, 'watch failed, restarting'),
  })
  const metrics = createOperatorMetrics(() => api.watchCaches, queue.queuedKeyCount)
  const guard = startGuard(kube, api, config, metrics, log, stop.signal)
  const server = await serveMetricsAndProbes(config, api, guard, metrics, log)
  if (server === 'taken') return UNAVAILABLE
  const namespaces = config.namespaces.length === 0 ? 'all' : config.namespaces
  log.info({ version: readOperatorVersion(), server: kube.serverUrl, namespaces }, 'started')

  const watching = api.runWatches(stop.signal)
  await Promise.race([api.whenSynced, whenStopping])
  const { context, lists } = createReconcileContext(api, config.imageRepository)
  const torrents = createTorrentsContext(api, kube, config, log)
  const startReconciling = (): Promise<void> => {
    metrics.setLeaderGauge(true)
    const working = startReconcileWorkers(
      queue,
      config.workers,
      REAL_CLOCK,
      stop.signal,
      guarded(guard, metrics, createQueueKeyReconciler(context, lists, torrents, metrics, log)),
      (key, error, ms) =>
        log[isWriteConflict(error) ? 'debug' : 'warn'](
          { resource: key, reason: errorMessageOf(error), retry_ms: Math.round(ms) },
          'reconcile failed',
        ),
    )
    wake = working.wakeWorkers
    requeueAllPeriodically(api, queue, config, stop.signal, working.wakeWorkers)
    return working.whenStopped
  }
  const code = config.leaderElect
    ? await runWhileLeader(kube, config, stop, log, startReconciling)
    : await runWithoutElection(startReconciling)
  stop.abort()
  metrics.setLeaderGauge(false)
  // Wait for the watches to end only on a clean stop. After losing the Lease, exit immediately.
  if (code === OK) await Promise.race([watching, sleep(SHUTDOWN_TIMEOUT_MS)])
  server?.close()
  log.info({ reason: stopReason() }, 'stopped')
  return code
}

const runWithoutElection = async (startReconciling: () => Promise<void>): Promise<number> => {
  await startReconciling()
  return OK
}

/**
 * Runs the workers while this process holds the Lease. Returns a failure code if the Lease is lost, because
 * running reconciles must not continue alongside a new leader.
 */
const runWhileLeader = async (
  kube: KubeClient,
  config: OperatorConfig,
  stop: AbortController,
  log: Logger,
  startReconciling: () => Promise<void>,
): Promise<number> => {
  // A signal may have arrived while the caches were syncing.
  if (stop.signal.aborted) return OK
  const namespace = leaseNamespaceOf(config, kube)
  const holderIdentity = `${hostname()}_${randomBytes(4).toString('hex')}`
  const released = new AbortController()
  let working: Promise<void> | null = null
  // Hold the Lease until the last reconcile has finished.
  stop.signal.addEventListener('abort', () => {
    Promise.race([working ?? Promise.resolve(), sleep(SHUTDOWN_TIMEOUT_MS)]).then(() => released.abort())
  })
  const election = { namespace, leaseName: config.lease, holderIdentity }
  const end = await runLeaderElection(kube, election, REAL_CLOCK, released.signal, (isLeader, holder) => {
    log.info(
      { holder, lease: config.lease },
      isLeader ? 'acquired the leader lease' : 'another operator holds the leader lease',
    )
    if (isLeader) working ??= startReconciling()
  })
  if (end === 'stopped') return OK
  log.error({ lease: config.lease }, 'lost the leader lease, exiting')
  return FAILURE
}

const leaseNamespaceOf = (config: OperatorConfig, kube: KubeClient): string =>
  config.leaseNamespace === '' ? kube.ownNamespace : config.leaseNamespace

/**
 * Creates the guard, and checks the CRDs periodically so that a standby or idle operator reports them too.
 */
const startGuard = (
  kube: KubeClient,
  api: CachingKubernetesApi,
  config: OperatorConfig,
  metrics: OperatorMetrics,
  log: Logger,
  signal: AbortSignal,
): ReconcileGuard => {
  const guard = new ReconcileGuard({
    kube,
    api,
    identity: `${leaseNamespaceOf(config, kube)}/${config.lease}`,
    takesOver: config.leaderElect,
    onCrdErrorChange(error) {
      metrics.setCrdsOutdatedGauge(error !== '')
      if (error === '') log.info('the CRDs are up to date')
      else log.error(error)
    },
  })
  const checkUntilStopped = async (): Promise<void> => {
    while (!signal.aborted) {
      await guard
        .checkCrds()
        .catch((error) => log.warn({ reason: errorMessageOf(error) }, 'cannot check the CRDs'))
      await REAL_CLOCK.sleep(guard.crdError === '' ? RECHECK_INTERVAL_MS : CRD_RETRY_INTERVAL_MS, signal)
    }
  }
  checkUntilStopped()
  return guard
}

/** Wraps a reconciler so that it runs only if the guard allows it. */
const guarded =
  (guard: ReconcileGuard, metrics: OperatorMetrics, reconcile: (key: string) => Promise<number | null>) =>
  async (key: string): Promise<number | null> => {
    const { kind, namespace, name } = parseQueueKey(key)
    // Torrents share one key, and their reconciler itself skips the clusters of other operators.
    if (kind === 'Torrent') return guard.crdError === '' ? await reconcile(key) : CRD_RETRY_INTERVAL_MS
    const delayMs = await guard.delayBeforeReconcile(kind as WatchedKind, namespace, name)
    if (delayMs === null) return await reconcile(key)
    // Stop exporting the conditions of a cluster that this operator no longer observes.
    if (kind === 'TrackerCluster' && delayMs === RECHECK_INTERVAL_MS)
      metrics.removeClusterGauges(`${namespace}/${name}`)
    return delayMs
  }

const createReconcileContext = (
  api: CachingKubernetesApi,
  defaultImageRepository: string,
): { context: ReconcileContext; lists: AccessListClient } => {
  const statesByClusterKey: ReconcileContext['statesByClusterKey'] = new Map()
  const noCredentials = { networkKeys: [], pinnedCertificates: [] }
  const clients = createControlClientFactory(
    (at) => statesByClusterKey.get(namespacedClusterKey(at.namespace, at.clusterName)) ?? noCredentials,
  )
  const context: ReconcileContext = {
    api,
    replicaControl: createReplicaControlApi(clients),
    nowMs: () => Date.now(),
    generateNetworkKey: () => randomBytes(32).toString('hex'),
    issueCertificate,
    defaultImageRepository,
    operatorVersion: readOperatorVersion(),
    statesByClusterKey,
  }
  return { context, lists: createAccessListClient(clients) }
}

const createTorrentsContext = (
  api: CachingKubernetesApi,
  kube: KubeClient,
  config: OperatorConfig,
  log: Logger,
): TorrentsContext => ({
  api: { ...api, listNodeLabels: createNodeLabelLister(kube, REAL_CLOCK) },
  identity: `${leaseNamespaceOf(config, kube)}/${config.lease}`,
  sharedAgentsNamespace: config.agentsNamespace || kube.ownNamespace,
  watchedNamespaces: config.namespaces,
  clientsByPodUid: new Map(),
  runningGroupKeys: new Set(),
  tokenErrorsBySecret: new Map(),
  nowMs: () => Date.now(),
  onError: (resource, error) =>
    log[isWriteConflict(error) ? 'debug' : 'warn'](
      { resource, reason: errorMessageOf(error) },
      'reconcile failed',
    ),
})

const createQueueKeyReconciler =
  (
    context: ReconcileContext,
    lists: AccessListClient,
    torrents: TorrentsContext,
    metrics: OperatorMetrics,
    log: Logger,
  ) =>
  async (key: string): Promise<number | null> => {
    const { kind, namespace, name } = parseQueueKey(key)
    const cluster = `${namespace}/${name}`
    const from = performance.now()
    const record = (result: 'done' | 'failed', outcome: ReconcileResult): void =>
      metrics.recordReconcile(
        kind,
        cluster,
        (performance.now() - from) / 1000,
        result,
        outcome?.plan ?? null,
        outcome?.wroteStatus ?? false,
      )
    try {
      if (kind !== 'TrackerCluster') {
        const requeueAfterMs =
          kind === 'Torrent'
            ? await reconcileTorrents(torrents)
            : kind === 'TorrentPolicy'
              ? await reconcilePolicy(context, lists, namespace, name)
              : await reconcileBackup(context, namespace, name)
        record('done', null)
        return requeueAfterMs
      }
      const outcome = await reconcileCluster(context, namespace, name, (step, result) =>
        metrics.recordStep(cluster, step, result),
      )
      record('done', outcome)
      if (outcome === null) metrics.removeClusterGauges(cluster)
      else if (outcome.plan.step.kind !== 'none')
        log.info({ cluster, step: outcome.plan.step.kind, reason: outcome.plan.reason }, outcome.plan.message)
      else await syncClusterSettingsWithSpec(context, lists, namespace, name)
      return outcome?.plan.requeueAfterMs ?? null
    } catch (error) {
      record('failed', null)
      throw error
    }
  }

/** True for a write conflict, which is routine and resolved by the next reconcile. */
const isWriteConflict = (error: unknown): boolean => error instanceof ApiError && error.code === HTTP_CONFLICT

const requeueAllPeriodically = async (
  api: CachingKubernetesApi,
  queue: WorkQueue,
  { resyncSeconds }: OperatorConfig,
  signal: AbortSignal,
  wake: () => void,
): Promise<void> => {
  while (!signal.aborted) {
    await REAL_CLOCK.sleep(resyncSeconds * 1000, signal)
    for (const kind of ['TrackerCluster', 'TorrentPolicy', 'TrackerBackup'] as const)
      for (const cache of api.watchCaches.filter((c) => c.watchTarget.kind === kind))
        for (const { metadata } of cache.allObjects())
          queue.add(queueKeyOf(kind, metadata.namespace ?? '', metadata.name), REAL_CLOCK.nowMs())
    wake()
  }
}

const serveMetricsAndProbes = async (
  config: OperatorConfig,
  api: CachingKubernetesApi,
  guard: ReconcileGuard,
  metrics: OperatorMetrics,
  log: Logger,
): Promise<Server | null | 'taken'> => {
  if (config.metricsPort === 0) return null
  try {
    return await startProbeServer(config.metricsHost, config.metricsPort, {
      live: () => {
        // An unreachable API server does not fail liveness, since a restart would not help.
        const stuck = api.watchCaches.find((c) => c.msSinceContactOrAttempt() > LIVENESS_WATCH_TIMEOUT_MS)
        return stuck === undefined
          ? ''
          : `the watch of ${stuck.watchTarget.kind} has been stalled for ${Math.round(stuck.msSinceContactOrAttempt() / 1000)} s`
      },
      ready: () => {
        if (guard.crdError !== '') return guard.crdError ?? 'waiting for the check of the CRDs'
        return api.hasSynced() ? '' : `waiting for caches to sync: ${api.unsyncedKinds().join(', ')}`
      },
      metrics: metrics.renderPrometheusText,
      metricsType: metrics.contentType,
    })
  } catch (error) {
    log.error(`--metrics-port ${config.metricsPort}: ${errorMessageOf(error)}`)
    return 'taken'
  }
}

/**
 * Installs signal handlers: the first signal stops after the running reconciles, the second exits
 * immediately. Returns a getter for the stop reason.
 */
const stopOnSignals = (stop: AbortController, log: Logger): (() => string) => {
  let reason = 'no work left'
  for (const signal of ['SIGTERM', 'SIGINT'] as const)
    process.on(signal, () => {
      if (stop.signal.aborted) process.exit(FAILURE)
      reason = signal
      log.info({ signal }, 'stopping')
      stop.abort()
    })
  return () => reason
}

const readOperatorVersion = (): string =>
  (JSON.parse(readFileSync(new URL('../package.json', import.meta.url), 'utf8')) as { version: string })
    .version
