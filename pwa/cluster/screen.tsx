// The live cluster screen: replicas, the leader and recent events. It loads lazily.

import { useEffect } from 'preact/hooks'
import { Icon } from '../components/icon.tsx'
import { Lazy } from '../components/lazy.tsx'
import type { Instance } from '../model/cluster.ts'
import { formatBytes } from '../model/format.ts'
import { routeToFragment } from '../model/route.ts'
import { language, messages } from '../state/preferences.ts'
import { route } from '../state/store.ts'
import { Elections } from './elections.tsx'
import { Invariants } from './invariants.tsx'
import { Replica } from './replica.tsx'
import { clusterMessages, formatNumber } from './state/language.ts'
import { instances, pollError, startPollingCluster } from './state/watch.ts'
import { Swarm } from './swarm.tsx'
import { Swarms } from './swarms.tsx'
import '../styles/screens.css'
import './cluster.css'

export function Cluster() {
  useEffect(startPollingCluster, [])
  const t = clusterMessages.value
  const at = route.value
  if (at.screen !== 'cluster') return null
  if (at.selected !== '')
    return at.part === 'swarms' ? (
      <Swarm infoHash={at.selected} />
    ) : (
      <Replica key={at.selected} name={at.selected} />
    )
  return (
    <section class="cluster" aria-labelledby="title">
      <h1 id="title">{messages.value.cluster}</h1>
      <Summary />
      <nav class="tabs" aria-label={messages.value.cluster}>
        {(['replicas', 'swarms'] as const).map((part) => (
          <a
            key={part}
            href={routeToFragment({ screen: 'cluster', part, selected: '' })}
            aria-current={part === at.part ? 'page' : undefined}
          >
            {t[part]}
          </a>
        ))}
      </nav>
      {at.part === 'swarms' ? <Swarms /> : <Replicas />}
    </section>
  )
}

function Summary() {
  const t = clusterMessages.value
  const all = instances.value
  const leader = all.find(({ role }) => role === 'leader')
  const isHealthy = pollError.value === '' && (leader !== undefined || all.length === 0)
  return (
    <p class={isHealthy ? 'note' : 'note problem'} role="status">
      {pollError.value !== ''
        ? pollError.value
        : all.length === 0
          ? messages.value.connecting
          : leader
            ? t.leaderSummary(leader.name, all.length)
            : t.noLeader}
    </p>
  )
}

const loadPlots = () => import('./plots.tsx').then(({ Plots }) => Plots)

function Replicas() {
  // Render everything together, because replicas that appear later would shift the layout.
  if (instances.value.length === 0) return <div aria-busy="true" />
  return (
    <>
      <ul class="replica-cards" aria-label={clusterMessages.value.replicas}>
        {instances.value.map((one) => (
          <li key={one.id} class={one.role}>
            <ReplicaCard one={one} />
          </li>
        ))}
      </ul>
      {instances.value.some(({ status }) => (status?.shard?.shardCount ?? 1) > 1) && <Lazy load={loadRing} />}
      <Invariants />
      <Elections />
      <Lazy load={loadPlots} />
    </>
  )
}

const loadRing = () => import('./ring.tsx').then(({ Ring }) => Ring)

function ReplicaCard({ one }: { one: Instance }) {
  const t = clusterMessages.value
  const { name, role, status, lastContactSeconds, lag, term, diskBytes, version } = one
  return (
    <>
      <h2>
        <span class="replica-badge">{one.number === 0 ? <Icon name="cluster" /> : one.number}</span>
        <a href={routeToFragment({ screen: 'cluster', part: 'replicas', selected: name })}>
          <bdi>{name}</bdi>
        </a>
        <span class="role">{t.roles[role]}</span>
      </h2>
      <dl>
        <Stat
          name={t.responses}
          value={status && t.perSecond(formatNumber(status.load?.responsesPerSecond ?? 0))}
        />
        <Stat
          name={t.lastHeartbeat}
          value={lastContactSeconds === null ? null : t.ago(`${formatNumber(lastContactSeconds, 1)} s`)}
        />
        <Stat name={t.lag} value={lag === null ? null : t.entries(formatNumber(lag))} />
        <Stat name={t.term} value={term === null ? null : String(term)} />
        <Stat name={t.disk} value={diskBytes === null ? null : formatBytes(diskBytes, language.value)} />
        <Stat name={messages.value.version} value={version} />
      </dl>
    </>
  )
}

const Stat = ({ name, value }: { name: string; value: string | null }) => (
  <div>
    <dt>{name}</dt>
    <dd>{value || '–'}</dd>
  </div>
)
