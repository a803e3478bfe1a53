// The live map: each shard with its members and links, and the paired agents.

import { computed } from '@preact/signals'
import type { Instance } from '../../model/cluster.ts'
import { agent } from '../../state/store.ts'
import { clusterMessages } from '../state/language.ts'
import { AgentsPanel } from './agents.tsx'
import { ShardPanel } from './shard.tsx'
import './map.css'

/** The web UI of a tracker has no agent, and its stored token is not that of an agent. */
const hasAgent = computed(() => agent.value !== null)

export function ClusterMap({ instances }: { instances: readonly Instance[] }) {
  const t = clusterMessages.value
  const shards = [...Map.groupBy(instances, ({ shard }) => shard)]
  return (
    <div class="map">
      {shards.map(([id, members]) => (
        <ShardPanel
          key={id}
          id={id}
          members={members}
          title={shards.length > 1 ? t.shardTitle(id) : t.map.tracker}
        />
      ))}
      {hasAgent.value && <AgentsPanel />}
    </div>
  )
}
