// The screen for one swarm: a live, paginated list of its peers and their progress.

import { clientNameOf, formatPeerId } from '@skep/wire/bittorrent/peer-id.ts'
import { useEffect, useState } from 'preact/hooks'
import { Icon } from '../components/icon.tsx'
import { formatBytes } from '../model/format.ts'
import { hexToBase64, type ListedSwarm, nameSwarms } from '../model/swarms.ts'
import { language, messages } from '../state/preferences.ts'
import { allTorrents } from '../state/store.ts'
import { isWideScreen } from '../state/wide-screen.ts'
import { DataTable } from './data-table.tsx'
import { type SwarmPeer, watchSwarm } from './state/api.ts'
import { clusterMessages } from './state/language.ts'
import { pollWhileVisible } from './state/watch.ts'
import { Pager, SwarmFacts } from './swarms.tsx'

const PAGE_SIZE = 50
/** Delay before reopening an ended stream, in milliseconds. */
const RECONNECT_DELAY_MS = 2000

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
  const [named] = nameSwarms(swarm ? [swarm] : [], allTorrents())
  return (
    <article class="cluster swarm" aria-labelledby="title">
      <div class="title-bar">
        <a class="icon-button back" href="#/cluster/swarms" aria-label={messages.value.back}>
          <Icon name="back" />
        </a>
        <h1 id="title">
          <bdi>{named?.name || infoHash}</bdi>
        </h1>
      </div>
      {problem === '' ? null : <p class="note problem">{problem}</p>}
      <p class="details" role="status" aria-busy={seen === null}>
        {seen === null ? (
          messages.value.connecting
        ) : named === undefined ? (
          t.noSwarm
        ) : (
          <SwarmFacts swarm={named} />
        )}
      </p>
      {peers.length > 0 && <Peers peers={peers} />}
      {total <= PAGE_SIZE ? null : (
        <Pager
          onPrevious={from === 0 ? null : () => setFrom(from - PAGE_SIZE)}
          onNext={from + PAGE_SIZE >= total ? null : () => setFrom(from + PAGE_SIZE)}
        />
      )}
    </article>
  )
}

function endpointOf({ address, port }: SwarmPeer): string {
  return address === ''
    ? clusterMessages.value.browser
    : address.includes(':')
      ? `[${address}]:${port}`
      : `${address}:${port}`
}

function keyOf(peer: SwarmPeer): string {
  return endpointOf(peer) + peer.peerId
}

function clientOf({ peerId }: SwarmPeer) {
  return peerId && <b>{clientNameOf(atob(peerId))}</b>
}

function idOf({ peerId }: SwarmPeer) {
  return peerId && <code>{formatPeerId(atob(peerId))}</code>
}

function amount(bytes: string): string {
  return formatBytes(Number(bytes), language.value)
}

function Peers({ peers }: { peers: readonly SwarmPeer[] }) {
  const t = clusterMessages.value
  if (isWideScreen.value)
    return (
      <DataTable
        label={t.peers}
        rows={peers}
        keyOf={keyOf}
        columns={{
          'peer-address': [t.columns.address, 'text', endpointOf],
          ...(peers.some((peer) => peer.passkeyName) && {
            'peer-user': [t.columns.user, 'text', (peer: SwarmPeer) => peer.passkeyName],
          }),
          'peer-client': [t.columns.client, 'text', clientOf],
          'peer-left': [
            t.columns.left,
            'numeric',
            (peer) => (peer.seeder ? t.seeding : amount(peer.leftBytes)),
          ],
          'peer-downloaded': [
            messages.value.columns.downloaded,
            'numeric',
            (peer) => amount(peer.downloadedBytes),
          ],
          'peer-id': [t.columns.peerId, 'text', idOf],
        }}
      />
    )
  return (
    <ul class="rows" aria-label={t.peers}>
      {peers.map((peer) => (
        <li key={keyOf(peer)} class="peer">
          <span class="name">{endpointOf(peer)}</span>
          <span class="details">
            {peer.passkeyName && <span>{`${t.columns.user}: ${peer.passkeyName}`}</span>}
            {clientOf(peer)}
            <span>{peer.seeder ? t.seeding : t.left(amount(peer.leftBytes))}</span>
            <span>{t.downloaded(amount(peer.downloadedBytes))}</span>
            {idOf(peer)}
          </span>
        </li>
      ))}
    </ul>
  )
}

function useSwarm(infoHash: string, from: number) {
  const [seen, setSeen] = useState<SwarmPage | null>(null)
  const [problem, setProblem] = useState('')
  useEffect(() => {
    const watch = async (signal: AbortSignal): Promise<void> => {
      const request = {
        infoHashes: [hexToBase64(infoHash)],
        peers: true,
        peersFrom: from,
        maxPeers: PAGE_SIZE,
      }
      let now: SwarmPage = { swarm: null, peers: [], total: 0 }
      try {
        for await (const { swarms = [], gone = [], peers: [page] = [] } of watchSwarm(request, signal)) {
          const swarm = swarms[0] ?? (gone.length > 0 ? null : now.swarm)
          now = swarm === null ? { swarm, peers: [], total: 0 } : { ...now, swarm }
          if (page) now = { ...now, peers: page.peers, total: page.peers.length + page.moreCount }
          setSeen(now)
          setProblem('')
        }
      } catch (error) {
        if (!signal.aborted) setProblem((error as Error).message)
      }
    }
    return pollWhileVisible(RECONNECT_DELAY_MS, watch)
  }, [infoHash, from])
  return { seen, problem }
}
