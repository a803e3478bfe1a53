// A subscriber's copy of the agent's state, built from one full snapshot and a numbered sequence of patches.

import type { ListResult, MessageFromAgent, Patch, State, TorrentRow } from '@skep/wire/agent/control.ts'

export class WatchedState {
  private state: State | null = null
  private readonly torrents = new Map<string, TorrentRow>()

  /**
   * Applies a state snapshot or patch from the agent. Returns false if a patch was missed; the caller must
   * then request the full state again.
   */
  applyMessage(message: MessageFromAgent): boolean {
    if (message.kind === 'state') {
      this.state = message
      this.torrents.clear()
      for (const torrent of message.torrents) this.torrents.set(torrent.infoHash, torrent)
    } else if (message.kind === 'patch') return this.applyPatch(message)
    return true
  }

  private applyPatch({ number, agent, torrents = [], removed = [] }: Patch): boolean {
    if (this.state === null) return true
    if (number !== this.state.number + 1) return false
    this.state = { ...this.state, number, agent: { ...this.state.agent, ...agent } }
    for (const infoHash of removed) this.torrents.delete(infoHash)
    for (const changed of torrents)
      this.torrents.set(changed.infoHash, { ...this.torrents.get(changed.infoHash)!, ...changed })
    return true
  }

  /** The current state, or null until the first snapshot arrives. */
  get current(): ListResult | null {
    return this.state === null ? null : { agent: this.state.agent, torrents: [...this.torrents.values()] }
  }
}
