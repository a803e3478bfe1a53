// Reads a torrent and its peers consistently, concurrently with the writer. It returns each peer's address,
// and its details if the cluster stores them. Peers beyond a limit are only counted.

import { peerIdPrefixOf } from '../peers/web-peers.ts'
import { DETAIL_WORDS } from '../table/change.ts'
import { type Family, sizeOf } from '../table/family.ts'
import { E_WEB_LEECHERS, T_LEECHERS } from '../table/layout.ts'
import type { Store } from '../table/store.ts'
import { PeerSelector } from './peer-selection.ts'
import { SwarmRow } from './row.ts'

/** Maximum number of peers read from a swarm. */
const MAX_PEERS = 1000
/** Size of an IPv6 address and port, in 16-bit elements. */
const IPV6_KEY_LENGTH = 9

export type SwarmPeer = {
  readonly kind: 'v4' | 'v6' | 'web'
  /** Address (4 or 16 bytes) and port in network order, or the peer_id of a WebSocket peer. */
  readonly bytes: Uint8Array<ArrayBuffer>
  readonly seeder: boolean
  /**
   * The twelve detail words of a change record (tracker/swarm/table/change.ts). Null if the cluster stores no
   * details.
   */
  readonly details: Int32Array<ArrayBuffer> | null
}

export class PeersRow extends SwarmRow {
  /** Number of peers that were left out because the swarm has more than MAX_PEERS. */
  omittedCount = 0
  /** Cumulative numbers of peers read: IPv4 only, IPv4 and IPv6, and all including WebSocket peers. */
  private ipv4PeerCount = 0
  private ipv6PeerCount = 0
  private copiedPeerCount = 0
  private readonly selector = new PeerSelector(1)
  private readonly selectorOutput = new Uint16Array(MAX_PEERS * IPV6_KEY_LENGTH)
  private readonly units = new Int32Array(MAX_PEERS)
  private readonly keys = new Uint16Array(MAX_PEERS * IPV6_KEY_LENGTH)
  /** The first two bytes of each WebSocket peer's ID. The other 18 are its key. */
  private readonly idPrefixes = new Uint16Array(MAX_PEERS)
  private readonly seederFlags = new Uint8Array(MAX_PEERS)
  private readonly details = new Int32Array(MAX_PEERS * DETAIL_WORDS)

  constructor(store: Store) {
    super(store)
    // Read as a seeder would, which puts leechers first.
    this.selector.seeder = true
    this.selector.handles = this.units
  }

  protected override copy(k: number): boolean {
    const { store } = this
    this.copiedPeerCount = 0
    this.omittedCount = 0
    if (!super.copy(k)) return false
    this.copyPeersFromSets(store.peers4, store.torrents, k + T_LEECHERS)
    this.ipv4PeerCount = this.copiedPeerCount
    const e = store.extensionOffsetOf(k)
    if (e >= 0) this.copyPeersFromSets(store.peers6, store.extensions, e)
    this.ipv6PeerCount = this.copiedPeerCount
    if (e >= 0) this.copyPeersFromSets(store.peers6, store.extensions, e + E_WEB_LEECHERS)
    return true
  }

  private copyPeersFromSets(family: Family, set: Int32Array, at: number): void {
    const leechers = sizeOf(set[at + 1]!)
    const all = leechers + sizeOf(set[at + 3]!)
    const want = Math.min(all, MAX_PEERS - this.copiedPeerCount)
    this.omittedCount += all - want
    this.selector.handle = 0
    const { selectorOutput, units } = this
    const size = family.keyLength
    const written = want === 0 ? 0 : this.selector.write(family, set, at, want, selectorOutput, 0) / size
    for (let i = 0; i < written; i++, this.copiedPeerCount++) {
      for (let j = 0; j < size; j++)
        this.keys[this.copiedPeerCount * IPV6_KEY_LENGTH + j] = selectorOutput[i * size + j]!
      this.seederFlags[this.copiedPeerCount] = i < leechers ? 0 : 1
      const unit = units[i]! & 0x7fffffff
      if (size === IPV6_KEY_LENGTH) this.idPrefixes[this.copiedPeerCount] = peerIdPrefixOf(family, unit)
      const from = unit * DETAIL_WORDS
      if (family.details.length === 0) continue
      for (let j = 0; j < DETAIL_WORDS; j++)
        this.details[this.copiedPeerCount * DETAIL_WORDS + j] = family.details[from + j]!
    }
  }

  /** Returns the peers from the last `read`. */
  peers(): SwarmPeer[] {
    const hasDetails = this.store.buffers.limits.details
    return Array.from({ length: this.copiedPeerCount }, (_, i) => {
      const kind = i < this.ipv4PeerCount ? 'v4' : i < this.ipv6PeerCount ? 'v6' : 'web'
      const key = new Uint8Array(
        this.keys.buffer.slice(i * IPV6_KEY_LENGTH * 2, i * IPV6_KEY_LENGTH * 2 + (kind === 'v4' ? 6 : 18)),
      )
      const first = this.idPrefixes[i]!
      return {
        kind,
        bytes: kind === 'web' ? Uint8Array.of(first, first >>> 8, ...key) : key,
        seeder: this.seederFlags[i] === 1,
        details: hasDetails ? this.details.slice(i * DETAIL_WORDS, (i + 1) * DETAIL_WORDS) : null,
      }
    })
  }
}
