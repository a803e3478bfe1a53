// Networks whose datagrams and connections are dropped, replicated as the access lists are: rows of five
// words (wire/network.ts), sorted, without gaps, under one sequence number. Each front end lays them out for
// itself, merged, for a look per datagram. Refuses: to grow beyond its buffer.

import type { AccessList, AccessOperation } from './access.ts'
import { C_NETWORKS, NETWORK_WORDS, NETWORKS_MOST } from './layout.ts'
import { bufferNumber, type Store } from './store.ts'

/** Words at C_NETWORKS: sequence (odd: being written), rows, in force, revision. */
const SEQUENCE = C_NETWORKS
const ROWS = C_NETWORKS + 1
const ACTIVE = C_NETWORKS + 2
const REVISION = C_NETWORKS + 3
/** Beside ALLOW and DENY, where lists are named by a number. */
export const DENIED_NETWORKS = 3
export type AnyList = AccessList | typeof DENIED_NETWORKS
/** The level from which on `apply` knows this list. */
export const NETWORKS_FROM = 4

export const networksState = ({ control }: Store) => ({
  active: control[ACTIVE] === 1,
  entries: control[ROWS]!,
  revision: control[REVISION]! >>> 0,
})

/** Changes whenever the list does; odd while it is being written. */
export const networksSequence = ({ control }: Store): number => Atomics.load(control, SEQUENCE)

/** 20 bytes each, sorted. */
export function deniedNetworks(store: Store): Uint8Array[] {
  for (;;) {
    const sequence = Atomics.load(store.control, SEQUENCE)
    if ((sequence & 1) === 1) continue
    const rows = new Uint8Array(store.buffers.networks).slice(0, store.control[ROWS]! * NETWORK_WORDS * 4)
    if (Atomics.load(store.control, SEQUENCE) !== sequence) continue
    return Array.from({ length: rows.length / 20 }, (_, i) => rows.subarray(i * 20, i * 20 + 20))
  }
}

/**
 * Replica thread: changes the list. A revision that is not newer is ignored (0: next). False when ignored, or
 * when there would be too many.
 */
export function changeNetworks(
  store: Store,
  operation: AccessOperation,
  revision: number,
  networks: Uint8Array,
): boolean {
  const { control } = store
  const now = control[REVISION]! >>> 0
  if (revision !== 0 && revision <= now) return false
  const rows = new Map<string, Uint8Array>()
  const keep = operation === 'add' || operation === 'remove'
  for (const row of keep ? deniedNetworks(store) : []) rows.set(row.join(), row)
  for (let at = 0; at + 20 <= networks.length; at += 20) {
    const row = networks.slice(at, at + 20)
    if (operation === 'remove') rows.delete(row.join())
    else if (operation !== 'off') rows.set(row.join(), row)
  }
  if (rows.size > NETWORKS_MOST) return false
  const sorted = [...rows.values()].sort((a, b) => byBytes(a, b, 0))
  const bytes = new Uint8Array(store.buffers.networks)
  const end = Math.max(sorted.length, control[ROWS]!) * 20
  if (store.cow.active) store.cow.before(bufferNumber('networks'), 0, end)
  Atomics.add(control, SEQUENCE, 1)
  bytes.fill(0, sorted.length * 20, end)
  sorted.forEach((row, i) => {
    bytes.set(row, i * 20)
  })
  control[ROWS] = sorted.length
  control[ACTIVE] = operation === 'off' || (operation === 'remove' && sorted.length === 0) ? 0 : 1
  control[REVISION] = revision === 0 ? now + 1 : revision
  Atomics.add(control, SEQUENCE, 1)
  return true
}

/** From byte `first` on, round: 4 has the address before the prefix length. */
function byBytes(a: Uint8Array, b: Uint8Array, first: number): number {
  for (let i = first; i < first + 20; i++) {
    const less = a[i % 20]! - b[i % 20]!
    if (less !== 0) return less
  }
  return 0
}

