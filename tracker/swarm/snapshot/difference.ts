// Previews a restore: which peers the cluster would lose and gain if its swarms were replaced by those of
// another table. Both tables must be copies that are not in use.

import { formatIPv4, formatIPv6 } from '@skep/wire/net/ip.ts'
import type { Family } from '../table/family.ts'
import { BUCKET_MS, E_LEECHERS, E_SEEDERS, T_LEECHERS, T_SEEDERS } from '../table/layout.ts'
import type { Store } from '../table/store.ts'
import { torrentsOf } from './restore-chunks.ts'

export type RestoreDifference = {
  /** Numbers of peers that would be removed, added and kept. Each address counts separately. */
  readonly removed: number
  readonly added: number
  readonly kept: number
  /** Number of torrents that would lose peers. `examples` describes the first few of them. */
  readonly torrents: number
  readonly examples: readonly LostPeers[]
}
type LostPeers = {
  readonly infoHash: string
  readonly peers: number
  /** Addresses and ports of the first few lost peers. */
  readonly addresses: readonly string[]
}

/** Maximum number of lost peers listed per torrent. */
const MAX_LISTED_PEERS = 10

/**
 * Compares the current table with its replacement. `now` may lack its hash key, but `next` needs it.
 * `maxTorrents` is the number of torrents to list.
 */
export function computeRestoreDifference(now: Store, next: Store, maxTorrents: number): RestoreDifference {
  const examples: LostPeers[] = []
  let removed = 0
  let kept = 0
  let torrents = 0
  const lifetimeBuckets = Math.ceil((2 * now.settings.intervalMaxSeconds * 1000) / BUCKET_MS)
  for (const k of torrentsOf(now)) {
    const k2 = next.torrent(now.torrents, k)
    let gone = 0
    const addresses: string[] = []
    forEachPeer(now, k, (family, unit) => {
      if (k2 >= 0 && hasPeer(next, k2, family, unit)) kept++
      else if (gone++ < MAX_LISTED_PEERS && torrents < maxTorrents)
        addresses.push(formatEndpoint(family, unit))
    })
    if (gone === 0) continue
    removed += gone
    if (torrents++ < maxTorrents)
      examples.push({ infoHash: hexOf(now.torrents.subarray(k, k + 5)), peers: gone, addresses })
  }
  let alive = 0
  for (const k of torrentsOf(next))
    forEachPeer(next, k, (family, unit) => {
      const stamp = family.units[unit * family.stride + family.keyLength]!
      if (((next.bucket - stamp) & 0xffff) <= lifetimeBuckets) alive++
    })
  return { removed, added: Math.max(0, alive - kept), kept, torrents, examples }
}

function forEachPeer(store: Store, k: number, visit: (family: Family, unit: number) => void): void {
  for (const at of [T_LEECHERS, T_SEEDERS])
    store.peers4.each(store.torrents, k + at, (unit) => visit(store.peers4, unit))
  const e = store.extensionOffsetOf(k)
  if (e < 0) return
  for (const at of [E_LEECHERS, E_SEEDERS])
    store.peers6.each(store.extensions, e + at, (unit) => visit(store.peers6, unit))
}

/** True if torrent `k` contains the peer at `unit` of another table. */
function hasPeer(store: Store, k: number, family: Family, unit: number): boolean {
  const v6 = family.keyLength > 3
  const own = v6 ? store.peers6 : store.peers4
  const base = v6 ? store.extensionOffsetOf(k) : k
  if (base < 0) return false
  for (let i = 0; i < family.keyLength; i++) own.key[i] = family.units[unit * family.stride + i]!
  const set = v6 ? store.extensions : store.torrents
  const sets = v6 ? [E_LEECHERS, E_SEEDERS] : [T_LEECHERS, T_SEEDERS]
  return sets.some((at) => own.find(set, base + at) >= 0)
}

/** Formats a peer as `192.0.2.1:6881` or `[2001:db8::1]:6881`. */
function formatEndpoint({ units, stride, keyLength }: Family, unit: number): string {
  const bytes = new Uint8Array(units.slice(unit * stride, unit * stride + keyLength).buffer)
  const end = bytes.length - 2
  const address = keyLength > 3 ? `[${formatIPv6(bytes, 0)}]` : formatIPv4(bytes, 0)
  return `${address}:${(bytes[end]! << 8) | bytes[end + 1]!}`
}

const hexOf = (words: Int32Array): string =>
  [...new Uint8Array(Int32Array.from(words).buffer)].map((b) => b.toString(16).padStart(2, '0')).join('')
