// The operator's Prometheus metrics. To bound cardinality, labels never hold pod names or messages.

import { Counter, collectDefaultMetrics, Gauge, Histogram, Registry } from '@prometheus-io/client'
import type { ReconcilePlan } from './api/steps.ts'
import { CONDITION_TYPES, type Torrent, type TrackerBackup } from './api/types.ts'
import type { WorkQueue } from './kube/queue.ts'
import type { WatchCache } from './kube/watch.ts'
import { datasetNameOf } from './plan/torrents/plan.ts'

/** Creates the metrics. `caches` and `queue` are read on each scrape. */
export function createOperatorMetrics(caches: readonly WatchCache[], queue: WorkQueue) {
  const registry = new Registry()
  const registers = [registry]
  collectDefaultMetrics({ register: registry })
  // These would add 25 series for a process that is idle most of the time.
  for (const kind of ['summary', 'histogram'])
    registry.removeSingleMetric(`nodejs_eventloop_utilization_${kind}`)
  // Prometheus reserves the suffix of these gauges for counters.
  for (const kind of ['handles', 'requests', 'resources'])
    registry.removeSingleMetric(`nodejs_active_${kind}_total`)
  const reconcileDuration = new Histogram({
    name: 'skep_operator_reconcile_seconds',
    help: 'Duration of a reconcile, in seconds.',
    labelNames: ['kind', 'result'],
    buckets: [0.01, 0.05, 0.1, 0.5, 1, 2, 5, 10],
    registers,
  })
  const steps = new Counter({
    name: 'skep_operator_steps_total',
    help: 'Reconcile steps (changes that the operator makes to a cluster) attempted, by kind and result.',
    labelNames: ['cluster', 'step', 'result'],
    registers,
  })
  const repeatedSteps = new Counter({
    name: 'skep_operator_repeated_steps_total',
    help: 'Reconciles that chose the same action again because the last attempt had no visible effect.',
    labelNames: ['cluster'],
    registers,
  })
  const statusWrites = new Counter({
    name: 'skep_operator_status_writes_total',
    help: 'Status updates written.',
    labelNames: ['cluster'],
    registers,
  })
  const condition = new Gauge({
    name: 'skep_cluster_condition',
    help: 'Conditions of a TrackerCluster: 1 True, 0 False, -1 Unknown.',
    labelNames: ['cluster', 'type'],
    registers,
  })
  const size = new Gauge({
    name: 'skep_cluster_replicas',
    help: 'Replica counts of a TrackerCluster: desired, current, ready and voters.',
    labelNames: ['cluster', 'state'],
    registers,
  })
  registerScrapedMetrics(registers, caches, queue)
  return {
    registry,
    reconcileDuration,
    statusWrites,
    leader: new Gauge({
      name: 'skep_operator_leader',
      help: '1 if this operator holds the leader lease.',
      registers,
    }),
    crdsOutdated: new Gauge({
      name: 'skep_operator_crds_outdated',
      help: '1 if the CRDs are older than the operator, which then reconciles nothing.',
      registers,
    }),
    recordPlan(cluster: string, plan: ReconcilePlan, hasStepFailed = false): void {
      if (plan.step.kind !== 'none')
        steps.inc({ cluster, step: plan.step.kind, result: hasStepFailed ? 'failed' : 'done' })
      if (plan.step.kind !== 'none' && (plan.status.lastStep?.count ?? 0) > 1) repeatedSteps.inc({ cluster })
      for (const type of CONDITION_TYPES) {
        const status = plan.conditions.find((c) => c.type === type)?.status
        // An absent condition has no series, such as MulticastReady when multicast is off.
        if (status === undefined) condition.remove({ cluster, type })
        else condition.set({ cluster, type }, status === 'True' ? 1 : status === 'False' ? 0 : -1)
      }
      const { desiredReplicas, replicas, readyReplicas, voters } = plan.status
      const counts = { desired: desiredReplicas, current: replicas, ready: readyReplicas, voters }
      for (const [state, n] of Object.entries(counts)) size.set({ cluster, state }, n ?? 0)
    },
    removeClusterGauges(cluster: string): void {
      for (const type of CONDITION_TYPES) condition.remove({ cluster, type })
      for (const state of ['desired', 'current', 'ready', 'voters']) size.remove({ cluster, state })
    },
  }
}

