// The replicated list of denied networks, whose datagrams and connections are dropped. It is a sorted array
// of five-word rows (lib/wire/net/network.ts) with a fixed capacity, guarded by a seqlock. Each front end
// builds its own merged ranges from it, for a fast lookup per datagram.

import { compareNetworks, splitNetworks } from '@skep/wire/net/network.ts'
import { NetworkSet } from '@skep/wire/net/network-set.ts'
import type { AccessList, AccessOperation } from './access.ts'
import { CTRL_DENIED_NETWORKS_OFFSET, DENIED_NETWORK_WORDS, MAX_DENIED_NETWORKS } from './layout.ts'
import type { Store } from './store.ts'

/**
 * Control words at CTRL_DENIED_NETWORKS_OFFSET: seqlock sequence (odd while being written), number of rows,
 * active flag, revision.
 */
const SEQLOCK_OFFSET = CTRL_DENIED_NETWORKS_OFFSET
const NETWORK_COUNT_OFFSET = CTRL_DENIED_NETWORKS_OFFSET + 1
export const NETWORKS_ACTIVE_OFFSET = CTRL_DENIED_NETWORKS_OFFSET + 2
export const NETWORKS_REVISION_OFFSET = CTRL_DENIED_NETWORKS_OFFSET + 3
/** Identifies the list of denied networks, as ALLOW_LIST and DENY_LIST identify the info_hash lists. */
export const DENIED_NETWORKS_LIST = 3
export type AccessOrNetworkList = AccessList | typeof DENIED_NETWORKS_LIST

export function deniedNetworksStatus({ controlWords }: Store) {
  return {
    active: controlWords[NETWORKS_ACTIVE_OFFSET] === 1,
    entries: controlWords[NETWORK_COUNT_OFFSET]!,
    revision: controlWords[NETWORKS_REVISION_OFFSET]! >>> 0,
  }
}

/** Returns the denied networks, sorted, with 20 bytes each. */
export function deniedNetworks(store: Store): Uint8Array[] {
  for (;;) {
    const sequence = Atomics.load(store.controlWords, SEQLOCK_OFFSET)
    if ((sequence & 1) === 1) continue
    const rows = new Uint8Array(store.regions.deniedNetworks.words.buffer).slice(
      0,
      store.controlWords[NETWORK_COUNT_OFFSET]! * DENIED_NETWORK_WORDS * 4,
    )
    if (Atomics.load(store.controlWords, SEQLOCK_OFFSET) !== sequence) continue
    return splitNetworks(rows)
  }
}

/**
 * Changes the list. Call on the replica thread. Revision 0 means the next revision. Returns false without a
 * change if `revision` is not newer than the list's, or if the list would be too long.
 */
export function changeDeniedNetworks(
  store: Store,
  operation: AccessOperation,
  revision: number,
  networks: Uint8Array,
): boolean {
  const { controlWords } = store
  const now = controlWords[NETWORKS_REVISION_OFFSET]! >>> 0
  if (revision !== 0 && revision <= now) return false
  const rows = new Map<string, Uint8Array>()
  const keep = operation === 'add' || operation === 'remove'
  for (const row of keep ? deniedNetworks(store) : []) rows.set(row.join(), row)
  for (let at = 0; at + 20 <= networks.length; at += 20) {
    const row = networks.slice(at, at + 20)
    if (operation === 'remove') rows.delete(row.join())
    else if (operation !== 'off') rows.set(row.join(), row)
  }
  if (rows.size > MAX_DENIED_NETWORKS) return false
  const sorted = [...rows.values()].sort((a, b) => compareNetworks(a, b, 0))
  const bytes = new Uint8Array(store.regions.deniedNetworks.words.buffer)
  const end = Math.max(sorted.length, controlWords[NETWORK_COUNT_OFFSET]!) * 20
  store.regions.deniedNetworks.copyBeforeWrite(0, end / 4)
  Atomics.add(controlWords, SEQLOCK_OFFSET, 1)
  bytes.fill(0, sorted.length * 20, end)
  sorted.forEach((row, i) => {
    bytes.set(row, i * 20)
  })
  controlWords[NETWORK_COUNT_OFFSET] = sorted.length
  controlWords[NETWORKS_ACTIVE_OFFSET] =
    operation === 'off' || (operation === 'remove' && sorted.length === 0) ? 0 : 1
  controlWords[NETWORKS_REVISION_OFFSET] = revision === 0 ? now + 1 : revision
  Atomics.add(controlWords, SEQLOCK_OFFSET, 1)
  return true
}

/** One thread's lookup structure for denied addresses. Call `reloadIfChanged` periodically. */
export class DeniedNetworks extends NetworkSet {
  private loadedSeqlockValue = 0
  private readonly store: Store

  constructor(store: Store) {
    super()
    this.store = store
    this.reloadIfChanged()
  }

  reloadIfChanged(): void {
    const sequence = Atomics.load(this.store.controlWords, SEQLOCK_OFFSET)
    // The sequence is negative while a snapshot is being installed.
    if (sequence === this.loadedSeqlockValue || sequence < 0 || (sequence & 1) === 1) return
    this.load(deniedNetworks(this.store))
    // Remember the seqlock sequence from before the list was read, so that a concurrent update causes another
    // reload.
    this.loadedSeqlockValue = sequence
  }
}
