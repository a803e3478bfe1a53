// The replicas of all shards as cards, each of which opens its replica.

import { Fragment } from 'preact'
import { Icon } from '../components/icon.tsx'
import type { Instance } from '../model/cluster.ts'
import { routeToFragment } from '../model/route.ts'
import { Elections } from './elections.tsx'
import { Facts, measurementsOf, problemsOf, Replica, shownInstances } from './replica.tsx'
import { Ring } from './ring.tsx'
import { clusterMessages } from './state/language.ts'
import { connection, homeShard, shardList } from './state/watch.ts'

export function Replicas({ selected }: { selected: string }) {
  if (selected !== '') return <Replica key={selected} name={selected} />
  // Render everything together, because replicas that appear later would shift the layout.
  if (connection.value !== 'lost' && shardList.value === undefined) return <div aria-busy="true" />
  const t = clusterMessages.value
  const shards = [...Map.groupBy(shownInstances.value, ({ shard }) => shard)]
  return (
    <>
      {shards.map(([id, replicas]) => (
        <Fragment key={id}>
          {shards.length > 1 && <h2>{t.shardTitle(id)}</h2>}
          <ul class="replica-cards" aria-label={id === homeShard.value ? t.replicas : t.shardTitle(id)}>
            {replicas.map((one) => (
              <ReplicaCard key={one.name} one={one} />
            ))}
          </ul>
        </Fragment>
      ))}
      {shards.length > 1 && <Ring />}
      <Elections />
    </>
  )
}

function ReplicaCard({ one }: { one: Instance }) {
  const t = clusterMessages.value
  const { name, role } = one
  const href = routeToFragment({ screen: 'cluster', part: 'replicas', selected: name })
  return (
    <li class={one.isSick ? 'sick' : role}>
      <h2>
        <span class="replica-badge">
          {one.isSick ? <Icon name="trouble" /> : one.number || <Icon name="cluster" />}
        </span>
        {one.isAddressable ? (
          <a href={href}>
            <bdi>{name}</bdi>
          </a>
        ) : (
          <bdi>{name}</bdi>
        )}
        <span class="role">{t.roles[role]}</span>
      </h2>
      {problemsOf(one).map((text) => (
        <p key={text}>{text}</p>
      ))}
      {connection.value === 'live' && one.shard === homeShard.value && <Facts rows={measurementsOf(one)} />}
    </li>
  )
}
