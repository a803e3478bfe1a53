// The torrent screen: pieces, files, peers, trackers and actions.

import type { FilePriority, PeerPriority } from '@skep/wire/agent/control.ts'
import { isOnlySeed, ratioOf } from '@skep/wire/agent/seeding.ts'
import { ActionButton } from '../components/command-button.tsx'
import { Icon } from '../components/icon.tsx'
import { Lazy } from '../components/lazy.tsx'
import { Pieces } from '../components/pieces.tsx'
import { isPlayable, Play } from '../components/play.tsx'
import { Remove } from '../components/remove.tsx'
import { Share } from '../components/share.tsx'
import { bytes, duration, percent, rate } from '../model/format.ts'
import { fragmentOf, routeOf, TABS, type Tab } from '../model/route.ts'
import { isUnknown } from '../model/selection.ts'
import { lazyMessages } from '../state/lazy-messages.ts'
import { send, showCommandError } from '../state/outbox.ts'
import { language, messages } from '../state/preferences.ts'
import { details, rowOf, visibleTorrents } from '../state/store.ts'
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
  const currentDetails = details.value?.infoHash === infoHash ? details.value : null
  return (
    <article class="torrent" aria-labelledby="title">
      <div class="title-bar">
        <a
          class="icon-button back"
          href={fragmentOf({ screen: 'transfers' })}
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
          {isUnknown(row)
            ? t.sizeUnknown
            : t.partOfTotal(percent(row.progress, locale), bytes(row.sizeBytes, locale))}
        </span>
        <Rates rates={row} />
        <span>
          {t.orders.ratio}{' '}
          {ratioOf(row).toLocaleString(locale, { minimumFractionDigits: 2, maximumFractionDigits: 2 })}
        </span>
        {row.secondsLeft === null ? null : <span>{t.timeLeft(duration(row.secondsLeft))}</span>}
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
            location.hash = fragmentOf({ screen: 'transfers' })
          }}
        />
      </div>
      <nav class="tabs" aria-label={row.name}>
        {TABS.map((option) => (
          <a
            key={option}
            href={fragmentOf({ screen: 'torrent', infoHash, tab: option })}
            aria-current={option === tab ? 'page' : undefined}
            onClick={replace}
          >
            {t.tabs[option]}
          </a>
        ))}
      </nav>
      <Part infoHash={infoHash} tab={tab} isStopped={isStopped} />
    </article>
  )
}

/** Switches tabs without a history entry, so that Back leaves the torrent. */
function replace(event: MouseEvent & { readonly currentTarget: HTMLAnchorElement }): void {
  if (event.ctrlKey || event.metaKey || event.shiftKey) return
  event.preventDefault()
  location.replace(event.currentTarget.href)
}

/** Goes back in history if the previous entry is the list, which restores the list as it was. */
function goBack(event: MouseEvent): void {
  const { navigation } = window
  const before = navigation?.entries()[(navigation.currentEntry?.index ?? 0) - 1]?.url
  if (!before || routeOf(new URL(before).hash).screen !== 'transfers') return
  event.preventDefault()
  history.back()
}

type Speeds = { readonly downBytesPerSecond: number; readonly upBytesPerSecond: number }

/** Shows the transfer rates that are not zero. */
const Rates = ({ rates: { downBytesPerSecond: down, upBytesPerSecond: up } }: { rates: Speeds }) => (
  <>
    {down === 0 ? null : <span>↓ {rate(down, language.value)}</span>}
    {up === 0 ? null : <span>↑ {rate(up, language.value)}</span>}
  </>
)

function Part({ infoHash, tab, isStopped }: { infoHash: string; tab: Tab; isStopped: boolean }) {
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

const PRIORITIES: readonly FilePriority[] = ['skip', 'low', 'normal', 'high']
const PEER_PRIORITIES: readonly PeerPriority[] = ['ban', 'normal', 'boost', 'pin']

/** The files tab. Files of a stopped torrent cannot be played or saved. */
function Files({ infoHash, isStopped }: { infoHash: string; isStopped: boolean }) {
  const t = messages.value
  const files = details.value?.files ?? []
  if (files.length === 0 && isUnknown(rowOf(infoHash)!.value)) return <p class="placeholder">{t.noFiles}</p>
  return (
    <ul class="rows">
      {files.map(({ file, path, savedAs, sizeBytes, progress, priority }) => (
        <li key={file}>
          <bdi class="name">{path}</bdi>
          {!isStopped && (progress === 1 || isPlayable(path)) ? (
            <Play infoHash={infoHash} file={file} path={path} />
          ) : null}
          <span class="details">
            <span>{t.partOfTotal(percent(progress, language.value), bytes(sizeBytes, language.value))}</span>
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
            {PRIORITIES.map((priority) => (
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
  const peers = details.value?.peers ?? []
  if (peers.length === 0) return <p class="placeholder">{t.noPeers}</p>
  return (
    <ul class="rows">
      {peers.map((each) => (
        <li key={each.peer}>
          <bdi class="name">{each.name ?? each.peer}</bdi>
          <span class="details">
            <span>{each.client}</span>
            <span>{percent(each.progress, locale)}</span>
            <Rates rates={each} />
            {each.unchokeReason ? <span>{t.unchokeReasons[each.unchokeReason]}</span> : null}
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
