// A torrent's trackers and web seeds: which cluster member responded, swarm counts and the next announce.

import type { TrackerRow, WebSeedRow } from '@skep/wire/agent/control.ts'
import { useEffect, useState } from 'preact/hooks'
import { duration } from '../model/format.ts'
import { messages } from '../state/preferences.ts'
import { agent, details } from '../state/store.ts'
import { lazyMessages } from '../state/lazy-messages.ts'

export function Trackers() {
  const trackers = details.value?.trackers ?? []
  const webSeeds = details.value?.webSeeds ?? []
  const nameOf = useMembers()
  if (trackers.length + webSeeds.length === 0) return <p class="nothing">{messages.value.noTrackers}</p>
  return (
    <ul class="rows">
      {trackers.map((tracker) => (
        <li key={tracker.url}>
          <bdi class="name">{tracker.url}</bdi>
          <span class={tracker.problem === null ? 'facts' : 'facts problem'}>
            <Facts of={tracker} nameOf={nameOf} />
          </span>
        </li>
      ))}
      {webSeeds.map((seed) => (
        <WebSeed key={seed.url} of={seed} />
      ))}
    </ul>
  )
}

function WebSeed({ of }: { of: WebSeedRow }) {
  const { url, problem, failedFiles, failedFilesCount } = of
  const w = lazyMessages.value
  return (
    <li>
      <bdi class="name">{url}</bdi>
      <span class={problem === null && failedFilesCount === 0 ? 'facts' : 'facts problem'}>
        <span>{w.webSeed}</span>
        {problem === null ? null : <span>{problem}</span>}
        {failedFilesCount === 0 ? null : <span>{w.failedFiles(failedFilesCount)}</span>}
      </span>
      {failedFiles.map((file) => (
        <span key={file.path} class="facts problem">
          <bdi>{file.path}</bdi>
          <span>{file.problem}</span>
        </span>
      ))}
    </li>
  )
}

type NameOf = (endpoint: string) => string

/**
 * Returns a function that maps an endpoint to a member name of the agent's own cluster. Other endpoints are
 * returned unchanged.
 */
function useMembers(): NameOf {
  const [nameOf, setNameOf] = useState<NameOf>(() => (endpoint: string) => endpoint)
  const hasCluster = agent.value?.cluster === true
  useEffect(() => {
    if (hasCluster)
      void import('../cluster/state/members.ts')
        .then(({ memberNameResolver: membersByPlace }) => membersByPlace())
        .then((found) => setNameOf(() => found))
        .catch(() => {})
  }, [hasCluster])
  return nameOf
}

function Facts({ of, nameOf }: { of: TrackerRow; nameOf: NameOf }) {
  const { state, problem, seeders, leechers, lastEndpoint, nextAt } = of
  const w = lazyMessages.value
  return (
    <>
      {problem === null ? null : <span>{problem}</span>}
      {state === 'waiting' ? <span>{w.spare}</span> : null}
      {seeders === null || state === 'waiting' ? null : <span>↑ {seeders}</span>}
      {leechers === null || state === 'waiting' ? null : <span>↓ {leechers}</span>}
      {lastEndpoint === null ? null : <span>{w.answered(nameOf(lastEndpoint))}</span>}
      {state === 'announcing' ? (
        <span>{w.asks}</span>
      ) : nextAt === null ? null : (
        <span>{w.next(duration(Math.max(0, (nextAt - Date.now()) / 1000)))}</span>
      )}
    </>
  )
}