const swap = (x: number): number =>
  (((x & 0xff) << 24) | ((x & 0xff00) << 8) | ((x >>> 8) & 0xff00) | (x >>> 24)) >>> 0

/** One thread's view: which addresses are denied. `refresh` now and then. */
export class DeniedNetworks {
  /** Is there any? One look where the list is empty. */
  any = false
  private sequence = 0
  private readonly store: Store
  /** Of IPv4: first and last address of each range, as numbers; none overlap. */
  private four = new Uint32Array(0)
  /** By the first two bytes of an IPv4 address: is a range there? */
  private readonly near = new Uint8Array(1 << 13)
  /** Of IPv6: four words of the first, four of the last address of each range. */
  private six = new Uint32Array(0)

  constructor(store: Store) {
    this.store = store
    this.refresh()
  }

  refresh(): void {
    const sequence = Atomics.load(this.store.control, SEQUENCE)
    if (sequence === this.sequence || (sequence & 1) === 1) return
    const four: number[] = []
    const six: number[] = []
    this.near.fill(0)
    for (const row of deniedNetworks(this.store).sort((a, b) => byBytes(a, b, 4))) {
      const words = new DataView(row.buffer, row.byteOffset, 20)
      const prefix = words.getUint32(0)
      const first = [4, 8, 12, 16].map((at) => words.getUint32(at))
      // What lies in the last range is covered by it.
      const last = first.map((word, i) => {
        const kept = Math.min(32, Math.max(0, prefix - i * 32))
        return kept === 32 ? word : (word | (0xffffffff >>> kept)) >>> 0
      })
      const mapped = prefix > 96 && first[0] === 0 && first[1] === 0 && first[2] === 0xffff
      if (!mapped) {
        if (six.length === 0 || compare(six, six.length - 4, first) < 0) six.push(...first, ...last)
      } else if (four.length === 0 || four.at(-1)! < first[3]!) {
        four.push(first[3]!, last[3]!)
        for (let high = first[3]! >>> 16; high <= last[3]! >>> 16; high++)
          this.near[high >>> 3]! |= 1 << (high & 7)
      }
    }
    this.four = Uint32Array.from(four)
    this.six = Uint32Array.from(six)
    this.any = four.length + six.length > 0
    // What was read is at least as new as this.
    this.sequence = sequence
  }

  /** An address as change records have it: IPv4 in word 0, IPv6 in four. */
  denies(v6: boolean, words: Int32Array): boolean {
    if (!this.any) return false
    return v6 ? this.denies6(words[0]!, words[1]!, words[2]!, words[3]!) : this.denies4(words[0]!)
  }

  /** A raw word, in network order. */
  denies4(word: number): boolean {
    const address = swap(word)
    const high = address >>> 16
    if ((this.near[high >>> 3]! & (1 << (high & 7))) === 0) return false
    const { four } = this
    let [low, end] = [0, four.length >> 1]
    while (low < end) {
      const middle = (low + end) >> 1
      if (four[middle * 2 + 1]! < address) low = middle + 1
      else end = middle
    }
    return low * 2 < four.length && four[low * 2]! <= address
  }

  /** Four raw words of an IPv6 address. */
  denies6(a0: number, a1: number, a2: number, a3: number): boolean {
    const { six } = this
    if (six.length === 0) return false
    const address = [swap(a0), swap(a1), swap(a2), swap(a3)]
    let [low, end] = [0, six.length >> 3]
    while (low < end) {
      const middle = (low + end) >> 1
      if (compare(six, middle * 8 + 4, address) < 0) low = middle + 1
      else end = middle
    }
    return low * 8 < six.length && compare(six, low * 8, address) <= 0
  }
}

/** Four words at words[at], and an address: below 0 where they are less. */
function compare(words: ArrayLike<number>, at: number, address: readonly number[]): number {
  for (let i = 0; i < 4; i++) if (words[at + i] !== address[i]) return words[at + i]! - address[i]!
  return 0
}
