// Selects the torrents for the screens that show several agents.

import type { TorrentRow } from '@skep/wire/agent/control.ts'
import { filterAndSortTorrents, type Selection } from './selection.ts'

/** `agent` is the agent's ID in this browser. */
export type AgentTorrent = { readonly agent: string; readonly row: TorrentRow }

/** Filters and sorts the rows by `selection`. */
export function selectAcrossAgents(
  agents: ReadonlyMap<string, ReadonlyMap<string, TorrentRow>>,
  selection: Selection,
): AgentTorrent[] {
  // Give each row a unique key, since several agents may have the same infohash.
  const owned = new Map<string, AgentTorrent>()
  const rows: TorrentRow[] = []
  for (const [agent, torrents] of agents)
    for (const row of torrents.values()) {
      const infoHash = `${row.infoHash}/${agent}`
      owned.set(infoHash, { agent, row })
      rows.push({ ...row, infoHash })
    }
  return filterAndSortTorrents(rows, selection).map((infoHash) => owned.get(infoHash)!)
}

/** Returns the `count` torrents that best show what an agent does: the active ones, and then the newest. */
export function mostActiveOf(rows: Iterable<TorrentRow>, count: number): TorrentRow[] {
  // An order by speed would change every second.
  const rankOf = (row: TorrentRow): number =>
    row.state === 'downloading' ? 2 : Number(row.downBytesPerSecond + row.upBytesPerSecond > 0)
  return [...rows].sort((a, b) => rankOf(b) - rankOf(a) || b.addedAt - a.addedAt).slice(0, count)
}
