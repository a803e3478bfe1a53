// A paginated list of the cluster's swarms, sorted and filtered by the server.

import { useEffect, useState } from 'preact/hooks'
import { Icon } from '../components/icon.tsx'
import { formatBytes } from '../model/format.ts'
import { routeToFragment } from '../model/route.ts'
import { language, messages } from '../state/preferences.ts'
import { hybridHashPairs } from '../state/store.ts'
import { type ListedSwarms, listSwarms } from './state/api.ts'
import { clusterMessages, formatNumber } from './state/language.ts'

const PAGE_SIZE = 25
/** Refresh interval in milliseconds. */
const REFRESH_INTERVAL_MS = 2000
const SORT_ORDERS = {
  largest: 'ORDER_UNSPECIFIED',
  seeders: 'ORDER_SEEDERS',
  leechers: 'ORDER_LEECHERS',
  name: 'ORDER_NAME',
  age: 'ORDER_AGE',
} as const
type Order = keyof typeof SORT_ORDERS

export function Swarms() {
  const t = clusterMessages.value
  const [order, setOrder] = useState<Order>('largest')
  const [filter, setFilter] = useState('')
  /** Stack of page tokens, ending with that of the current page. */
  const [pages, setPages] = useState<readonly string[]>([''])
  const { found, problem } = useSwarmPage(order, filter, pages.at(-1)!)
  const fromFirstPage = (change: () => void): void => {
    setPages([''])
    change()
  }
  return (
    <>
      <search class="toolbar">
        <label class="search">
          <Icon name="search" />
          <input
            type="search"
            aria-label={messages.value.search}
            placeholder={messages.value.search}
            value={filter}
            maxLength={60}
            onInput={({ currentTarget }) => fromFirstPage(() => setFilter(currentTarget.value))}
          />
        </label>
        <select
          aria-label={t.sortBy}
          value={order}
          onChange={({ currentTarget }) => fromFirstPage(() => setOrder(currentTarget.value as Order))}
        >
          {(Object.keys(SORT_ORDERS) as Order[]).map((each) => (
            <option key={each} value={each}>
              {t.orders[each]}
            </option>
          ))}
        </select>
      </search>
      {problem === '' ? null : <p class="note problem">{problem}</p>}
      {found === null ? (
        <p class="placeholder" aria-busy="true">
          {problem === '' ? messages.value.connecting : ''}
        </p>
      ) : (
        <SwarmListPage found={found} filtered={filter !== ''} />
      )}
      {found === null || (pages.length === 1 && found.nextPageToken === '') ? null : (
        <Pager
          onPrevious={pages.length === 1 ? null : () => setPages(pages.slice(0, -1))}
          onNext={found.nextPageToken === '' ? null : () => setPages([...pages, found.nextPageToken])}
        />
      )}
    </>
  )
}

/** Previous and next buttons. A null handler disables its button. */
export function Pager({
  onPrevious,
  onNext,
}: {
  onPrevious: (() => void) | null
  onNext: (() => void) | null
}) {
  const t = clusterMessages.value
  return (
    <div class="actions">
      <button type="button" disabled={onPrevious === null} onClick={() => onPrevious?.()}>
        {t.previous}
      </button>
      <button type="button" disabled={onNext === null} onClick={() => onNext?.()}>
        {t.next}
      </button>
    </div>
  )
}

/** Polls one page of the list. The previous result stays visible until a new one arrives. */
function useSwarmPage(order: Order, filter: string, pageToken: string) {
  const [found, setFound] = useState<ListedSwarms | null>(null)
  const [problem, setProblem] = useState('')
  useEffect(() => {
    let timer = 0
    let ended = false
    const poll = async (): Promise<void> => {
      const request = { pageSize: PAGE_SIZE, order: SORT_ORDERS[order], filter, pageToken }
      const result = await listSwarms(request).catch((error: Error) => error)
      if (ended) return
      setProblem(result instanceof Error ? result.message : '')
      if (!(result instanceof Error)) setFound(result)
      timer = window.setTimeout(poll, REFRESH_INTERVAL_MS)
    }
    void poll()
    return () => {
      ended = true
      clearTimeout(timer)
    }
  }, [order, filter, pageToken])
  return { found, problem }
}

function SwarmListPage({ found, filtered }: { found: ListedSwarms; filtered: boolean }) {
  const t = clusterMessages.value
  if (found.totalCount === 0)
    return <p class="placeholder">{filtered ? messages.value.noResults : t.noSwarms}</p>
  return (
    <>
      <p class="details">{t.swarmCount(formatNumber(found.totalCount))}</p>
      <ul class="rows" aria-label={t.swarms}>
        {found.swarms.map(({ infoHash, seeders, leechers, completed, publication }) => (
          <li key={infoHash}>
            <a
              class="name"
              href={routeToFragment({ screen: 'cluster', part: 'swarms', selected: base64ToHex(infoHash) })}
            >
              <bdi>{publication?.name ?? base64ToHex(infoHash)}</bdi>
            </a>
            <span class="details">
              {publication ? <span>{formatBytes(Number(publication.sizeBytes), language.value)}</span> : null}
              <span>{t.seeders(formatNumber(seeders))}</span>
              <span>{t.leechers(formatNumber(leechers))}</span>
              <span>{t.completed(formatNumber(completed))}</span>
              <SwarmHash infoHash={base64ToHex(infoHash)} swarms={found.swarms} />
            </span>
          </li>
        ))}
      </ul>
    </>
  )
}

/**
 * Shows a swarm's info-hash, and which of a hybrid torrent's two it is. The pairs come from the tracker's
 * registry, for the given swarms, and from the torrents of the agent that serves the web UI.
 */
export function SwarmHash({ infoHash, swarms }: { infoHash: string; swarms: ListedSwarms['swarms'] }) {
  const pairs = [
    ...swarms.flatMap((swarm) =>
      swarm.hybridInfoHashV1 ? [[base64ToHex(swarm.hybridInfoHashV1), base64ToHex(swarm.infoHash)]] : [],
    ),
    ...hybridHashPairs.value,
  ]
  const version = (pairs.find((pair) => pair.includes(infoHash))?.indexOf(infoHash) ?? -1) + 1
  return (
    <span class="swarm-hash">
      {version > 0 && <b>{clusterMessages.value.hybrid(version)}</b>} <code>{infoHash}</code>
    </span>
  )
}

const base64ToHex = (base64: string): string =>
  Array.from(atob(base64), (one) => one.charCodeAt(0).toString(16).padStart(2, '0')).join('')
