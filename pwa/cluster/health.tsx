// The cluster's health in words, and the warning before an action that takes a replica out of service.

import { healthOf, healthWithout } from '../model/cluster.ts'
import { messages } from '../state/preferences.ts'
import { clusterMessages } from './state/language.ts'
import { instances, pollError } from './state/watch.ts'

export function HealthSummary() {
  const t = clusterMessages.value
  const all = instances.value
  if (pollError.value !== '' || all.length === 0)
    return (
      <p class="note health" data-state={pollError.value && 'no-quorum'} role="status">
        {pollError.value || messages.value.connecting}
      </p>
    )
  const { state, leader, available, voters, quorum, unavailable } = healthOf(all)
  const text = {
    healthy: t.leaderSummary(leader, all.length),
    degraded: `${t.degraded(all.length - unavailable.length, all.length, unavailable.join(', '), leader)} ${available === quorum ? t.noSpare : ''}`,
    stopped: t.isStopped(unavailable.join(', ')),
    starting: t.started(unavailable.join(', ')),
    electing: t.noLeader,
    'no-quorum': t.noQuorum(available, voters, quorum),
  }[state]
  return (
    <p class="note health" data-state={state} role="status">
      {text}
    </p>
  )
}

/** Says what happens to the cluster while the replica `name` is out of service. */
export function OutageWarning({ name }: { name: string }) {
  const t = clusterMessages.value
  const { available, voters, quorum } = healthWithout(instances.value, name)
  if (available < quorum)
    return (
      <p class="note problem">
        {voters === 1 ? t.stopsTracker : t.losesQuorum(name, available, voters, quorum)}
      </p>
    )
  return (
    <p class="note">
      {t.othersTakeOver(name, available, voters)} {available === quorum && t.noSpare}
    </p>
  )
}
