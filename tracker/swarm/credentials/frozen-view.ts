// Shows the credentials as they were at one time, so that a backup can read them in steps and still has all
// of an import or none. Copying the table would stop the replica thread for too long, so a record is copied
// only if it is about to change. The usage counters are not frozen.

import { CREDENTIAL, type CredentialRecord } from '../records/credential.ts'
import { wordsOf } from '../records/record.ts'
import type { Store } from '../table/store.ts'
import { applyStagedUpdate, CredentialLookup, decodeName } from './credentials.ts'

/** The references are weak, because nothing closes the view of a backup that is abandoned. */
const viewsByStore = new WeakMap<Store, Set<WeakRef<FrozenCredentials>>>()

/** A view for the thread that writes the table. */
export class FrozenCredentials {
  readonly slotCount: number
  readonly control: { readonly committedImports: number }
  private readonly store: Store
  private readonly keptBySlot = new Map<number, Int32Array>()
  private readonly lookup: CredentialLookup
  private nextSlot = 0

  constructor(store: Store) {
    this.store = store
    this.lookup = new CredentialLookup(store)
    this.slotCount = store.credentials.state.highWater
    this.control = { committedImports: store.control.committedImports }
    viewsByStore.getOrInsert(store, new Set()).add(new WeakRef(this))
  }

  /** Returns the record of the next slot. It is valid until the table is read or written again. */
  readNext(): CredentialRecord {
    const slot = this.nextSlot++
    const kept = this.keptBySlot.get(slot) ?? (this.hasPendingUpdates ? this.copyOf(slot) : undefined)
    return kept === undefined ? this.store.credentials.peek(slot) : CREDENTIAL.over(kept)
  }

  /** Keeps a record that is still to be read. Returns false if all have been read. */
  keep(slot: number): boolean {
    if (slot >= this.nextSlot && slot < this.slotCount && !this.keptBySlot.has(slot))
      this.keptBySlot.set(slot, this.copyOf(slot))
    return this.nextSlot < this.slotCount
  }

  /** True while an import that was committed before the view began is still being applied. */
  private get hasPendingUpdates(): boolean {
    const { control } = this.store
    return control.pendingUpdates !== 0 && control.committedImports === this.control.committedImports
  }

  private copyOf(slot: number): Int32Array {
    const { lookup } = this
    const words = wordsOf(this.store.credentials.read(slot)).slice()
    if (!this.hasPendingUpdates) return words
    const copy = CREDENTIAL.over(words)
    if (
      lookup.loadByName('staged update', decodeName(copy.name)) &&
      lookup.record.updatedNumber === copy.number
    )
      applyStagedUpdate(lookup.record, copy)
    return words
  }
}

/** Call it before the record in a slot is overwritten. */
export function keepForFrozenViews(store: Store, slot: number): void {
  const views = viewsByStore.get(store)
  if (views === undefined) return
  for (const view of views) if (!view.deref()?.keep(slot)) views.delete(view)
}
