// A cache around the system resolver (hosts file, search domains, mDNS). Only two lookups run concurrently,
// because each blocks a thread of the libuv pool that disk I/O also uses.

import { lookup } from 'node:dns/promises'
import { limitConcurrency } from './concurrency.ts'

/**
 * Cache lifetime of a DNS result. The system resolver does not report TTLs, and real ones are rarely shorter.
 */
const CACHE_TTL_MS = 30_000
/** Cache lifetime of a failed lookup. */
const NEGATIVE_TTL_MS = 60_000
/** While lookups fail, the last result is served for this long. */
const MAX_STALE_MS = 24 * 3_600_000
const MAX_CONCURRENT_LOOKUPS = 2
/** Maximum number of cached host names. They come from untrusted torrents, so the oldest are evicted. */
const MAX_CACHED_NAMES = 4096

type CacheEntry = {
  /** Result of the last successful lookup. */
  addresses: readonly string[]
  resolvedAtMs: number
  /** No new lookup is made before this time. */
  expiresAtMs: number
  pending: Promise<readonly string[]> | null
}

export type Lookup = (host: string) => Promise<readonly string[]>

const systemLookup: Lookup = async (host) => (await lookup(host, { all: true })).map(({ address }) => address)

export type DnsCacheOptions = {
  readonly lookup?: Lookup
  /** Returns the time in milliseconds. */
  readonly now?: () => number
  /** Results from an earlier run, served while lookups fail. */
  readonly saved?: Readonly<Record<string, readonly string[]>>
  /** Called when a name resolves to different addresses than before. */
  onFound?(host: string, addresses: readonly string[]): void
}

/**
 * Creates a caching resolver; use one per process. It resolves to a possibly empty list and never rejects.
 */
export function createDnsCache({
  lookup = systemLookup,
  now = () => performance.now(),
  saved = {},
  onFound,
}: DnsCacheOptions = {}): Lookup {
  const names = new Map<string, CacheEntry>()
  for (const [host, addresses] of Object.entries(saved))
    names.set(host, { addresses, resolvedAtMs: now(), expiresAtMs: 0, pending: null })
  const limit = limitConcurrency(MAX_CONCURRENT_LOOKUPS)
  const refresh = async (host: string, entry: CacheEntry): Promise<readonly string[]> => {
    try {
      const addresses = await limit(() => lookup(host))
      if (String(addresses) !== String(entry.addresses)) onFound?.(host, addresses)
      entry.addresses = addresses
      entry.resolvedAtMs = now()
      entry.expiresAtMs = now() + CACHE_TTL_MS
    } catch {
      if (now() - entry.resolvedAtMs > MAX_STALE_MS) entry.addresses = []
      entry.expiresAtMs = now() + NEGATIVE_TTL_MS
    } finally {
      entry.pending = null
    }
    return entry.addresses
  }
  return (host) => {
    let entry = names.get(host)
    if (entry === undefined) {
      entry = { addresses: [], resolvedAtMs: Number.NEGATIVE_INFINITY, expiresAtMs: 0, pending: null }
      names.set(host, entry)
      if (names.size > MAX_CACHED_NAMES) names.delete(names.keys().next().value!)
    }
    if (entry.pending === null && now() < entry.expiresAtMs) return Promise.resolve(entry.addresses)
    return (entry.pending ??= refresh(host, entry))
  }
}
