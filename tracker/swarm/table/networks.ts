// The replicated list of denied networks, whose datagrams and connections are dropped. It is a sorted array
// of five-word rows (lib/wire/net/network.ts) with a fixed capacity, guarded by a seqlock. Each front end
// builds its own merged ranges from it, for a fast lookup per datagram.

import type { AccessList, AccessOperation } from './access.ts'
import { CTRL_DENIED_NETWORKS_OFFSET, DENIED_NETWORK_WORDS, MAX_DENIED_NETWORKS } from './layout.ts'
import { bufferIndexOf, type Store } from './store.ts'

/**
 * Control words at CTRL_DENIED_NETWORKS_OFFSET: seqlock sequence (odd while being written), number of rows,
 * active flag, revision.
 */
const SEQLOCK_OFFSET = CTRL_DENIED_NETWORKS_OFFSET
const NETWORK_COUNT_OFFSET = CTRL_DENIED_NETWORKS_OFFSET + 1
const LIST_ACTIVE_OFFSET = CTRL_DENIED_NETWORKS_OFFSET + 2
export const NETWORKS_REVISION_OFFSET = CTRL_DENIED_NETWORKS_OFFSET + 3
/** Identifies the list of denied networks, as ALLOW_LIST and DENY_LIST identify the info_hash lists. */
export const DENIED_NETWORKS_LIST = 3
export type AccessOrNetworkList = AccessList | typeof DENIED_NETWORKS_LIST

export function deniedNetworksStatus({ controlWords }: Store) {
  return {
    active: controlWords[LIST_ACTIVE_OFFSET] === 1,
    entries: controlWords[NETWORK_COUNT_OFFSET]!,
    revision: controlWords[NETWORKS_REVISION_OFFSET]! >>> 0,
  }
}

