// Share ratio and slow seeding rules, shared by the agent, the CLI and the web UI. A swarm's only seeder is
// never slowed down.

import type { Settings, TorrentRow } from './control.ts'

type RatioFields = Pick<TorrentRow, 'uploadedBytes' | 'downloadedBytes' | 'sizeBytes' | 'progress'>

/**
 * Returns the share ratio. For data that was never downloaded, such as a published torrent, the size on disk
 * is the divisor.
 */
export const shareRatioOf = ({ uploadedBytes, downloadedBytes, sizeBytes, progress }: RatioFields): number =>
  uploadedBytes / Math.max(downloadedBytes, sizeBytes * progress, 1)

/** True if, according to the tracker, this is the only seeder of a swarm with leechers. */
export const isOnlySeed = ({
  state,
  seeders,
  leechers,
}: Pick<TorrentRow, 'state' | 'seeders' | 'leechers'>): boolean =>
  state === 'seeding' && seeders !== null && seeders <= 1 && (leechers ?? 0) > 0

/** Returns the upload limit in bytes per second that slow seeding imposes, or null if it does not apply. */
export const slowSeedingLimit = (rule: Settings['slowSeeding'], row: TorrentRow): number | null =>
  rule !== null && row.state === 'seeding' && shareRatioOf(row) >= rule.ratio && !isOnlySeed(row)
    ? rule.up
    : null
