// The app shell: a header with transfer rates and connection state, the current screen, and navigation. Wide
// windows show a torrent next to the list.

import { signal } from '@preact/signals'
import type { Settings } from '@skep/wire/agent/control.ts'
import { send } from './state/outbox.ts'
import { rate } from './model/format.ts'
import type { Route } from './model/route.ts'
import { keptFiles } from './state/toast.ts'
import { Icon } from './components/icon.tsx'
import { fetchScreen, Lazy } from './components/lazy.tsx'
import { ToastBar } from './components/toast.tsx'
import { picked } from './state/selected.ts'
import { language, messages } from './state/preferences.ts'
import {
  agent,
  filterCounts,
  hasSeveralAgents,
  linkState,
  nameOf,
  paired,
  route,
  staleSince,
} from './state/store.ts'
import { Transfers } from './views/transfers.tsx'

const NAV_ITEMS = ['transfers', 'cluster', 'settings'] as const
const loadTorrent = async () => (await import('./views/torrent.tsx')).Torrent
const loadPairing = async () => (await import('./views/pairing.tsx')).Pairing
const loadAdd = async () => (await import('./views/add.tsx')).Add
const loadPublish = async () => (await import('./views/publish.tsx')).Publish
const loadSettings = async () => (await import('./views/settings.tsx')).Settings
const loadAllAgents = async () => (await import('./views/all-agents.tsx')).AllAgents
const loadCluster = async () => (await import('./cluster/screen.tsx')).Cluster
const loadKeptFiles = async () => (await import('./components/kept-files.tsx')).KeptFilesDialog
const loadSlowDown = async () => (await import('./components/forms/slow-down.tsx')).SlowDown

/** The alternative limits while the user is asked for their values; otherwise null. */
const unsetLimits = signal<Settings['alternative'] | null>(null)
const closeLimitsDialog = (): void => {
  unsetLimits.value = null
}

const wideQuery = matchMedia('(min-width: 75rem)')
const isWide = signal(wideQuery.matches)
wideQuery.addEventListener('change', () => {
  isWide.value = wideQuery.matches
})
addEventListener('keydown', (event) => {
  const search = document.querySelector<HTMLInputElement>('input[type=search]')
  if (event.key !== 'k' || !(event.ctrlKey || event.metaKey) || search === null) return
  event.preventDefault()
  search.focus()
})

/** Preloads the screen that users most often open next. */
export const preloadNextScreen = (): Promise<void> => fetchScreen(loadTorrent)

export function App() {
  const at = route.value
  const isPaired = linkState.value !== 'refused' && paired.value !== null
  const isList = at.screen === 'transfers' || at.screen === 'torrent'
  const isSplitView = isWide.value && isPaired && isList && filterCounts.value.all > 0
  return (
    <>
      <Header />
      {isSplitView ? (
        <main class="pair">
          <div class="scrolls">
            <Transfers beside={at.screen === 'torrent'} />
          </div>
          <div class="scrolls" key={at.screen === 'torrent' ? at.infoHash : ''}>
            {at.screen === 'torrent' ? <Screen at={at} /> : <p class="nothing">{messages.value.chooseOne}</p>}
          </div>
        </main>
      ) : (
        <main class="scrolls" key={at.screen === 'cluster' ? `${at.part} ${at.one}` : at.screen}>
          <Main at={at} />
        </main>
      )}
      <ToastBar />
      {keptFiles.value && <Lazy load={loadKeptFiles} {...keptFiles.value} />}
      <nav class="places">
        {!isPaired ? null : (
          <a class="floating" data-here={at.screen === 'transfers' && picked.value === null} href="#/add/">
            <Icon name="add" /> {messages.value.add}
          </a>
        )}
        {NAV_ITEMS.filter((item) => item !== 'cluster' || (agent.value?.cluster && !paired.value?.key)).map(
          (item) => (
            <a key={item} href={`#/${item}`} aria-current={at.screen === item ? 'page' : undefined}>
              <Icon name={item} /> {messages.value[item]}
            </a>
          ),
        )}
      </nav>
    </>
  )
}

/** Shows the pairing screen or a connecting message until an agent is paired. */
function Main({ at }: { at: Route }) {
  if (linkState.value === 'refused') return <Lazy load={loadPairing} />
  return paired.value === null ? <p role="status">{messages.value.connecting}</p> : <Screen at={at} />
}

function Screen({ at }: { at: Route }) {
  switch (at.screen) {
    case 'torrent':
      return <Lazy key="torrent" load={loadTorrent} infoHash={at.infoHash} tab={at.tab} />
    case 'add':
      return <Lazy key={`add ${at.given}`} load={loadAdd} given={at.given} />
    case 'publish':
      return <Lazy key="publish" load={loadPublish} />
    case 'settings':
      return <Lazy key="settings" load={loadSettings} />
    case 'agents':
      return <Lazy key="agents" load={loadAllAgents} />
    case 'cluster':
      return <Lazy key="cluster" load={loadCluster} />
    default:
      return <Transfers />
  }
}

function Header() {
  const row = agent.value
  const w = messages.value
  const locale = language.value
  return (
    <header>
      {hasSeveralAgents.value && paired.value !== null ? (
        <a class="brand" href="#/agents" title={w.allAgents}>
          {nameOf(paired.value)}
        </a>
      ) : (
        <span class="brand">Skep</span>
      )}
      {row === null ? null : (
        <>
          <span class="speed" title={w.down}>
            <Icon name="down" /> {rate(row.downBytesPerSecond, locale)}
          </span>
          <span class="speed" title={w.up}>
            <Icon name="up" /> {rate(row.upBytesPerSecond, locale)}
          </span>
          <button
            type="button"
            class="round"
            aria-pressed={row.alternative}
            aria-label={w.slower}
            onClick={() => void slowDown(!row.alternative)}
          >
            <Icon name="slower" />
          </button>
        </>
      )}
      {unsetLimits.value && (
        <Lazy load={loadSlowDown} alternative={unsetLimits.value} close={closeLimitsDialog} />
      )}
      <p class="state" role="status">
        {linkState.value === 'closed' || staleSince.value !== null ? (
          <>
            {linkState.value === 'closed' ? w.offline : w.connecting}{' '}
            {staleSince.value === null
              ? null
              : w.asOf(new Date(staleSince.value).toLocaleTimeString(locale, { timeStyle: 'short' }))}
          </>
        ) : null}
      </p>
    </header>
  )
}

async function slowDown(on: boolean): Promise<void> {
  const { alternative } = (await send({ command: 'settings' })) as Settings
  if (on && alternative.down === null && alternative.up === null) unsetLimits.value = alternative
  else await send({ command: 'settings', alternative: { ...alternative, on } })
}
