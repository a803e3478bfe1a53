// The screen for one swarm: a live, paginated list of its peers and their progress.

import { clientNameOf, formatPeerId } from '@skep/wire/bittorrent/peer-id.ts'
import { useEffect, useState } from 'preact/hooks'
import { Icon } from '../components/icon.tsx'
import { formatBytes } from '../model/format.ts'
import { language, messages } from '../state/preferences.ts'
import { type SwarmPeer, type WatchedSwarm, watchSwarm } from './state/api.ts'
import { clusterMessages, formatNumber } from './state/language.ts'
import { Pager, SwarmHash } from './swarms.tsx'

const PAGE_SIZE = 50
/** Delay before reopening an ended stream, in milliseconds. */
const RECONNECT_DELAY_MS = 2000

type ListedSwarm = WatchedSwarm['swarms'][number]
type SwarmPage = {
  readonly swarm: ListedSwarm | null
  readonly peers: readonly SwarmPeer[]
  readonly total: number
}

export function Swarm({ infoHash }: { infoHash: string }) {
  const t = clusterMessages.value
  const [from, setFrom] = useState(0)
  const { seen, problem } = useSwarm(infoHash, from)
  const { swarm, peers, total } = seen ?? { swarm: null, peers: [], total: 0 }
  return (
    <article class="cluster swarm" aria-labelledby="title">
      <div class="title-bar">
        <a class="icon-button back" href="#/cluster/swarms" aria-label={messages.value.back}>
          <Icon name="back" />
        </a>
        <h1 id="title">
          <bdi>{swarm?.publication?.name ?? infoHash}</bdi>
        </h1>
      </div>
      {problem === '' ? null : <p class="note problem">{problem}</p>}
      <p class="details" role="status" aria-busy={seen === null}>
        {seen === null ? (
          messages.value.connecting
        ) : swarm === null ? (
          t.noSwarm
        ) : (
          <>
            {swarm.publication && (
              <span>{formatBytes(Number(swarm.publication.sizeBytes), language.value)}</span>
            )}
            <span>{t.seeders(formatNumber(swarm.seeders))}</span>
            <span>{t.leechers(formatNumber(swarm.leechers))}</span>
            <span>{t.completed(formatNumber(swarm.completed))}</span>
            <SwarmHash infoHash={infoHash} swarms={[swarm]} />
          </>
        )}
      </p>
      <ul class="rows" aria-label={t.peers}>
        {peers.map((peer) => (
          <Peer key={`${peer.address}:${peer.port}:${peer.peerId}`} peer={peer} />
        ))}
      </ul>
      {total <= PAGE_SIZE ? null : (
        <Pager
          onPrevious={from === 0 ? null : () => setFrom(from - PAGE_SIZE)}
          onNext={from + PAGE_SIZE >= total ? null : () => setFrom(from + PAGE_SIZE)}
        />
      )}
    </article>
  )
}

function Peer({ peer }: { peer: SwarmPeer }) {
  const t = clusterMessages.value
  const { address, port, peerId, seeder, leftBytes, downloadedBytes } = peer
  const locale = language.value
  const endpoint =
    address === '' ? t.browser : address.includes(':') ? `[${address}]:${port}` : `${address}:${port}`
  return (
    <li class="peer">
      <span class="name">{endpoint}</span>
      <span class="details">
        {peerId === '' ? null : <b>{clientNameOf(atob(peerId))}</b>}
        <span>{seeder ? t.seeding : t.left(formatBytes(Number(leftBytes), locale))}</span>
        <span>{t.downloaded(formatBytes(Number(downloadedBytes), locale))}</span>
        {peerId === '' ? null : <code>{formatPeerId(atob(peerId))}</code>}
      </span>
    </li>
  )
}

function useSwarm(infoHash: string, from: number) {
  const [seen, setSeen] = useState<SwarmPage | null>(null)
  const [problem, setProblem] = useState('')
  useEffect(() => {
    const end = new AbortController()
    let timer = 0
    const watch = async (): Promise<void> => {
      const hash = btoa(
        String.fromCharCode(...(infoHash.match(/../g) ?? []).map((hexByte) => Number.parseInt(hexByte, 16))),
      )
      const request = { infoHashes: [hash], peers: true, peersFrom: from, maxPeers: PAGE_SIZE }
      let now: SwarmPage = { swarm: null, peers: [], total: 0 }
      try {
        for await (const { swarms = [], gone = [], peers: [page] = [] } of watchSwarm(request, end.signal)) {
          const swarm = swarms[0] ?? (gone.length > 0 ? null : now.swarm)
          now = swarm === null ? { swarm, peers: [], total: 0 } : { ...now, swarm }
          if (page) now = { ...now, peers: page.peers, total: page.peers.length + page.moreCount }
          setSeen(now)
          setProblem('')
        }
      } catch (error) {
        if (!end.signal.aborted) setProblem((error as Error).message)
      }
      if (!end.signal.aborted) timer = window.setTimeout(watch, RECONNECT_DELAY_MS)
    }
    void watch()
    return () => {
      end.abort()
      clearTimeout(timer)
    }
  }, [infoHash, from])
  return { seen, problem }
}
