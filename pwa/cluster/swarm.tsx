// One swarm: who is in it and how far they are, by the page, as it changes.

import { useEffect, useState } from 'preact/hooks'
import { bytes } from '../model/format.ts'
import { Icon } from '../parts/icon.tsx'
import { language, words } from '../preferences.ts'
import { type SwarmPeer, type WatchedSwarm, watchSwarm } from './calls.ts'
import { clusterWords, number } from './language.ts'
import { Turn } from './swarms.tsx'

const PAGE = 50
/** After a stream has ended, milliseconds. */
const AGAIN_MS = 2000

type Listed = WatchedSwarm['swarms'][number]
type Seen = { readonly swarm: Listed | null; readonly peers: readonly SwarmPeer[]; readonly all: number }

export function Swarm({ infoHash }: { infoHash: string }) {
  const w = clusterWords.value
  const [from, turn] = useState(0)
  const { seen, problem } = useSwarm(infoHash, from)
  const { swarm, peers, all } = seen ?? { swarm: null, peers: [], all: 0 }
  return (
    <article class="cluster swarm" aria-labelledby="title">
      <div class="top">
        <a class="round back" href="#/cluster/swarms" aria-label={words.value.back}>
          <Icon name="back" />
        </a>
        <h1 id="title">
          <bdi>{swarm?.publication?.name ?? infoHash}</bdi>
        </h1>
      </div>
      {problem === '' ? null : <p class="note problem">{problem}</p>}
      <p class="facts" role="status" aria-busy={seen === null}>
        {seen === null ? (
          words.value.connecting
        ) : swarm === null ? (
          w.noSwarm
        ) : (
          <>
            <span>{w.seeders(number(swarm.seeders))}</span>
            <span>{w.leechers(number(swarm.leechers))}</span>
            <span>{w.completed(number(swarm.completed))}</span>
          </>
        )}
      </p>
      <ul class="rows" aria-label={w.peers}>
        {peers.map((peer) => (
          <Peer key={`${peer.address}:${peer.port}:${peer.peerId}`} peer={peer} />
        ))}
      </ul>
      {all <= PAGE ? null : (
        <Turn
          back={from === 0 ? null : () => turn(from - PAGE)}
          on={from + PAGE >= all ? null : () => turn(from + PAGE)}
        />
      )}
    </article>
  )
}

function Peer({ peer }: { peer: SwarmPeer }) {
  const w = clusterWords.value
  const { address, port, peerId, seeder, leftBytes, downloadedBytes } = peer
  const tongue = language.value
  const where =
    address === '' ? w.browser : address.includes(':') ? `[${address}]:${port}` : `${address}:${port}`
  return (
    <li class="peer">
      <span class="name">{where}</span>
      <span class="facts">
        <span>{seeder ? w.seeds : w.left(bytes(Number(leftBytes), tongue))}</span>
        <span>{w.downloaded(bytes(Number(downloadedBytes), tongue))}</span>
        {peerId === '' ? null : <code>{idOf(peerId)}</code>}
      </span>
    </li>
  )
}

/** As trackers write them: letters and digits as they are, other bytes as %xx. */
const idOf = (base64: string): string =>
  Array.from(atob(base64), (one) =>
    /[\w.~-]/.test(one) ? one : `%${one.charCodeAt(0).toString(16).padStart(2, '0')}`,
  ).join('')

function useSwarm(infoHash: string, from: number) {
  const [seen, show] = useState<Seen | null>(null)
  const [problem, complain] = useState('')
  useEffect(() => {
    const end = new AbortController()
    let timer = 0
    const look = async (): Promise<void> => {
      const hash = btoa(
        String.fromCharCode(...(infoHash.match(/../g) ?? []).map((two) => Number.parseInt(two, 16))),
      )
      // `peersMost` is the deprecated name of `maxPeers`. During an upgrade, older replicas accept only that.
      const asked = { infoHashes: [hash], peers: true, peersFrom: from, peersMost: PAGE }
      let now: Seen = { swarm: null, peers: [], all: 0 }
      try {
        for await (const { swarms = [], gone = [], peers: [page] = [] } of watchSwarm(asked, end.signal)) {
          const swarm = swarms[0] ?? (gone.length > 0 ? null : now.swarm)
          now = swarm === null ? { swarm, peers: [], all: 0 } : { ...now, swarm }
          if (page) now = { ...now, peers: page.peers, all: page.peers.length + page.moreCount }
          show(now)
          complain('')
        }
      } catch (error) {
        if (!end.signal.aborted) complain((error as Error).message)
      }
      if (!end.signal.aborted) timer = window.setTimeout(look, AGAIN_MS)
    }
    void look()
    return () => {
      end.abort()
      clearTimeout(timer)
    }
  }, [infoHash, from])
  return { seen, problem }
}
