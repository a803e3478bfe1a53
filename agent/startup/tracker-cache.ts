// Persists the resolved addresses of user-configured trackers, and the trackers discovered on the local
// network. An agent can then reach its trackers even if it starts before DNS is available.

import type { AnnounceTiers } from '../discovery/local/clusters.ts'
import { hostPortOf } from '../network/address-policy.ts'
import type { StateDatabase } from '../storage/database/database.ts'
import { put, type ValueOf } from '../storage/schema/keys.ts'
import type { StartupContext } from './context.ts'

export type TrackerCache = ValueOf<'found-trackers'> & {
  /**
   * Records the addresses of a host. Only user-configured tracker hosts are saved, not those from torrents.
   */
  saveResolvedAddresses(host: string, addresses: readonly string[]): void
  saveDiscoveredTiers(tiers: AnnounceTiers): void
}

/** Loads the cache. */
export async function openTrackerCache(
  { config, log }: StartupContext,
  database: StateDatabase,
): Promise<TrackerCache> {
  const hosts = new Set(config.trackers.map((url) => hostPortOf(url)?.host))
  const saved: ValueOf<'found-trackers'> = (await database.get('found-trackers')) ?? { names: {}, tiers: [] }
  const save = (): void => database.writeInBackground([put('found-trackers', saved)])
  return {
    ...saved,
    saveResolvedAddresses(host, addresses) {
      if (!hosts.has(host)) return
      saved.names[host] = addresses
      save()
    },
    saveDiscoveredTiers(tiers) {
      saved.tiers = tiers
      log.info({ trackers: tiers.flat() }, 'discovered trackers on the local network')
      save()
    },
  }
}
