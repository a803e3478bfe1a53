// The frame around every screen: how fast, whether the agent is there, and the way to the others. Wide
// windows show a torrent beside the list.

import { signal } from '@preact/signals'
import type { Settings } from '@skep/wire/control.ts'
import { send } from './commands.ts'
import { rate } from './model/format.ts'
import type { Route } from './model/route.ts'
import { keptFiles } from './notice.ts'
import { Icon } from './parts/icon.tsx'
import { fetchScreen, Later } from './parts/later.tsx'
import { NoticeBar } from './parts/notice-bar.tsx'
import { picked } from './picked.ts'
import { language, words } from './preferences.ts'
import { agent, areSeveral, filterCounts, linkState, nameOf, paired, route, staleSince } from './store.ts'
import { Transfers } from './views/transfers.tsx'

const PLACES = ['transfers', 'cluster', 'settings'] as const
const loadTorrent = async () => (await import('./views/torrent.tsx')).Torrent
const loadPairing = async () => (await import('./views/pairing.tsx')).Pairing
const loadAdd = async () => (await import('./views/add.tsx')).Add
const loadPublish = async () => (await import('./views/publish.tsx')).Publish
const loadSettings = async () => (await import('./views/settings.tsx')).Settings
const loadEverybody = async () => (await import('./views/everybody.tsx')).Everybody
const loadCluster = async () => (await import('./cluster/screen.tsx')).Cluster
const loadKeptFiles = async () => (await import('./parts/kept-files.tsx')).KeptFilesDialog
const loadSlowDown = async () => (await import('./parts/slow-down.tsx')).SlowDown

/** The alternative limits while the user is asked for their values; otherwise null. */
const unsetLimits = signal<Settings['alternative'] | null>(null)
const stopAsking = (): void => {
  unsetLimits.value = null
}

const roomy = matchMedia('(min-width: 75rem)')
const isWide = signal(roomy.matches)
roomy.addEventListener('change', () => {
  isWide.value = roomy.matches
})
addEventListener('keydown', (event) => {
  const search = document.querySelector<HTMLInputElement>('input[type=search]')
  if (event.key !== 'k' || !(event.ctrlKey || event.metaKey) || search === null) return
  event.preventDefault()
  search.focus()
})

/** What most people open next is there when they do. */
export const fetchNext = (): Promise<void> => fetchScreen(loadTorrent)

export function App() {
  const at = route.value
  const isKnown = linkState.value !== 'refused' && paired.value !== null
  const isList = at.screen === 'transfers' || at.screen === 'torrent'
  const isPair = isWide.value && isKnown && isList && filterCounts.value.all > 0
  return (
    <>
      <Header />
      {isPair ? (
        <main class="pair">
          <div class="scrolls">
            <Transfers beside={at.screen === 'torrent'} />
          </div>
          <div class="scrolls" key={at.screen === 'torrent' ? at.infoHash : ''}>
            {at.screen === 'torrent' ? <Screen at={at} /> : <p class="nothing">{words.value.chooseOne}</p>}
          </div>
        </main>
      ) : (
        <main class="scrolls" key={at.screen === 'cluster' ? `${at.part} ${at.one}` : at.screen}>
          <Main at={at} />
        </main>
      )}
      <NoticeBar />
      {keptFiles.value && <Later load={loadKeptFiles} {...keptFiles.value} />}
      <nav class="places">
        {!isKnown ? null : (
          <a class="floating" data-here={at.screen === 'transfers' && picked.value === null} href="#/add/">
            <Icon name="add" /> {words.value.add}
          </a>
        )}
        {PLACES.filter((place) => place !== 'cluster' || (agent.value?.cluster && !paired.value?.key)).map(
          (place) => (
            <a key={place} href={`#/${place}`} aria-current={at.screen === place ? 'page' : undefined}>
              <Icon name={place} /> {words.value[place]}
            </a>
          ),
        )}
      </nav>
    </>
  )
}

/** Before anybody is known whose transfers these are, there is nothing to show or to ask. */
function Main({ at }: { at: Route }) {
  if (linkState.value === 'refused') return <Later load={loadPairing} />
  return paired.value === null ? <p role="status">{words.value.connecting}</p> : <Screen at={at} />
}

function Screen({ at }: { at: Route }) {
  switch (at.screen) {
    case 'torrent':
      return <Later key="torrent" load={loadTorrent} infoHash={at.infoHash} tab={at.tab} />
    case 'add':
      return <Later key={`add ${at.given}`} load={loadAdd} given={at.given} />
    case 'publish':
      return <Later key="publish" load={loadPublish} />
    case 'settings':
      return <Later key="settings" load={loadSettings} />
    case 'agents':
      return <Later key="agents" load={loadEverybody} />
    case 'cluster':
      return <Later key="cluster" load={loadCluster} />
    default:
      return <Transfers />
  }
}

function Header() {
  const row = agent.value
  const w = words.value
  const tongue = language.value
  return (
    <header>
      {areSeveral.value && paired.value !== null ? (
        <a class="brand" href="#/agents" title={w.allAgents}>
          {nameOf(paired.value)}
        </a>
      ) : (
        <span class="brand">Skep</span>
      )}
      {row === null ? null : (
        <>
          <span class="speed" title={w.down}>
            <Icon name="down" /> {rate(row.downBytesPerSecond, tongue)}
          </span>
          <span class="speed" title={w.up}>
            <Icon name="up" /> {rate(row.upBytesPerSecond, tongue)}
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
      {unsetLimits.value && <Later load={loadSlowDown} alternative={unsetLimits.value} close={stopAsking} />}
      <p class="state" role="status">
        {linkState.value === 'closed' || staleSince.value !== null ? (
          <>
            {linkState.value === 'closed' ? w.offline : w.connecting}{' '}
            {staleSince.value === null
              ? null
              : w.asOf(new Date(staleSince.value).toLocaleTimeString(tongue, { timeStyle: 'short' }))}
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
