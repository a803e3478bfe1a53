// The client's copy of an agent's torrents, built from a snapshot followed by numbered patches. After a gap
// in the numbers, the caller must subscribe again.

import type { AgentRow, Patch, State, TorrentRow } from './control.ts'

/** The torrents that a message changed, so that only those are re-rendered. */
export type StateChanges = {
  /** Infohashes of new or changed torrents. */
  readonly changed: readonly string[]
  readonly removed: readonly string[]
}

export class StateMirror {
  agent: AgentRow | null = null
  readonly torrents = new Map<string, TorrentRow>()
  private lastSequenceNumber = -1

  /** Applies a snapshot or patch. Returns null, without applying it, if a patch is out of sequence. */
  apply(message: State | Patch): StateChanges | null {
    if (message.kind === 'state') return this.replaceState(message)
    if (this.agent === null || message.number !== this.lastSequenceNumber + 1) return null
    this.lastSequenceNumber = message.number
    if (message.agent !== undefined) this.agent = { ...this.agent, ...message.agent }
    const changed: string[] = []
    for (const row of message.torrents ?? []) {
      this.torrents.set(row.infoHash, { ...this.torrents.get(row.infoHash), ...row } as TorrentRow)
      changed.push(row.infoHash)
    }
    const removed = (message.removed ?? []).filter((infoHash) => this.torrents.delete(infoHash))
    return { changed, removed }
  }

  /**
   * Loads the cached state of an earlier session. It accepts no patches and is replaced by the next snapshot.
   */
  loadCached(agent: AgentRow, torrents: readonly TorrentRow[]): StateChanges {
    return this.replaceState({ kind: 'state', number: Number.NaN, agent, torrents })
  }

  private replaceState({ number, agent, torrents }: State): StateChanges {
    const stale = new Set(this.torrents.keys())
    this.lastSequenceNumber = number
    this.agent = agent
    for (const row of torrents) {
      this.torrents.set(row.infoHash, row)
      stale.delete(row.infoHash)
    }
    for (const infoHash of stale) this.torrents.delete(infoHash)
    return { changed: torrents.map((row) => row.infoHash), removed: [...stale] }
  }
}
