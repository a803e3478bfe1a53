// The live cluster screen: its health, its tabs and the replica cards. It loads lazily.

import type { ShardJson } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { useEffect } from 'preact/hooks'
import { Icon } from '../components/icon.tsx'
import { Lazy } from '../components/lazy.tsx'
import type { Instance } from '../model/cluster.ts'
import { formatBytes } from '../model/format.ts'
import { CLUSTER_TABS, routeToFragment } from '../model/route.ts'
import { listedRoleOf } from '../model/shards.ts'
import { language, messages } from '../state/preferences.ts'
import { route } from '../state/store.ts'
import { Elections } from './elections.tsx'
import { HealthSummary } from './health.tsx'
import { Overview } from './overview.tsx'
import { Facts, Replica } from './replica.tsx'
import { clusterMessages, formatNumber } from './state/language.ts'
import { instances, shardList, shownShard, startPollingCluster } from './state/watch.ts'
import { Swarm } from './swarm.tsx'
import { Swarms } from './swarms.tsx'
import '../styles/screens.css'
import './cluster.css'

const TABS = { overview: Overview, replicas: Replicas, swarms: Swarms, configuration: Configuration }

export function Cluster() {
  useEffect(startPollingCluster, [])
  const t = clusterMessages.value
  const at = route.value
  if (at.screen !== 'cluster') return null
  if (at.part === 'swarms' && at.selected !== '') return <Swarm infoHash={at.selected} />
  const Tab = TABS[at.part]
  return (
    <section class="cluster" aria-labelledby="title">
      <h1 id="title">{messages.value.cluster}</h1>
      <HealthSummary />
      <nav class="tabs" aria-label={messages.value.cluster}>
        {CLUSTER_TABS.map((part) => (
          <a
            key={part}
            href={routeToFragment({ screen: 'cluster', part, selected: '' })}
            aria-current={part === at.part ? 'page' : undefined}
          >
            {t[part]}
          </a>
        ))}
      </nav>
      <Tab selected={at.selected} />
    </section>
  )
}

/** The configuration and actions of one replica, by default the first, and the cluster's passkeys. */
function Configuration({ selected }: { selected: string }) {
  const t = clusterMessages.value
  const name = selected || instances.value[0]?.name
  if (name === undefined || instances.value.length === 0) return <div aria-busy="true" />
  return (
    <>
      <nav class="replica-picker" aria-label={t.replicas}>
        {instances.value.map((one) => (
          <a
            key={one.name}
            class={one.role}
            href={routeToFragment({ screen: 'cluster', part: 'configuration', selected: one.name })}
            aria-current={one.name === name ? 'true' : undefined}
          >
            <bdi>{one.name}</bdi> <span class="role">{t.roles[one.role]}</span>
          </a>
        ))}
      </nav>
      <Replica key={name} name={name} />
      <Lazy load={loadPasskeys} />
    </>
  )
}

function loadPasskeys() {
  return import('./passkeys.tsx').then(({ Passkeys }) => Passkeys)
}

function Replicas() {
  // Render everything together, because replicas that appear later would shift the layout.
  if (instances.value.length === 0 || shardList.value === undefined) return <div aria-busy="true" />
  const t = clusterMessages.value
  const others = (shardList.value?.shards ?? []).filter(
    ({ id = 0, replicas }) => id !== shownShard.value && replicas?.length,
  )
  return (
    <>
      {others.length > 0 && <h2>{t.shardTitle(shownShard.value)}</h2>}
      <ul class="replica-cards" aria-label={t.replicas}>
        {instances.value.map((one) => (
          <li key={one.id} class={one.role}>
            <ReplicaCard one={one} />
          </li>
        ))}
      </ul>
      {others.map((shard) => (
        <OtherShard key={shard.id} {...shard} />
      ))}
      {others.length > 0 && <Lazy load={loadRing} />}
      <Elections />
    </>
  )
}

function loadRing() {
  return import('./ring.tsx').then(({ Ring }) => Ring)
}

function OtherShard({ id = 0, replicas = [], leader }: ShardJson) {
  const t = clusterMessages.value
  return (
    <>
      <h2>{t.shardTitle(id)}</h2>
      <ul class="replica-cards" aria-label={t.shardTitle(id)}>
        {replicas.map((one) => (
          <li key={one.address} class={listedRoleOf(one, leader)}>
            <h3>
              <bdi>{one.name || one.address}</bdi>
              <span class="role">{t.roles[listedRoleOf(one, leader)]}</span>
            </h3>
          </li>
        ))}
      </ul>
    </>
  )
}

function ReplicaCard({ one }: { one: Instance }) {
  const t = clusterMessages.value
  const { name, role, status, lastContactSeconds, lag, commitMs, term, diskBytes, version } = one
  return (
    <>
      <h2>
        <span class="replica-badge">{one.number === 0 ? <Icon name="cluster" /> : one.number}</span>
        <a href={routeToFragment({ screen: 'cluster', part: 'configuration', selected: name })}>
          <bdi>{name}</bdi>
        </a>
        <span class="role">{t.roles[role]}</span>
      </h2>
      <Facts
        rows={{
          [t.responses]: status && t.perSecond(formatNumber(Number(status.load?.responsesPerSecond ?? 0))),
          [t.commitTime]: status && commitMs !== null && `${formatNumber(commitMs, 1)} ms`,
          [t.lag]: lag !== null && t.entries(formatNumber(lag)),
          [t.lastHeartbeat]: lastContactSeconds !== null && t.ago(`${formatNumber(lastContactSeconds, 1)} s`),
          [t.term]: term,
          [t.disk]: diskBytes !== null && formatBytes(diskBytes, language.value),
          [messages.value.version]: version,
        }}
      />
    </>
  )
}
