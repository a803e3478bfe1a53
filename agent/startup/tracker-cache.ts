// Persists the resolved addresses of user-configured trackers, and the trackers discovered on the local
// network. An agent can then reach its trackers even if it starts before DNS is available. A missing or
// invalid file is ignored.

import { join } from 'node:path'
import type { AnnounceTiers } from '../discovery/local/clusters.ts'
import { hostPortOf } from '../network/address-policy.ts'
import { readFileIfExists, writeFileAtomic } from '../storage/fs/state-files.ts'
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
export async function openTrackerCache({ config, log }: StartupContext): Promise<TrackerCache> {
  const path = join(config.dataDir, 'found-trackers.json')
  const hosts = new Set(config.trackers.map((url) => hostPortOf(url)?.host))
  const saved = await readCacheFile(path).catch((): SavedTrackerCache => ({ names: {}, tiers: [] }))
  const save = (): void => {
    writeFileAtomic(path, JSON.stringify(saved)).catch((error: Error) =>
      log.warn({ reason: error.message }, 'cannot save the discovered trackers'),
    )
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

async function readCacheFile(path: string): Promise<SavedTrackerCache> {
  const { names, tiers } = JSON.parse(String(await readFileIfExists(path))) as SavedTrackerCache
  // The file may have been edited, so validate its shape.
  if (![...Object.values(names), ...tiers].flat().every((one) => typeof one === 'string'))
    throw new Error(`${path} is not a valid tracker cache`)
  return { names, tiers }
}