/** Registers the metrics that each scrape reads from the caches and the queue. */
function registerScrapedMetrics(
  registers: Registry[],
  caches: readonly WatchCache[],
  queue: WorkQueue,
): void {
  const gaugeOnScrape = <Label extends string>(
    name: string,
    help: string,
    labelNames: Label[],
    fill: (gauge: Gauge<Label>) => void,
  ) =>
    new Gauge({
      name,
      help,
      labelNames,
      registers,
      collect() {
        this.reset()
        fill(this)
      },
    })
  const cachedObjectsOf = (kind: string) =>
    caches.flatMap((cache) => (cache.target.kind === kind ? [...cache.allObjects()] : []))

  const torrents = () => cachedObjectsOf('Torrent') as Torrent[]
  gaugeOnScrape(
    'skep_torrent_ready',
    '1 if a Torrent is Ready, and otherwise 0, with the reason of the condition.',
    ['torrent', 'reason'],
    (gauge) => {
      for (const torrent of torrents())
        for (const { reason, status } of torrent.status?.conditions ?? [])
          gauge.set({ torrent: datasetNameOf(torrent), reason }, Number(status === 'True'))
    },
  )
  gaugeOnScrape(
    'skep_torrent_nodes',
    'Node counts of a Torrent: desired, ready and failed.',
    ['torrent', 'state'],
    (gauge) => {
      for (const torrent of torrents())
        for (const state of ['desired', 'ready', 'failed'] as const)
          gauge.set({ torrent: datasetNameOf(torrent), state }, torrent.status?.[`${state}Nodes`] ?? 0)
    },
  )

  const statuses = () =>
    (cachedObjectsOf('TrackerBackup') as TrackerBackup[]).map(({ metadata, status }) => ({
      backup: `${metadata.namespace}/${metadata.name}`,
      ...status,
    }))
  gaugeOnScrape(
    'skep_backup_ready',
    '1 if a TrackerBackup is Ready, and otherwise 0, with the reason of the condition.',
    ['backup', 'reason'],
    (gauge) => {
      for (const { backup, conditions = [] } of statuses())
        for (const { type, reason, status } of conditions)
          if (type === 'Ready') gauge.set({ backup, reason }, Number(status === 'True'))
    },
  )
  gaugeOnScrape(
    'skep_backup_last_success_timestamp_seconds',
    'Unix time of the last successful backup of a TrackerBackup, or 0.',
    ['backup'],
    (gauge) => {
      for (const { backup, lastSuccess } of statuses())
        gauge.set({ backup }, lastSuccess ? Date.parse(lastSuccess) / 1000 : 0)
    },
  )

  new Gauge({
    name: 'skep_operator_queue_keys',
    help: 'Resources that are queued or scheduled for a reconcile.',
    registers,
    collect() {
      this.set(queue.size())
    },
  })
  gaugeOnScrape(
    'skep_operator_watch_age_seconds',
    'Seconds since the last message from the API server, by watched kind.',
    ['kind'],
    (gauge) => {
      const oldest = new Map<string, number>()
      for (const c of caches)
        oldest.set(c.target.kind, Math.max(oldest.get(c.target.kind) ?? 0, c.msSinceLastContact() / 1000))
      for (const [kind, seconds] of oldest) gauge.set({ kind }, seconds)
    },
  )
  new Counter({
    name: 'skep_operator_watch_errors_total',
    help: 'Failed watch and list requests, by kind.',
    labelNames: ['kind'],
    registers,
    collect() {
      this.reset()
      for (const c of caches) this.inc({ kind: c.target.kind }, c.counts.errors)
    },
  })
}
