// Looks up and caches the DNS TXT records in which hosts declare their trackers (BEP 34). An announce waits
// at most one second for the lookup. A later result applies to the next announce.

import { Resolver } from 'node:dns/promises'
import { isIP } from 'node:net'
import { awaitOrTimeOut } from '@skep/runtime/concurrency.ts'
import { dropOldestBeyond } from '@skep/wire/objects.ts'
import { readTrackerRecord, type TrackerPort } from '@skep/wire/tracker/tracker-records.ts'

const CACHE_TTL_MS = 3_600_000
/** Cache lifetime after a DNS failure. */
const FAILED_LOOKUP_TTL_MS = 600_000
const MAX_LOOKUP_WAIT_MS = 1000
/** Timeout for one query to one name server. */
const QUERY_TIMEOUT_MS = 3000
/** Maximum number of cached hosts. They come from untrusted torrents, so the oldest are evicted. */
const MAX_CACHED_HOSTS = 4096
/** Matches local host names, for which no BEP 34 TXT record is looked up. */
const LOCAL_HOST_PATTERN = /^[^.]+$|\.(local|localhost|internal|home\.arpa)$/i

type CacheEntry = {
  trackerPorts: readonly TrackerPort[] | null
  expiresAtMs: number
  pendingLookup: Promise<void> | null
}

export class Bep34RecordCache {
  private readonly cacheByHost = new Map<string, CacheEntry>()
  private readonly resolver = new Resolver({ timeout: QUERY_TIMEOUT_MS, tries: 1 })

  /** `servers` are DNS servers as `ADDRESS:PORT`. The default is the system's servers. */
  constructor(servers?: readonly string[]) {
    if (servers !== undefined) this.resolver.setServers(servers)
  }

  /**
   * Returns the trackers in the host's DNS TXT record (BEP 34), or null if it has no such record or the
   * lookup is still pending. Never rejects.
   */
  async lookUpDeclaredTrackers(host: string): Promise<readonly TrackerPort[] | null> {
    if (isIP(host) !== 0 || LOCAL_HOST_PATTERN.test(host)) return null
    const entry = this.cacheByHost.getOrInsertComputed(host, () => ({
      trackerPorts: null,
      expiresAtMs: 0,
      pendingLookup: null,
    }))
    dropOldestBeyond(this.cacheByHost, MAX_CACHED_HOSTS)
    if (entry.pendingLookup === null && performance.now() < entry.expiresAtMs) return entry.trackerPorts
    entry.pendingLookup ??= this.queryTxtRecordIntoEntry(host, entry)
    await awaitOrTimeOut(MAX_LOOKUP_WAIT_MS, entry.pendingLookup)
    return entry.trackerPorts
  }

  private async queryTxtRecordIntoEntry(host: string, entry: CacheEntry): Promise<void> {
    try {
      const records = await this.resolver.resolveTxt(host)
      entry.trackerPorts = readTrackerRecord(records.map((parts) => parts.join('')))
      entry.expiresAtMs = performance.now() + CACHE_TTL_MS
    } catch (error) {
      const isNone = ['ENODATA', 'ENOTFOUND'].includes((error as NodeJS.ErrnoException).code ?? '')
      if (isNone) entry.trackerPorts = null
      entry.expiresAtMs = performance.now() + (isNone ? CACHE_TTL_MS : FAILED_LOOKUP_TTL_MS)
    } finally {
      entry.pendingLookup = null
    }
  }

  stop(): void {
    this.resolver.cancel()
  }
}
