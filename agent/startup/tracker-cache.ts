// Persists the resolved addresses of user-configured trackers, and the trackers discovered on the local
// network. An agent can then reach its trackers even if it starts before DNS is available.

import type { AnnounceTiers } from '../discovery/local/clusters.ts'
import { hostPortOf } from '../network/address-policy.ts'
import type { StateDatabase } from '../storage/database/database.ts'
import type { StartupContext } from './agent.ts'

type SavedTrackerCache = {
  /** The resolved IP addresses, by tracker host name. */
  readonly names: Record<string, readonly string[]>
  tiers: AnnounceTiers
}

export type TrackerCache = SavedTrackerCache & {
  /**
   * Records the addresses of a host. Only user-configured tracker hosts are saved, not those from torrents.
   */
  saveResolvedAddresses(host: string, addresses: readonly string[]): void
  saveDiscoveredTiers(tiers: AnnounceTiers): void
}

/** Loads the cache. */
export function openTrackerCache({ config, log }: StartupContext, database: StateDatabase): TrackerCache {
  const hosts = new Set(config.trackers.map((url) => hostPortOf(url)?.host))
  const saved: SavedTrackerCache = {
    names: {},
    tiers: [],
    ...JSON.parse(String(database.readSync('found-trackers'))),
  }
  const save = (): void => {
    database
      .write([['found-trackers', JSON.stringify(saved)]])
      .catch((error: Error) => log.warn({ reason: error.message }, 'cannot save the discovered trackers'))
  }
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
