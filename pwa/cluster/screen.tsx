// The live cluster screen: replicas, the leader and recent events. It loads lazily.

import { useEffect } from 'preact/hooks'
import type { Instance } from '../model/cluster.ts'
import { bytes } from '../model/format.ts'
import { addressOf } from '../model/route.ts'
import { Icon } from '../components/icon.tsx'
import { Lazy } from '../components/lazy.tsx'
import { language, messages } from '../state/preferences.ts'
import { route } from '../state/store.ts'
import { Elections } from './elections.tsx'
import { clusterMessages, number } from './state/language.ts'
import { Invariants } from './invariants.tsx'
import { Replica } from './replica.tsx'
import { Swarm } from './swarm.tsx'
import { Swarms } from './swarms.tsx'
import { instances, pollError, watch } from './state/watch.ts'
import '../styles/screens.css'
import './cluster.css'

export function Cluster() {
  useEffect(watch, [])
  const w = clusterMessages.value
  const at = route.value
  if (at.screen !== 'cluster') return null
  if (at.one !== '')
    return at.part === 'swarms' ? <Swarm infoHash={at.one} /> : <Replica key={at.one} name={at.one} />
  return (
    <section class="cluster" aria-labelledby="title">
      <h1 id="title">{messages.value.cluster}</h1>
      <Summary />
      <nav class="tabs" aria-label={messages.value.cluster}>
        {(['replicas', 'swarms'] as const).map((part) => (
          <a
            key={part}
            href={addressOf({ screen: 'cluster', part, one: '' })}
            aria-current={part === at.part ? 'page' : undefined}
          >
            {w[part]}
          </a>
        ))}
      </nav>
      {at.part === 'swarms' ? <Swarms /> : <Replicas />}
    </section>
  )
}

function Summary() {
  const w = clusterMessages.value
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
            ? w.leads(leader.name, all.length)
            : w.nobodyLeads}
    </p>
  )
}

const plots = () => import('./plots.tsx').then(({ Plots }) => Plots)

function Replicas() {
  // Render everything together, because replicas that appear later would shift the layout.
  if (instances.value.length === 0) return <div aria-busy="true" />
  return (
    <>
      <ul class="instances" aria-label={clusterMessages.value.replicas}>
        {instances.value.map((one) => (
          <li key={one.id} class={one.role}>
            <ReplicaCard one={one} />
          </li>
        ))}
      </ul>
      <Invariants />
      <Elections />
      <Lazy load={plots} />
    </>
  )
}

function ReplicaCard({ one }: { one: Instance }) {
  const w = clusterMessages.value
  const { name, role, status, heardSeconds, lag, term, diskBytes, version } = one
  return (
    <>
      <h2>
        <span class="cell">{one.number === 0 ? <Icon name="cluster" /> : one.number}</span>
        <a href={addressOf({ screen: 'cluster', part: 'replicas', one: name })}>
          <bdi>{name}</bdi>
        </a>
        <span class="role">{w.roles[role]}</span>
      </h2>
      <dl>
        <Fact name={w.answers} value={status && w.perSecond(number(status.load?.responsesPerSecond ?? 0))} />
        <Fact
          name={w.keepalive}
          value={heardSeconds === null ? null : w.ago(`${number(heardSeconds, 1)} s`)}
        />
        <Fact name={w.lag} value={lag === null ? null : w.entries(number(lag))} />
        <Fact name={w.term} value={term === null ? null : String(term)} />
        <Fact name={w.disk} value={diskBytes === null ? null : bytes(diskBytes, language.value)} />
        <Fact name={messages.value.version} value={version} />
      </dl>
    </>
  )
}

const Fact = ({ name, value }: { name: string; value: string | null }) => (
  <div>
    <dt>{name}</dt>
    <dd>{value || '–'}</dd>
  </div>
)
