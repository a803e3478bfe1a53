// The tracker's activity in the last minutes, hour or day: announces, clients, peers, torrents, failures,
// latency and capacity.

import { computed } from '@preact/signals'
import type { HistoryResponseJson } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import type { HistoryPeriod } from '@skep/wire/tracker/history.ts'
import { useEffect, useMemo, useState } from 'preact/hooks'
import {
  type Counts,
  defaultPeriodOf,
  type Metric,
  mergeHistories,
  type Step,
  sumCounts,
  sumOf,
} from '../model/history.ts'
import { Chart } from './chart.tsx'
import { NextStep } from './controls.tsx'
import { callClusterApi } from './state/api.ts'
import { clusterMessages, formatMeasure } from './state/language.ts'
import { pollWhileVisible } from './state/poll.ts'
import { clusterStatus, connection, instances, shardList } from './state/watch.ts'
import { AnnounceUrls } from './urls.tsx'

/** The interval grows with the number of shards, which keeps the traffic constant. */
const POLL_INTERVAL_MS_PER_SHARD = 5000
const MAX_LISTED_CLIENTS = 6
/** 0 until the shards are listed. It keeps the charts from rendering again with every list. */
const shardCount = computed(() => (shardList.value === undefined ? 0 : shardList.value?.shards?.length || 1))

export function Overview() {
  const t = clusterMessages.value
  const [chosenPeriod, setPeriod] = useState<HistoryPeriod>()
  // The charts must not change their period while the user reads them.
  const firstPeriod = useMemo(periodForUptime, [shardCount.value > 0])
  const period = chosenPeriod ?? firstPeriod
  const [loaded, setLoaded] = useState<{ period: HistoryPeriod; steps: Step[]; clients: Counts }>()
  /** The index of the step that all charts describe, or null for the latest. */
  const [cursor, setCursor] = useState<number | null>(null)
  useEffect(() => {
    if (shardCount.value > 0)
      return pollWhileVisible(POLL_INTERVAL_MS_PER_SHARD * shardCount.value, async (signal) => {
        const histories = await fetchHistories(period)
        const steps = mergeHistories(histories, period, Date.now() / 1000)
        if (!signal.aborted) setLoaded({ period, steps, clients: sumCounts(histories, 'clients') })
      })
  }, [period, shardCount.value])
  if (connection.value === 'lost') return <AnnounceUrls />
  if (loaded === undefined || shardCount.value === 0) return <div aria-busy="true" />
  const { steps, clients } = loaded
  const isUnused =
    sumOf(Object.values(clients)) === 0 &&
    shardList.peek()?.shards?.every(({ leader, peers }) => leader && !peers)
  const chart = (metric: Metric) => (
    <Chart metric={metric} period={loaded.period} steps={steps} cursor={cursor} onCursor={setCursor} />
  )
  return (
    <>
      {isUnused && <NextStep class="note">{t.noAnnounces}</NextStep>}
      <div class="overview" aria-busy={loaded.period !== period}>
        <div class="chips">
          {(['live', 'hour', 'day'] as const).map((each) => (
            <button key={each} type="button" aria-pressed={each === period} onClick={() => setPeriod(each)}>
              {t.periods[each]}
            </button>
          ))}
          {steps.some(({ announces }) => announces.isPartial) && <p class="hint">{t.partialHistory}</p>}
        </div>
        {chart('announces')}
        {chart('peers')}
        {chart('torrents')}
        {chart('failures')}
        <Clients counts={clients} />
        {chart('commitTime')}
        {chart('fill')}
        <AnnounceUrls />
      </div>
    </>
  )
}

function periodForUptime(): HistoryPeriod {
  const statuses = [clusterStatus.peek(), ...instances.peek().map(({ status }) => status)]
  return defaultPeriodOf(statuses.map((status) => Number(status?.uptimeSeconds ?? 0)))
}

/** Returns the histories of the replicas that respond. */
async function fetchHistories(period: HistoryPeriod): Promise<HistoryResponseJson[]> {
  const histories: HistoryResponseJson[] = []
  const shards = Map.groupBy(instances.value, ({ shard }) => shard)
  // One shard at a time, because a replica relays only a few calls at once.
  for (const [id, replicas] of shards) {
    const calls = replicas.map(
      ({ name, role }) =>
        role !== 'lost' &&
        callClusterApi('History', { day: period === 'day', live: period === 'live' }, name).catch(() => null),
    )
    // Another shard may have a replica of the same name.
    for (const history of await Promise.all(calls))
      if (history && (history.shard ?? 0) === id) histories.push(history)
  }
  return histories
}

function Clients({ counts }: { counts: Counts }) {
  const t = clusterMessages.value
  const total = sumOf(Object.values(counts))
  const named = Object.entries(counts)
    .filter(([name, count]) => name !== '' && count > 0)
    .sort((a, b) => b[1] - a[1])
    .slice(0, MAX_LISTED_CLIENTS)
  const rest = total - sumOf(named.map(([, count]) => count))
  return (
    <section class="panel clients">
      <h2>{t.clients}</h2>
      {total === 0 && <p>{t.noData}</p>}
      <ol>
        {[...named, [t.otherClients, rest] as const].map(
          ([name, count]) =>
            count > 0 && (
              <li key={name}>
                {name} <b>{formatMeasure(count / total, { style: 'percent' })}</b>
                <progress value={count} max={total} aria-hidden="true" />
              </li>
            ),
        )}
      </ol>
    </section>
  )
}
