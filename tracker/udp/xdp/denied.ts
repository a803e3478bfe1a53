// The denied networks, told to the program at the interface, and what it has dropped for them. Refuses: to be
// the only judge: the workers look at the same list, for whatever the program leaves to the kernel.

import { deleteEntry, readEntry, setEntry } from '../../native/bpf.ts'
import { deniedNetworks, networksSequence } from '../../swarm/networks.ts'
import type { Store } from '../../swarm/store.ts'
import type { XdpPlace } from './attach.ts'
import { DROPS_BYTES, NETWORK_KEY_BYTES } from './program.ts'

/** The first 96 bits of every IPv4 address in a row of the list. */
const MAPPED = '00000000000000000000ffff'

export class Denied {
  private readonly place: XdpPlace
  private readonly store: Store
  /** Rows of the list, in hexadecimal. */
  private known = new Set<string>()
  private sequence = 0
  private readonly counts = new BigUint64Array(DROPS_BYTES / 8)

  constructor(place: XdpPlace, store: Store) {
    this.place = place
    this.store = store
  }

  /** Tells the program what has changed. Throws where the kernel refuses that. */
  look(): void {
    const sequence = networksSequence(this.store)
    if (sequence === this.sequence || (sequence & 1) === 1) return
    const now = new Set(deniedNetworks(this.store).map((row) => Buffer.from(row).toString('hex')))
    // Those that have gone make room first: the map holds no more than the list.
    for (const row of this.known) if (!now.has(row)) deleteEntry(this.place.denied, keyOf(row))
    const value = new Uint32Array([1])
    for (const row of now) if (!this.known.has(row)) setEntry(this.place.denied, keyOf(row), value)
    this.known = now
    this.sequence = sequence
  }

  /** Datagrams, of all queues. */
  dropped(): number {
    readEntry(this.place.drops, new Uint32Array(1), this.counts)
    return Number(this.counts.reduce((sum, count) => sum + count))
  }
}

function keyOf(row: string): Uint8Array {
  const [prefix, address] = [Number.parseInt(row.slice(0, 8), 16), row.slice(8)]
  const key = Buffer.allocUnsafe(NETWORK_KEY_BYTES)
  key.writeUInt32LE(32 + prefix, 0)
  key.writeUInt32LE(prefix > 96 && address.startsWith(MAPPED) ? 4 : 6, 4)
  key.write(address, 8, 'hex')
  return key
}
