// The torrent screen: pieces, files, peers, trackers and actions.

import type { FilePriority, PeerPriority } from '@skep/wire/agent/control.ts'
import { isOnlySeed, shareRatioOf } from '@skep/wire/agent/seeding.ts'
import { ActionButton } from '../components/command-button.tsx'
import { Icon } from '../components/icon.tsx'
import { Lazy } from '../components/lazy.tsx'
import { Pieces } from '../components/pieces.tsx'
import { isPlayable, Play } from '../components/play.tsx'
import { Remove } from '../components/remove.tsx'
import { Share } from '../components/share.tsx'
import { formatBytes, formatDuration, formatPercent, formatRate } from '../model/format.ts'
import { parseRoute, routeToFragment, TABS, type Tab } from '../model/route.ts'
import { isSizeUnknown } from '../model/selection.ts'
import { lazyMessages } from '../state/lazy-messages.ts'
import { send, showCommandError } from '../state/outbox.ts'
import { language, messages } from '../state/preferences.ts'
import { rowOf, torrentDetails, visibleTorrents } from '../state/store.ts'
import '../styles/screens.css'

const loadTrackers = async () => (await import('./trackers.tsx')).Trackers
const loadLog = async () => (await import('./log.tsx')).Log
const loadOptions = async () => (await import('./options.tsx')).Options

export function Torrent({ infoHash, tab }: { infoHash: string; tab: Tab }) {
  visibleTorrents.value
  const row = rowOf(infoHash)?.value
  const t = messages.value
  const locale = language.value
  if (row === undefined) return <p class="placeholder">{t.noResults}</p>
  const isStopped = row.state === 'paused' || row.state === 'failed'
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
        </a>
        <h1 id="title">
          <bdi>{row.name || infoHash}</bdi>
        </h1>
      </div>
      <p class="details">
        <span>{t.state[row.state]}</span>
        <span>
          {isSizeUnknown(row)
            ? t.sizeUnknown
            : t.partOfTotal(formatPercent(row.progress, locale), formatBytes(row.sizeBytes, locale))}
        </span>
        <Rates rates={row} />
        <span>
          {t.orders.ratio}{' '}
          {shareRatioOf(row).toLocaleString(locale, { minimumFractionDigits: 2, maximumFractionDigits: 2 })}
        </span>
        {row.secondsLeft === null ? null : <span>{t.timeLeft(formatDuration(row.secondsLeft))}</span>}
      </p>
      {row.problem === null ? null : (
        <p class="problem">
          <Icon name="trouble" /> {row.problem}
        </p>
      )}
      {isOnlySeed(row) ? <p class="note">{t.onlySeed}</p> : null}
      <Pieces map={currentDetails?.pieces} progress={row.progress} label={t.orders.progress} />
      <div class="actions">
        <ActionButton
          command={isStopped ? 'resume' : 'pause'}
          name={isStopped ? t.resume : t.pause}
          torrents={[infoHash]}
        />
        <ActionButton command="verify" name={t.verify} torrents={[infoHash]} />
        <Share infoHash={infoHash} name={row.name} />
        <Remove
          torrents={[infoHash]}
          name={row.name || infoHash}
          onDone={() => {
            location.hash = routeToFragment({ screen: 'transfers' })
          }}
        />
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
      <TabContent infoHash={infoHash} tab={tab} isStopped={isStopped} />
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
const Rates = ({ rates: { downBytesPerSecond: down, upBytesPerSecond: up } }: { rates: Speeds }) => (
  <>
    {down === 0 ? null : <span>↓ {formatRate(down, language.value)}</span>}
    {up === 0 ? null : <span>↑ {formatRate(up, language.value)}</span>}
  </>
)

function TabContent({ infoHash, tab, isStopped }: { infoHash: string; tab: Tab; isStopped: boolean }) {
  switch (tab) {
    case 'files':
      return <Files infoHash={infoHash} isStopped={isStopped} />
    case 'peers':
      return <Peers infoHash={infoHash} />
    case 'trackers':
      return <Lazy load={loadTrackers} />
    case 'log':
      return <Lazy load={loadLog} />
    case 'options':
      return <Lazy load={loadOptions} infoHash={infoHash} />
  }
}

const FILE_PRIORITIES: readonly FilePriority[] = ['skip', 'low', 'normal', 'high']
const PEER_PRIORITIES: readonly PeerPriority[] = ['ban', 'normal', 'boost', 'pin']

/** The files tab. Files of a stopped torrent cannot be played or saved. */
function Files({ infoHash, isStopped }: { infoHash: string; isStopped: boolean }) {
  const t = messages.value
  const files = torrentDetails.value?.files ?? []
  if (files.length === 0 && isSizeUnknown(rowOf(infoHash)!.value))
    return <p class="placeholder">{t.noFiles}</p>
  return (
    <ul class="rows">
      {files.map(({ file, path, savedAs, sizeBytes, progress, priority }) => (
        <li key={file}>
          <bdi class="name">{path}</bdi>
          {!isStopped && (progress === 1 || isPlayable(path)) ? (
            <Play infoHash={infoHash} file={file} path={path} />
          ) : null}
          <span class="details">
            <span>
              {t.partOfTotal(formatPercent(progress, language.value), formatBytes(sizeBytes, language.value))}
            </span>
            {savedAs !== undefined && (
              <span class="saved-as">
                {lazyMessages.value.savedAs} <bdi>{savedAs}</bdi>
              </span>
            )}
          </span>
          <select
            aria-label={path}
            value={priority}
            onChange={({ currentTarget }) =>
              void send({
                command: 'prioritize',
                torrent: infoHash,
                files: [{ file, priority: currentTarget.value as FilePriority }],
              }).catch(showCommandError)
            }
          >
            {FILE_PRIORITIES.map((priority) => (
              <option key={priority} value={priority}>
                {t.priority[priority]}
              </option>
            ))}
          </select>
        </li>
      ))}
    </ul>
  )
}

function Peers({ infoHash }: { infoHash: string }) {
  const t = messages.value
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
          <select
            aria-label={each.peer}
            value={each.priority}
            onChange={({ currentTarget }) =>
              void send({
                command: 'prioritize',
                torrent: infoHash,
                peers: [{ peer: each.peer, priority: currentTarget.value as PeerPriority }],
              }).catch(showCommandError)
            }
          >
            {PEER_PRIORITIES.map((priority) => (
              <option key={priority} value={priority}>
                {t.peerPriority[priority]}
              </option>
            ))}
          </select>
        </li>
      ))}
    </ul>
  )
}