/** Returns the denied networks, sorted, with 20 bytes each. */
export function deniedNetworks(store: Store): Uint8Array[] {
  for (;;) {
    const sequence = Atomics.load(store.controlWords, SEQLOCK_OFFSET)
    if ((sequence & 1) === 1) continue
    const rows = new Uint8Array(store.buffers.deniedNetworks).slice(
      0,
      store.controlWords[NETWORK_COUNT_OFFSET]! * DENIED_NETWORK_WORDS * 4,
    )
    if (Atomics.load(store.controlWords, SEQLOCK_OFFSET) !== sequence) continue
    return Array.from({ length: rows.length / 20 }, (_, i) => rows.subarray(i * 20, i * 20 + 20))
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
  const sorted = [...rows.values()].sort((a, b) => compareBytes(a, b, 0))
  const bytes = new Uint8Array(store.buffers.deniedNetworks)
  const end = Math.max(sorted.length, controlWords[NETWORK_COUNT_OFFSET]!) * 20
  if (store.cow.isSnapshotActive) store.cow.copyBeforeWrite(bufferIndexOf('deniedNetworks'), 0, end)
  Atomics.add(controlWords, SEQLOCK_OFFSET, 1)
  bytes.fill(0, sorted.length * 20, end)
  sorted.forEach((row, i) => {
    bytes.set(row, i * 20)
  })
  controlWords[NETWORK_COUNT_OFFSET] = sorted.length
  controlWords[LIST_ACTIVE_OFFSET] =
    operation === 'off' || (operation === 'remove' && sorted.length === 0) ? 0 : 1
  controlWords[NETWORKS_REVISION_OFFSET] = revision === 0 ? now + 1 : revision
  Atomics.add(controlWords, SEQLOCK_OFFSET, 1)
  return true
}

/**
 * Compares two 20-byte network entries bytewise, starting at byte `first` and wrapping around. Starting at 4
 * sorts by address and then by prefix length.
 */
function compareBytes(a: Uint8Array, b: Uint8Array, first: number): number {
  for (let i = first; i < first + 20; i++) {
    const less = a[i % 20]! - b[i % 20]!
    if (less !== 0) return less
  }
  return 0
}

function swapByteOrder(x: number): number {
  return (((x & 0xff) << 24) | ((x & 0xff00) << 8) | ((x >>> 8) & 0xff00) | (x >>> 24)) >>> 0
}

/** One thread's lookup structure for denied addresses. Call `reloadIfChanged` periodically. */
export class DeniedNetworks {
  /** False if the list is empty, which lets callers skip the lookup. */
  hasEntries = false
  private loadedSeqlockValue = 0
  private readonly store: Store
  /** First and last address of each IPv4 range, as numbers. The ranges are sorted and disjoint. */
  private deniedIpv4Ranges = new Uint32Array(0)
  /** Bitmap with one bit per IPv4 /16, set if any range intersects it. */
  private readonly ipv4Slash16Bitmap = new Uint8Array(1 << 13)
  /** First and last address of each IPv6 range, with four words each. */
  private deniedIpv6Ranges = new Uint32Array(0)

  constructor(store: Store) {
    this.store = store
    this.reloadIfChanged()
  }

  reloadIfChanged(): void {
    const sequence = Atomics.load(this.store.controlWords, SEQLOCK_OFFSET)
    if (sequence === this.loadedSeqlockValue || (sequence & 1) === 1) return
    const ranges4: number[] = []
    const ranges6: number[] = []
    this.ipv4Slash16Bitmap.fill(0)
    for (const row of deniedNetworks(this.store).sort((a, b) => compareBytes(a, b, 4))) {
      const words = new DataView(row.buffer, row.byteOffset, 20)
      const prefix = words.getUint32(0)
      const first = [4, 8, 12, 16].map((at) => words.getUint32(at))
      // Compute the last address of the network by setting all its host bits.
      const last = first.map((word, i) => {
        const kept = Math.min(32, Math.max(0, prefix - i * 32))
        return kept === 32 ? word : (word | (0xffffffff >>> kept)) >>> 0
      })
      const mapped = prefix > 96 && first[0] === 0 && first[1] === 0 && first[2] === 0xffff
      if (!mapped) {
        if (ranges6.length === 0 || compareAddress(ranges6, ranges6.length - 4, first) < 0)
          ranges6.push(...first, ...last)
      } else if (ranges4.length === 0 || ranges4.at(-1)! < first[3]!) {
        ranges4.push(first[3]!, last[3]!)
        for (let high = first[3]! >>> 16; high <= last[3]! >>> 16; high++)
          this.ipv4Slash16Bitmap[high >>> 3]! |= 1 << (high & 7)
      }
    }
    this.deniedIpv4Ranges = Uint32Array.from(ranges4)
    this.deniedIpv6Ranges = Uint32Array.from(ranges6)
    this.hasEntries = ranges4.length + ranges6.length > 0
    // Remember the seqlock sequence from before the list was read, so that a concurrent update causes another
    // reload.
    this.loadedSeqlockValue = sequence
  }

  /** True if the address at words[at] is denied. IPv4 has one word, and IPv6 has four. */
  denies(v6: boolean, words: Int32Array, at = 0): boolean {
    if (!this.hasEntries) return false
    return v6
      ? this.deniesIpv6(words[at]!, words[at + 1]!, words[at + 2]!, words[at + 3]!)
      : this.deniesIpv4(words[at]!)
  }

  /** True if the IPv4 address, a word in network order, is denied. */
  deniesIpv4(word: number): boolean {
    const address = swapByteOrder(word)
    const high = address >>> 16
    if ((this.ipv4Slash16Bitmap[high >>> 3]! & (1 << (high & 7))) === 0) return false
    const { deniedIpv4Ranges: four } = this
    let [low, end] = [0, four.length >> 1]
    while (low < end) {
      const middle = (low + end) >> 1
      if (four[middle * 2 + 1]! < address) low = middle + 1
      else end = middle
    }
    return low * 2 < four.length && four[low * 2]! <= address
  }

  /** True if the IPv6 address, four words in network order, is denied. */
  deniesIpv6(a0: number, a1: number, a2: number, a3: number): boolean {
    const { deniedIpv6Ranges: six } = this
    if (six.length === 0) return false
    const address = [swapByteOrder(a0), swapByteOrder(a1), swapByteOrder(a2), swapByteOrder(a3)]
    let [low, end] = [0, six.length >> 3]
    while (low < end) {
      const middle = (low + end) >> 1
      if (compareAddress(six, middle * 8 + 4, address) < 0) low = middle + 1
      else end = middle
    }
    return low * 8 < six.length && compareAddress(six, low * 8, address) <= 0
  }
}

/** Compares the four words at words[at] with an address. The result is negative if the words are less. */
function compareAddress(words: ArrayLike<number>, at: number, address: readonly number[]): number {
  for (let i = 0; i < 4; i++) if (words[at + i] !== address[i]) return words[at + i]! - address[i]!
  return 0
}
