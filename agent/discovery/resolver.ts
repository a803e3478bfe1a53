// A cache around the system resolver (hosts file, search domains, mDNS). Only two lookups run concurrently,
// because each blocks a thread of the libuv pool that disk I/O also uses.

import { lookup } from 'node:dns/promises'
import { limitConcurrency } from './concurrency.ts'

/** Cache lifetime of a result. The system resolver does not report TTLs, and real ones are rarely shorter. */
const TTL_MS = 30_000
/** Cache lifetime of a failed lookup. */
const NEGATIVE_TTL_MS = 60_000
/** While lookups fail, the last result is served for this long. */
const STALE_MS = 24 * 3_600_000
const MAX_CONCURRENT_LOOKUPS = 2
/** Cache size. Names come from untrusted torrents, so the oldest are evicted. */
const MAX_NAMES = 4096

type CacheEntry = {
  /** Result of the last successful lookup. */
  addresses: readonly string[]
  foundMs: number
  /** No new lookup is made before this time. */
  untilMs: number
  asking: Promise<readonly string[]> | null
}

export type Lookup = (host: string) => Promise<readonly string[]>

const systemLookup: Lookup = async (host) => (await lookup(host, { all: true })).map(({ address }) => address)

export type NamesOptions = {
  readonly look?: Lookup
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
  look = systemLookup,
  now = () => performance.now(),
  saved = {},
  onFound,
}: NamesOptions = {}): Lookup {
  const names = new Map<string, CacheEntry>()
  for (const [host, addresses] of Object.entries(saved))
    names.set(host, { addresses, foundMs: now(), untilMs: 0, asking: null })
  const limit = limitConcurrency(MAX_CONCURRENT_LOOKUPS)
  const refresh = async (host: string, entry: CacheEntry): Promise<readonly string[]> => {
    try {
      const addresses = await limit(() => look(host))
      if (String(addresses) !== String(entry.addresses)) onFound?.(host, addresses)
      entry.addresses = addresses
      entry.foundMs = now()
      entry.untilMs = now() + TTL_MS
    } catch {
      if (now() - entry.foundMs > STALE_MS) entry.addresses = []
      entry.untilMs = now() + NEGATIVE_TTL_MS
    } finally {
      entry.asking = null
    }
    return entry.addresses
  }
  return (host) => {
    let entry = names.get(host)
    if (entry === undefined) {
      entry = { addresses: [], foundMs: Number.NEGATIVE_INFINITY, untilMs: 0, asking: null }
      names.set(host, entry)
      if (names.size > MAX_NAMES) names.delete(names.keys().next().value!)
    }
    if (entry.asking === null && now() < entry.untilMs) return Promise.resolve(entry.addresses)
    return (entry.asking ??= refresh(host, entry))
  }
}
