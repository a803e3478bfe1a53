// Merges the torrents of several agents into one list, with one row per torrent and agent.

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
