// The replicated list of denied networks, whose datagrams and connections are dropped. It is a sorted array
// of five-word rows (lib/wire/net/network.ts) with a fixed capacity, guarded by a seqlock. Each front end
// builds its own merged ranges from it, for a fast lookup per datagram.

import { compareNetworks, splitNetworks } from '@skep/wire/net/network.ts'
import { NetworkSet } from '@skep/wire/net/network-set.ts'
import { DENIED_NETWORK } from '../records/access.ts'
import { CONTROL } from '../records/control.ts'
import { toBytes, toWords } from '../records/record.ts'
import type { AccessList } from './access.ts'
import { MAX_DENIED_NETWORKS } from './layout.ts'
import { type AccessOperation, EFFECT_ON_ENTRIES, isActiveAfter } from './list-operations.ts'
import type { Store } from './store.ts'

const SEQLOCK = CONTROL.offsets.networksSeqlock
/** Identifies the list of denied networks, as ALLOW_LIST and DENY_LIST identify the info_hash lists. */
export const DENIED_NETWORKS_LIST = 3
export type AccessOrNetworkList = AccessList | typeof DENIED_NETWORKS_LIST

export function deniedNetworksStatus({ control, deniedNetworks }: Store) {
  return {
    active: control.areNetworksDenied,
    entries: deniedNetworks.state.count,
    revision: control.networksRevision,
  }
}

/** Returns the listed networks, sorted, with 20 bytes each. The list may be off. */
export function deniedNetworks(store: Store): Uint8Array[] {
  for (;;) {
    const sequence = Atomics.load(store.controlWords, SEQLOCK)
    if ((sequence & 1) === 1) continue
    const { region, state } = store.deniedNetworks
    const rows = toBytes(region.words.slice(0, state.count * DENIED_NETWORK.wordCount))
    if (Atomics.load(store.controlWords, SEQLOCK) !== sequence) continue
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
  const { control, controlWords, deniedNetworks: table } = store
  const now = control.networksRevision
  if (revision !== 0 && revision <= now) return false
  const before = deniedNetworksStatus(store)
  const sorted = networksAfter(store, operation, networks)
  if (sorted.length > MAX_DENIED_NETWORKS) return false
  Atomics.add(controlWords, SEQLOCK, 1)
  for (const [i, row] of sorted.entries()) table.editAt(i).network = toWords(row)
  for (let i = sorted.length; i < table.state.count; i++) table.clear(table.read(i))
  table.state.count = sorted.length
  control.areNetworksDenied = isActiveAfter(operation, before, sorted.length === 0)
  control.networksRevision = revision || now + 1
  Atomics.add(controlWords, SEQLOCK, 1)
  return true
}

/** Returns the sorted networks that the list would have after an operation. */
export function networksAfter(store: Store, operation: AccessOperation, networks: Uint8Array): Uint8Array[] {
  const effect = EFFECT_ON_ENTRIES[operation]
  const rows = new Map<string, Uint8Array>()
  for (const row of effect === 'replace' ? [] : deniedNetworks(store)) rows.set(row.join(), row)
  for (const row of splitNetworks(networks)) {
    if (effect === 'remove') rows.delete(row.join())
    else if (operation !== 'clear') rows.set(row.join(), row)
  }
  return [...rows.values()].sort((a, b) => compareNetworks(a, b, 0))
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
    const sequence = Atomics.load(this.store.controlWords, SEQLOCK)
    // The sequence is negative while a snapshot is being installed.
    if (sequence === this.loadedSeqlockValue || sequence < 0 || (sequence & 1) === 1) return
    this.load(this.store.control.areNetworksDenied ? deniedNetworks(this.store) : [])
    // Remember the seqlock sequence from before the list was read, so that a concurrent update causes another
    // reload.
    this.loadedSeqlockValue = sequence
  }
}
