// Serves ExportPasskeys, which streams all passkeys in order. It sorts them in steps, so that the thread goes
// on with its announces. A listing then holds only their numbers, and reads each passkey when its turn comes.

import { setImmediate } from 'node:timers/promises'
import { Code, ConnectError } from '@connectrpc/connect'
import { limitConcurrency } from '@skep/runtime/concurrency.ts'
import { runInSteps } from '@skep/runtime/steps.ts'
import { PasskeyOrder } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { type Credential, CredentialLookup, isHidden } from '../../swarm/credentials/credentials.ts'
import { CREDENTIAL } from '../../swarm/records/credential.ts'
import type { Store } from '../../swarm/table/store.ts'
import { PasskeySorter } from './passkey-order.ts'

/** Adds the usage on the other shards to credentials. */
export type WithTotals = (credentials: readonly Credential[]) => Promise<readonly Credential[]>

const PASSKEYS_PER_PAGE = 1000
/** The limit for all open listings together, which is twelve full tables. Each passkey takes 4 bytes. */
const MAX_HELD_PASSKEYS = 13_200_000

export class PasskeyExports {
  private readonly withTotals: WithTotals
  private readonly maxHeldPasskeys: number
  /** The sorted numbers of each call. The call whose client has read nothing for the longest comes first. */
  private readonly listings = new Map<AbortSignal, Uint32Array>()
  /** A sort takes 72 bytes for each passkey. */
  private readonly runExclusively = limitConcurrency(1)

  constructor(withTotals: WithTotals, maxHeldPasskeys = MAX_HELD_PASSKEYS) {
    this.withTotals = withTotals
    this.maxHeldPasskeys = maxHeldPasskeys
  }

  /** Yields each passkey that exists throughout once. `call` must abort when the call ends. */
  async *pagesOf(
    store: Store,
    order: PasskeyOrder,
    call: AbortSignal,
  ): AsyncGenerator<readonly Credential[]> {
    const count = await this.runExclusively(() => this.open(store, order, call))
    for (let first = 0; first < count; first += PASSKEYS_PER_PAGE) {
      yield await this.read(store, this.numbersOf(call).slice(first, first + PASSKEYS_PER_PAGE))
      await setImmediate()
    }
  }

  /** Sorts the passkeys, and returns their number. */
  private async open(store: Store, order: PasskeyOrder, call: AbortSignal): Promise<number> {
    const { listings } = this
    const slotCount = store.credentials.state.highWater
    const sorter = new PasskeySorter(order, slotCount)
    const lookup = new CredentialLookup(store)
    const { record } = lookup
    for (let slot = 0; slot < slotCount; await setImmediate()) {
      call.throwIfAborted()
      const ranked: number[] = []
      for (const end = Math.min(slotCount, slot + PASSKEYS_PER_PAGE); slot < end; slot++) {
        if (!lookup.loadSlot(slot) || record.kind !== 'passkey' || isHidden(store, record)) continue
        if (order !== PasskeyOrder.UNSPECIFIED) ranked.push(record.number)
        else sorter.addByName(record.number, record.memory.words, CREDENTIAL.offsets.name)
      }
      for (const passkey of await this.read(store, ranked)) sorter.add(passkey.number, passkey)
    }
    const numbers = await runInSteps(sorter.sort())
    call.throwIfAborted()
    while (listings.values().reduce((sum, { length }) => sum + length, numbers.length) > this.maxHeldPasskeys)
      listings.delete(listings.keys().next().value!)
    listings.set(call, numbers)
    call.addEventListener('abort', () => listings.delete(call))
    return numbers.length
  }

  private numbersOf(call: AbortSignal): Uint32Array {
    const numbers = this.listings.get(call)
    if (numbers === undefined)
      throw new ConnectError(
        'the listing is incomplete: it was not read while newer listings needed its memory; start it again',
        Code.ResourceExhausted,
      )
    this.listings.delete(call)
    this.listings.set(call, numbers)
    return numbers
  }

  /** Returns the passkeys that still exist, with their totals. */
  private async read(store: Store, numbers: Iterable<number>): Promise<readonly Credential[]> {
    const lookup = new CredentialLookup(store)
    const page: Credential[] = []
    for (const number of numbers) {
      const passkey = lookup.findByNumber(number)
      if (passkey !== null) page.push(passkey)
    }
    return page.length === 0 ? page : await this.withTotals(page)
  }
}
