// Tells whether the accounting tables have room for every passkey. A passkey's share shrinks as the tables
// fill, so the largest passkey is refused first, and the fill of the tables alone does not show when.

import { hasRoomForPasskey, usableCapacityOf } from '../../swarm/accounting/capacity.ts'
import { runCountOf } from '../../swarm/accounting/ledger.ts'
import type { Store } from '../../swarm/table/store.ts'

/** A scan of a million credentials takes a minute at one update per second. */
const CREDENTIALS_PER_UPDATE = 16_384

type Counts = { sessions: number; runs: number }

export class AccountingRoom {
  /** The highest counts of any passkey in the last complete scan, and so far in the current one. */
  private largest: Counts = { sessions: 0, runs: 0 }
  private scanned: Counts = { sessions: 0, runs: 0 }
  private nextSlot = 0

  /** Continues the scan of the credentials. */
  update(store: Store): void {
    const { credentials } = store
    const { scanned } = this
    const end = Math.min(credentials.state.highWater, this.nextSlot + CREDENTIALS_PER_UPDATE)
    for (; this.nextSlot < end; this.nextSlot++) {
      const { kind, number, peers } = credentials.peek(this.nextSlot)
      if (kind === 'free' || kind === 'staged update') continue
      scanned.sessions = Math.max(scanned.sessions, peers)
      scanned.runs = Math.max(scanned.runs, runCountOf(store, number | 0))
    }
    if (end < credentials.state.highWater) return
    this.largest = scanned
    this.scanned = { sessions: 0, runs: 0 }
    this.nextSlot = 0
  }

  /** True if the counts exceed `fraction` of those at which a passkey is refused. */
  isAbove(store: Store, fraction: number): boolean {
    if (store.control.passkeys === 'off') return false
    const capacity = usableCapacityOf(store)
    return (['sessions', 'runs'] as const).some(
      (table) =>
        !hasRoomForPasskey(capacity, store[table].state.count / fraction, this.largest[table] / fraction),
    )
  }
}
