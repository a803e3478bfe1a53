// Peers that have told this replica their names in typed announces, for an admin who asks (`skep ctl top`).
// Refuses: to believe a name or to decide by it; to replicate it, which would cost 63 bytes for each peer.

import { publishedName } from '@skep/wire/published-name.ts'

/** Those that have been silent longest make room. */
const NAMED_MOST = 256
/** A name is forgotten unless it is told again within this, milliseconds. */
const KEPT_MS = 30 * 60_000

export type NamedPeer = { readonly name: string; readonly address: string; readonly ageSeconds: number }

export class NamedPeers {
  /** Oldest first. */
  private readonly told = new Map<string, { name: string; address: string; atMs: number }>()

  /** `said`: a stranger's text. */
  note(said: string, address: string, nowMs: number): void {
    const name = publishedName(said)
    const key = `${address} ${name}`
    this.told.delete(key)
    this.told.set(key, { name, address, atMs: nowMs })
    if (this.told.size > NAMED_MOST) this.told.delete(this.told.keys().next().value!)
  }

  /** Newest first. */
  list(nowMs: number): NamedPeer[] {
    return [...this.told.values()]
      .filter(({ atMs }) => nowMs - atMs < KEPT_MS)
      .map(({ name, address, atMs }) => ({ name, address, ageSeconds: Math.floor((nowMs - atMs) / 1000) }))
      .reverse()
  }
}
