// The torrent screen: pieces, files, peers, trackers and actions.

import { isOnlySeed, shareRatioOf } from '@skep/wire/agent/seeding.ts'
import { useEffect } from 'preact/hooks'
import { ActionButton, DialogButton } from '../components/command-button.tsx'
import { Icon } from '../components/icon.tsx'
import { Lazy } from '../components/lazy.tsx'
import { Pieces } from '../components/pieces.tsx'
import { Select } from '../components/select.tsx'
import { describeState } from '../components/transfer-row.tsx'
import { formatBytes, formatDuration, formatPercent, formatRate, formatRatio } from '../model/format.ts'
import { parseRoute, routeToFragment, TABS, type Tab } from '../model/route.ts'
import { isSizeUnknown, isStopped } from '../model/selection.ts'
import { lazyMessages } from '../state/lazy-messages.ts'
import { send, showCommandError } from '../state/outbox.ts'
import { language } from '../state/preferences.ts'
import { rowOf, torrentDetails, visibleTorrents } from '../state/store.ts'
import { Conflict } from './details/conflict.tsx'
import { Files } from './details/files.tsx'
import '../styles/screens.css'

async function loadTrackers() {
  return (await import('./details/trackers.tsx')).Trackers
}

async function loadLog() {
  return (await import('./details/log.tsx')).Log
}

async function loadInfo() {
  return (await import('./details/info.tsx')).Info
}

async function loadOptions() {
  return (await import('./details/options.tsx')).Options
}

export function Torrent({ infoHash, tab }: { infoHash: string; tab: Tab }) {
  visibleTorrents.value
  const row = rowOf(infoHash)?.value
  const t = lazyMessages.value
  const locale = language.value
  useEffect(() => {
    if (row !== undefined && document.querySelector('.split-view') !== null)
      void import('./desktop/keyboard.ts').then(
        ({ selectShownTorrent }) => selectShownTorrent(infoHash),
        () => {},
      )
  }, [infoHash, row === undefined])
  if (row === undefined) return <p class="placeholder">{t.noResults}</p>
  const currentDetails = torrentDetails.value?.infoHash === infoHash ? torrentDetails.value : null
  return (
    <article class="torrent" aria-labelledby="title">
      <div class="title-bar">
        <a
          class="icon-button back"
          href={routeToFragment({ screen: 'transfers' })}
          aria-label={t.back}
          onClick={goBack}
        >
          <Icon name="back" />
          <Icon name="close" />
        </a>
        <h1 id="title" tabIndex={-1}>
          <bdi>{row.name || infoHash}</bdi>
        </h1>
      </div>
      <p class="details">
        <span>{describeState(row)}</span>
        {row.queuePosition ? (
          <span>
            {t.queue} #{row.queuePosition}
          </span>
        ) : null}
        <span>
          {isSizeUnknown(row)
            ? t.sizeUnknown
            : t.partOfTotal(formatPercent(row.progress, locale), formatBytes(row.sizeBytes, locale))}
        </span>
        <Rates rates={row} />
        <span>
          {t.orders.ratio} {formatRatio(shareRatioOf(row), locale)}
        </span>
        {row.secondsLeft === null ? null : <span>{t.timeLeft(formatDuration(row.secondsLeft))}</span>}
      </p>
      {row.problem === null ? null : (
        <p class="problem">
          <Icon name="trouble" /> {row.problem}
        </p>
      )}
      {row.hasConflict && <Conflict infoHash={infoHash} />}
      {isOnlySeed(row) ? <p class="note">{t.onlySeed}</p> : null}
      <Pieces map={currentDetails?.pieces} progress={row.progress} label={t.orders.progress} />
      <div class="actions">
        <ActionButton action={isStopped(row) ? 'resume' : 'pause'} torrents={[infoHash]} />
        <DialogButton kind="share" torrents={[infoHash]} />
        <DialogButton kind="remove" torrents={[infoHash]} />
        <DialogButton kind="menu" torrents={[infoHash]} />
      </div>
      <nav class="tabs" aria-label={row.name}>
        {TABS.map((option) => (
          <a
            key={option}
            href={routeToFragment({ screen: 'torrent', infoHash, tab: option })}
            aria-current={option === tab ? 'page' : undefined}
            onClick={navigateWithoutHistory}
          >
            {t.tabs[option]}
          </a>
        ))}
      </nav>
      <TabContent infoHash={infoHash} tab={tab} />
    </article>
  )
}

/** Switches tabs without a history entry, so that Back leaves the torrent. */
function navigateWithoutHistory(event: MouseEvent & { readonly currentTarget: HTMLAnchorElement }): void {
  if (event.ctrlKey || event.metaKey || event.shiftKey) return
  event.preventDefault()
  location.replace(event.currentTarget.href)
}

/** Goes back in history if the previous entry is the list, which restores the list as it was. */
function goBack(event: MouseEvent): void {
  const { navigation } = window
  const before = navigation?.entries()[(navigation.currentEntry?.index ?? 0) - 1]?.url
  if (!before || parseRoute(new URL(before).hash).screen !== 'transfers') return
  event.preventDefault()
  history.back()
}

type Speeds = { readonly downBytesPerSecond: number; readonly upBytesPerSecond: number }

/** Shows the transfer rates that are not zero. */
function Rates({ rates: { downBytesPerSecond: down, upBytesPerSecond: up } }: { rates: Speeds }) {
  return (
    <>
      {down === 0 ? null : <span>↓ {formatRate(down, language.value)}</span>}
      {up === 0 ? null : <span>↑ {formatRate(up, language.value)}</span>}
    </>
  )
}

function TabContent({ infoHash, tab }: { infoHash: string; tab: Tab }) {
  switch (tab) {
    case 'files':
      return <Files infoHash={infoHash} />
    case 'peers':
      return <Peers infoHash={infoHash} />
    case 'trackers':
      return <Lazy load={loadTrackers} infoHash={infoHash} />
    case 'info':
      return <Lazy load={loadInfo} infoHash={infoHash} />
    case 'log':
      return <Lazy load={loadLog} />
    case 'options':
      return <Lazy load={loadOptions} infoHash={infoHash} />
  }
}

function Peers({ infoHash }: { infoHash: string }) {
  const t = lazyMessages.value
  const locale = language.value
  const peers = torrentDetails.value?.peers ?? []
  if (peers.length === 0) return <p class="placeholder">{t.noPeers}</p>
  return (
    <ul class="rows">
      {peers.map((each) => (
        <li key={each.peer}>
          <bdi class="name">{each.name ?? each.peer}</bdi>
          <span class="details">
            <span>{each.client}</span>
            <span>{formatPercent(each.progress, locale)}</span>
            <Rates rates={each} />
            {each.unchokeReason ? <span>{t.unchokeReasons[each.unchokeReason]}</span> : null}
            {each.utp ? <span>uTP</span> : null}
            {each.encrypted ? <span>{t.encrypted}</span> : null}
          </span>
          <Select
            name={each.peer}
            value={each.priority}
            choices={t.peerPriority}
            onChange={(priority) =>
              void send({
                command: 'prioritize',
                torrent: infoHash,
                peers: [{ peer: each.peer, priority }],
              }).catch(showCommandError)
            }
          />
        </li>
      ))}
    </ul>
  )
}
