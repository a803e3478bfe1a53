// A subscriber's copy of the agent's state, built from one full snapshot and a numbered sequence of patches.

import type { ListResult, MessageFromAgent, Patch, State, TorrentRow } from '@skep/wire/agent/control.ts'

export class AgentStateMirror {
  private state: State | null = null
  private readonly torrentsByInfoHash = new Map<string, TorrentRow>()

  /**
   * Applies a state snapshot or patch from the agent. Returns false if a patch was missed; the caller must
   * then request the full state again.
   */
  applyMessage(message: MessageFromAgent): boolean {
    if (message.kind === 'state') {
      this.state = message
      this.torrentsByInfoHash.clear()
      for (const torrent of message.torrents) this.torrentsByInfoHash.set(torrent.infoHash, torrent)
    } else if (message.kind === 'patch') return this.applyPatch(message)
    return true
  }

  private applyPatch({ number, agent, torrents = [], removed = [] }: Patch): boolean {
    if (this.state === null) return true
    if (number !== this.state.number + 1) return false
    this.state = { ...this.state, number, agent: { ...this.state.agent, ...agent } }
    for (const infoHash of removed) this.torrentsByInfoHash.delete(infoHash)
    for (const changed of torrents)
      this.torrentsByInfoHash.set(changed.infoHash, {
        ...this.torrentsByInfoHash.get(changed.infoHash)!,
        ...changed,
      })
    return true
  }

  /** The current state, or null until the first snapshot arrives. */
  get currentState(): ListResult | null {
    return this.state === null
      ? null
      : { agent: this.state.agent, torrents: [...this.torrentsByInfoHash.values()] }
  }
}
