// The Replicas tab: the live map and the leader history, or the details of one replica.

import { useRef } from 'preact/hooks'
import { Warning } from './controls.tsx'
import { Elections } from './elections.tsx'
import { describeInjectedFaults } from './inject-fault.tsx'
import { ClusterMap } from './map/map.tsx'
import { Replica, shownInstances } from './replica.tsx'
import { Ring } from './ring.tsx'
import { connection, shardList } from './state/watch.ts'

export function Replicas({ selected }: { selected: string }) {
  // The first render waits for all shards, which would shift the layout. Later, the map stays in place.
  const isLoaded = useRef(false)
  isLoaded.current ||= connection.value === 'lost' || shardList.value !== undefined
  if (selected !== '') return <Replica key={selected} name={selected} />
  if (!isLoaded.current) return <div aria-busy="true" />
  return (
    <>
      <ClusterMap instances={shownInstances.value} />
      {shownInstances.value.flatMap(({ name, status }) =>
        describeInjectedFaults(status?.injectedFaults ?? []).map((text) => (
          <Warning key={`${name} ${text}`}>{`${name}: ${text}`}</Warning>
        )),
      )}
      {(shardList.value?.shards?.length ?? 0) > 1 && <Ring />}
      <Elections />
    </>
  )
}
