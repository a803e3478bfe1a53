// The live cluster screen: its health and its tabs. The tabs load together, because the web UI's server may
// be gone when one is opened.

import { useEffect, useLayoutEffect, useRef } from 'preact/hooks'
import { Lazy } from '../components/lazy.tsx'
import { CLUSTER_TABS, routeToFragment } from '../model/route.ts'
import { IS_DEMO } from '../state/demo.ts'
import { messages } from '../state/preferences.ts'
import { route } from '../state/store.ts'
import { Access } from './access.tsx'
import { Confirmation } from './controls.tsx'
import { Events } from './events.tsx'
import { HealthSummary } from './health.tsx'
import { Overview } from './overview.tsx'
import { Passkeys } from './passkeys.tsx'
import { Replicas } from './replicas.tsx'
import { Configuration } from './settings.tsx'
import { clusterMessages } from './state/language.ts'
import { startPollingCluster } from './state/watch.ts'
import { Swarm } from './swarm.tsx'
import { Swarms } from './swarms.tsx'
import '../styles/screens.css'
import './cluster.css'

const TABS = {
  overview: Overview,
  replicas: Replicas,
  swarms: Swarms,
  passkeys: Passkeys,
  access: Access,
  events: Events,
  configuration: Configuration,
}

async function loadDemoPanel() {
  return (await import('./demo/panel.tsx')).DemoPanel
}

export function Cluster() {
  useEffect(startPollingCluster, [])
  return (
    <>
      <CurrentScreen />
      <Confirmation />
    </>
  )
}

function CurrentScreen() {
  const at = route.value
  if (at.screen !== 'cluster') return null
  if (at.part === 'swarms' && at.selected !== '') return <Swarm key={at.selected} infoHash={at.selected} />
  const Tab = TABS[at.part]
  return (
    <section class="cluster" aria-labelledby="title">
      <h1 id="title">{messages.value.cluster}</h1>
      <HealthSummary />
      <Tabs current={at.part} />
      {IS_DEMO && at.part === 'replicas' && at.selected === '' && <Lazy load={loadDemoPanel} />}
      <Tab selected={at.selected} />
    </section>
  )
}

/** One row, which scrolls sideways on a phone. */
function Tabs({ current }: { current: keyof typeof TABS }) {
  const row = useRef<HTMLElement>(null)
  useLayoutEffect(() => {
    const link = row.current!.querySelector<HTMLElement>('[aria-current]')!
    row.current!.scrollLeft = link.offsetLeft - (row.current!.clientWidth - link.clientWidth) / 2
  }, [current])
  return (
    <nav class="tabs" ref={row} aria-label={messages.value.cluster}>
      {CLUSTER_TABS.map((part) => (
        <a
          key={part}
          href={routeToFragment({ screen: 'cluster', part, selected: '' })}
          aria-current={part === current ? 'page' : undefined}
        >
          {clusterMessages.value[part]}
        </a>
      ))}
    </nav>
  )
}
