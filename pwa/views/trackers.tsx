// A torrent's trackers and web seeds: which cluster member responded, swarm counts and the next announce.

import type { TrackerRow, WebSeedRow } from '@skep/wire/agent/control.ts'
import { useEffect, useState } from 'preact/hooks'
import { formatDuration } from '../model/format.ts'
import { lazyMessages } from '../state/lazy-messages.ts'
import { messages } from '../state/preferences.ts'
import { agent, torrentDetails } from '../state/store.ts'

export function Trackers() {
  const trackers = torrentDetails.value?.trackers ?? []
  const webSeeds = torrentDetails.value?.webSeeds ?? []
  const nameOf = useMemberNames()
  if (trackers.length + webSeeds.length === 0) return <p class="placeholder">{messages.value.noTrackers}</p>
  return (
    <ul class="rows">
      {trackers.map((tracker) => (
        <li key={tracker.url}>
          <bdi class="name">{tracker.url}</bdi>
          <span class={tracker.problem === null ? 'details' : 'details problem'}>
            <TrackerDetails row={tracker} nameOf={nameOf} />
          </span>
        </li>
      ))}
      {webSeeds.map((seed) => (
        <WebSeed key={seed.url} row={seed} />
      ))}
    </ul>
  )
}

function WebSeed({ row }: { row: WebSeedRow }) {
  const { url, problem, failedFiles, failedFilesCount } = row
  const t = lazyMessages.value
  return (
    <li>
      <bdi class="name">{url}</bdi>
      <span class={problem === null && failedFilesCount === 0 ? 'details' : 'details problem'}>
        <span>{t.webSeed}</span>
        {problem === null ? null : <span>{problem}</span>}
        {failedFilesCount === 0 ? null : <span>{t.failedFiles(failedFilesCount)}</span>}
      </span>
      {failedFiles.map((file) => (
        <span key={file.path} class="details problem">
          <bdi>{file.path}</bdi>
          <span>{file.problem}</span>
        </span>
      ))}
    </li>
  )
}

type MemberNameResolver = (endpoint: string) => string

/**
 * Returns a function that maps an endpoint to a member name of the agent's own cluster. Other endpoints are
 * returned unchanged.
 */
function useMemberNames(): MemberNameResolver {
  const [nameOf, setNameOf] = useState<MemberNameResolver>(() => (endpoint: string) => endpoint)
  const hasCluster = agent.value?.cluster === true
  useEffect(() => {
    if (hasCluster)
      void import('../cluster/state/members.ts')
        .then(({ memberNameResolver: createResolver }) => createResolver())
        .then((found) => setNameOf(() => found))
        .catch(() => {})
  }, [hasCluster])
  return nameOf
}

function TrackerDetails({ row, nameOf }: { row: TrackerRow; nameOf: MemberNameResolver }) {
  const { state, problem, seeders, leechers, lastEndpoint, nextAt } = row
  const t = lazyMessages.value
  return (
    <>
      {problem === null ? null : <span>{problem}</span>}
      {state === 'waiting' ? <span>{t.backupTracker}</span> : null}
      {seeders === null || state === 'waiting' ? null : <span>↑ {seeders}</span>}
      {leechers === null || state === 'waiting' ? null : <span>↓ {leechers}</span>}
      {lastEndpoint === null ? null : <span>{t.responseFrom(nameOf(lastEndpoint))}</span>}
      {state === 'announcing' ? (
        <span>{t.announcing}</span>
      ) : nextAt === null ? null : (
        <span>{t.nextAnnounce(formatDuration(Math.max(0, (nextAt - Date.now()) / 1000)))}</span>
      )}
    </>
  )
}
