// The health of all shards in words, and the warning before an action that takes a replica out of service.

import { describeHealth, healthOf, spareVotersOf } from '@skep/wire/tracker/health.ts'
import { messages } from '../state/preferences.ts'
import { clusterMessages, formatNumber } from './state/language.ts'
import { instances, pollError, shardList, shownShard } from './state/watch.ts'

export function HealthSummary() {
  const t = clusterMessages.value
  const health = healthOf(shardList.value?.shards)
  const [summary, ...problems] = describeHealth(health, t.health, formatNumber)
  const { leader = '', replicas = [] } = shardList.value?.shards?.[0] ?? {}
  const stopped = instances.value.find(({ role }) => role === 'stopped')
  const details = {
    healthy: health.isSharded ? [] : [t.leaderSummary(leader, replicas.length)],
    unknown: [pollError.value || (stopped ? t.isStopped(stopped.name) : '')],
  }[health.state as string]
  return (
    <div class="note health" data-state={health.state} role="status">
      <b>{shardList.value === undefined ? messages.value.connecting : summary}</b>
      {(details ?? problems).map((text) => (
        <div key={text}>{text}</div>
      ))}
    </div>
  )
}

/** Says what happens to the cluster while the replica `name` is out of service. */
export function OutageWarning({ name }: { name: string }) {
  const t = clusterMessages.value
  const { replicas = [] } = shardList.value?.shards?.find(({ id = 0 }) => id === shownShard.value) ?? {}
  const failed = replicas.filter((one) => one.name === name || !one.reachable || one.diskFailing)
  const spare = spareVotersOf(replicas, failed)
  if (spare < 0)
    return <p class="note problem">{replicas.length === 1 ? t.stopsTracker : t.losesQuorum(name)}</p>
  return (
    <p class="note">
      {t.othersTakeOver(name)} {spare === 0 && t.noSpare}
    </p>
  )
}
