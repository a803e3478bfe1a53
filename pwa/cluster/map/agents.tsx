// The paired agents on the map, with their busiest transfers. An agent reports its traffic with all peers
// together, so each is drawn on one shared line, and not with a link to another agent.

import type { AgentRow, TorrentRow } from '@skep/wire/agent/control.ts'
import { useEffect } from 'preact/hooks'
import { DemoHint } from '../../components/demo-hint.tsx'
import { Icon } from '../../components/icon.tsx'
import { mostActiveOf } from '../../model/all-agents.ts'
import { formatPercent, formatRate } from '../../model/format.ts'
import { sumOf } from '../../model/history.ts'
import { type AgentView, allAgents, describeConnection, watchAllAgents } from '../../state/all-agents.ts'
import { language, messages } from '../../state/preferences.ts'
import { agentDisplayName } from '../../state/store.ts'
import { clusterMessages, formatNumber } from '../state/language.ts'
import { Pulse } from './pulse.tsx'

/** The agents share this many rows, but each has at least one. */
const MAX_TRANSFERS = 4
const BYTES_FOR_TWO_DOTS = 64 * 1024
/** The ends of an agent's branch. */
const PEERS = { x: 0, y: 0.5 }
const AGENT = { x: 1, y: 0.5 }

export function AgentsPanel() {
  useEffect(watchAllAgents, [])
  const t = clusterMessages.value.map
  const all = allAgents.value
  const rowsPerAgent = Math.max(1, Math.floor(MAX_TRANSFERS / all.length))
  return (
    <section class="panel map-agents">
      <div class="panel-title">
        <h2>{t.agents}</h2>
        <a href="#/agents">{messages.value.allAgents}</a>
      </div>
      <ul aria-label={t.agents}>
        {all.map((view) => (
          <Agent key={view.paired.id} view={view} maxRows={rowsPerAgent} />
        ))}
      </ul>
      {all.length === 1 && all[0]!.isLive && all[0]!.torrents.size === 0 && <DemoHint />}
    </section>
  )
}

function Agent({ view, maxRows }: { view: AgentView; maxRows: number }) {
  const { agent, isLive } = view
  const name = agentDisplayName(view.paired)
  const rows = [...view.torrents.values()]
  const total = (field: 'downloadedBytes' | 'uploadedBytes') =>
    isLive ? sumOf(rows.map((row) => row[field])) : null
  return (
    <li class="map-agent" data-agent={name} data-state={isLive ? 'live' : view.linkState}>
      <div class="traffic" aria-hidden="true">
        <span class="downloading">
          <Pulse count={total('downloadedBytes')} unit={BYTES_FOR_TWO_DOTS} from={PEERS} to={AGENT} />
        </span>
        <span class="seeding">
          <Pulse count={total('uploadedBytes')} unit={BYTES_FOR_TWO_DOTS} from={AGENT} to={PEERS} />
        </span>
      </div>
      <h3>
        <bdi>{name}</bdi>
      </h3>
      {isLive ? <Activity agent={agent!} rows={rows} maxRows={maxRows} /> : <p>{describeConnection(view)}</p>}
    </li>
  )
}

function Activity({ agent, rows, maxRows }: { agent: AgentRow; rows: TorrentRow[]; maxRows: number }) {
  const t = messages.value
  if (rows.length === 0) return <p>{t.emptyTitle}</p>
  return (
    <>
      {mostActiveOf(rows, maxRows).map((row) => (
        <Transfer key={row.infoHash} row={row} />
      ))}
      {rows.length > maxRows && (
        <p>{clusterMessages.value.map.moreTorrents(formatNumber(rows.length - maxRows))}</p>
      )}
      <p class="agent-rates">
        {(['down', 'up'] as const).map((direction) => (
          <span key={direction} class="speed">
            <Icon name={direction} />
            <span class="visually-hidden">{t[direction]}</span>{' '}
            {formatRate(agent[`${direction}BytesPerSecond`], language.value)}
          </span>
        ))}
      </p>
    </>
  )
}

function Transfer({ row }: { row: TorrentRow }) {
  const name = row.name || row.infoHash
  const state =
    row.state === 'downloading'
      ? formatPercent(row.progress, language.value)
      : messages.value.state[row.state]
  return (
    <div class={`agent-transfer ${row.state}`} data-error={row.state === 'failed'}>
      <bdi>{name}</bdi> <span>{state}</span>
      <progress value={row.progress} max={1} aria-label={name} />
    </div>
  )
}
