// A combined list of the torrents of all paired agents. Opening a torrent switches to its agent. There is no
// outbox here, so the buttons of a disconnected agent are disabled.

import { signal } from '@preact/signals'
import type { MessageFromAgent, TorrentRow } from '@skep/wire/agent/control.ts'
import { StateMirror } from '@skep/wire/agent/state-mirror.ts'
import { useEffect, useState } from 'preact/hooks'
import { IconButton } from '../components/icon.tsx'
import { VirtualList } from '../components/list.tsx'
import { Search } from '../components/search-field.tsx'
import { RowSummary } from '../components/transfer-row.tsx'
import { selectAcrossAgents } from '../model/all-agents.ts'
import { hasProblem, isStopped, withoutActivity } from '../model/selection.ts'
import { AgentLink, type LinkState } from '../state/connection.ts'
import { lazyMessages } from '../state/lazy-messages.ts'
import { agentDisplayName, agentUrl, switchAgent } from '../state/store.ts'
import { showToast } from '../state/toast.ts'
import { type PairedAgent, read, readAll } from '../storage/indexed-db.ts'
import '../styles/screens.css'

/** ID for mutating commands, which distinguishes their replies from those to subscriptions. */
const FIRST_COMMAND_ID = 1

type AgentConnection = {
  readonly paired: PairedAgent
  readonly transfers: StateMirror
  state: LinkState
  /** True once the current socket has delivered a snapshot. */
  hasSnapshot: boolean
  link: AgentLink | null
}

/** Incremented on every update, to trigger a render. */
const renderVersion = signal(0)

async function connectAgent(paired: PairedAgent): Promise<AgentConnection> {
  const known: AgentConnection = {
    paired,
    transfers: new StateMirror(),
    state: 'connecting',
    hasSnapshot: false,
    link: null,
  }
  const last = await read('states', paired.id)
  if (last !== undefined) known.transfers.loadCached(last.agent, last.torrents)
  const onMessage = (message: MessageFromAgent): void => {
    if (message.kind === 'welcome') {
      known.hasSnapshot = false
      known.link?.send({ id: 0, command: 'subscribe' })
    } else if (message.kind === 'state' || message.kind === 'patch') {
      known.hasSnapshot = true
      if (known.transfers.apply(message) === null) known.link?.send({ id: 0, command: 'subscribe' })
      renderVersion.value++
    } else if (message.kind === 'reply' && 'error' in message) showToast({ text: message.error.message })
  }
  const onStateChange = (state: LinkState): void => {
    known.state = state
    renderVersion.value++
  }
  known.link = new AgentLink(agentUrl(paired.id), paired.token, { onMessage, onStateChange })
  return known
}

export function AllAgents() {
  const t = lazyMessages.value
  const [all, setAll] = useState<readonly AgentConnection[]>([])
  const [only, setOnly] = useState('')
  const [search, setSearch] = useState('')
  useEffect(() => {
    let isUnmounted = false
    const opening = readAll('agents').then((paired) => Promise.all(paired.map(connectAgent)))
    void opening.then((opened) => isUnmounted || setAll(opened))
    return () => {
      isUnmounted = true
      void opening.then((opened) => {
        for (const { link } of opened) link?.end()
      })
    }
  }, [])
  renderVersion.value
  const visible = all.filter(({ paired }) => only === '' || paired.id === only)
  const rows = selectAcrossAgents(
    new Map(visible.map(({ paired, transfers }) => [paired.id, transfers.torrents])),
    { filter: 'all', order: 'added', search },
  )
  const byKey = new Map(rows.map((owned) => [`${owned.agent}/${owned.row.infoHash}`, owned]))
  return (
    <section aria-labelledby="title">
      <h1 id="title">{t.allAgents}</h1>
      <div class="toolbar">
        <Search value={search} onText={setSearch} />
        <fieldset class="chips" aria-label={t.agents}>
          {all.map(({ paired, transfers, state }) => (
            <button
              key={paired.id}
              type="button"
              aria-pressed={only === paired.id}
              onClick={() => setOnly(only === paired.id ? '' : paired.id)}
            >
              <bdi>{agentDisplayName(paired)}</bdi>{' '}
              <small>
                {state === 'open'
                  ? transfers.torrents.size
                  : state === 'refused'
                    ? t.agentRevoked
                    : t.offline}
              </small>
            </button>
          ))}
        </fieldset>
      </div>
      {rows.length === 0 ? (
        <p class="placeholder">{search === '' ? t.emptyTitle : t.noResults}</p>
      ) : (
        <VirtualList
          keys={[...byKey.keys()]}
          label={t.allAgents}
          row={(key) => {
            const { agent, row } = byKey.get(key)!
            return <Row connection={all.find(({ paired }) => paired.id === agent)!} row={row} />
          }}
        />
      )}
    </section>
  )
}

function Row({ connection, row }: { connection: AgentConnection; row: TorrentRow }) {
  const t = lazyMessages.value
  const { paired, link, state } = connection
  const action = isStopped(row) ? 'resume' : 'pause'
  const isLive = state === 'open' && connection.hasSnapshot
  const name = row.name || row.infoHash
  return (
    <div class={`transfer ${row.state}`} data-error={hasProblem(row)}>
      <IconButton
        icon={action}
        disabled={state !== 'open'}
        label={`${t[action]}: ${name}, ${agentDisplayName(paired)}`}
        onClick={() =>
          link?.send({
            id: FIRST_COMMAND_ID,
            command: action,
            torrents: [row.infoHash],
          })
        }
      />
      <a
        href={`#/torrent/${row.infoHash}`}
        onClick={(event) => {
          event.preventDefault()
          void switchAgent(paired.id, `#/torrent/${row.infoHash}`)
        }}
      >
        <RowSummary row={isLive ? row : withoutActivity(row)} isLive={isLive}>
          <bdi class="agent-name">{agentDisplayName(paired)}</bdi>
        </RowSummary>
      </a>
    </div>
  )
}
