// Schedules DHT lookups and announces for torrents. Depending on the mode, a torrent is looked up always or
// only while its trackers fail. The first lookup is immediate. Later ones follow every 15 minutes, or sooner
// while no peers are found. Only a few run concurrently, most overdue first. Time and randomness are
// arguments. Private torrents are never added (see agent/session/peer-sources.ts).

import type { Endpoint } from '@skep/wire/bittorrent/dht.ts'

/** `fallback` uses the DHT only while a torrent's trackers fail or it has none. */
export type DhtMode = 'off' | 'on' | 'fallback'

/** Interval between a torrent's DHT announces, in milliseconds. Other clients use the same. */
const ANNOUNCE_INTERVAL_MS = 15 * 60_000
/** Initial retry delay when no peers were found. It doubles up to the announce interval. */
const FIRST_NO_PEERS_RETRY_MS = 2000
const MAX_CONCURRENT_LOOKUPS = 6

export type DhtTorrent = {
  /** The 20-byte infohash. For a v2 torrent, it is the truncated SHA-256 hash. */
  readonly infoHash: Uint8Array
  /** The listen port to announce. It is read at each lookup, so it may be a getter. */
  readonly port: number
  /** True if the torrent's trackers are failing or it has none. */
  trackersFail: boolean
  readonly onPeers: (peers: Endpoint[]) => void
}

export type ScheduledTorrent = DhtTorrent & {
  isLookupRunning: boolean
  nextLookupAtMs: number
  noPeersRetryDelayMs: number
}

export class DhtLookupSchedule {
  mode: DhtMode
  private readonly torrents = new Set<ScheduledTorrent>()
  private activeLookupCount = 0

  constructor(mode: DhtMode) {
    this.mode = mode
  }

  get torrentCount(): number {
    return this.torrents.size
  }

  add(torrent: DhtTorrent): ScheduledTorrent {
    const added = {
      ...torrent,
      get port() {
        return torrent.port
      },
      isLookupRunning: false,
      nextLookupAtMs: 0,
      noPeersRetryDelayMs: FIRST_NO_PEERS_RETRY_MS,
    }
    this.torrents.add(added)
    return added
  }

  remove(torrent: ScheduledTorrent): void {
    this.torrents.delete(torrent)
  }

  /** Makes every torrent due. One whose lookup is running is due again when that lookup ends. */
  markAllDue(): void {
    for (const torrent of this.torrents) {
      torrent.nextLookupAtMs = 0
      torrent.noPeersRetryDelayMs = FIRST_NO_PEERS_RETRY_MS
    }
  }

  shouldUseDhtFor(torrent: ScheduledTorrent): boolean {
    return (
      this.torrents.has(torrent) && (this.mode === 'on' || (this.mode === 'fallback' && torrent.trackersFail))
    )
  }

  /** Returns the next torrent that is due, or null. The caller must call `onLookupEnd` after the lookup. */
  takeNextDueTorrent(now: number): ScheduledTorrent | null {
    if (this.activeLookupCount >= MAX_CONCURRENT_LOOKUPS) return null
    let found: ScheduledTorrent | null = null
    for (const torrent of this.torrents)
      if (
        !torrent.isLookupRunning &&
        torrent.nextLookupAtMs <= now &&
        (found === null || torrent.nextLookupAtMs < found.nextLookupAtMs) &&
        this.shouldUseDhtFor(torrent)
      )
        found = torrent
    if (found === null) return null
    found.isLookupRunning = true
    found.nextLookupAtMs = Number.POSITIVE_INFINITY
    this.activeLookupCount++
    return found
  }

  /** Schedules the next lookup. `jitter`, from 0 to 1, spreads out torrents that were added together. */
  onLookupEnd(torrent: ScheduledTorrent, peers: number, now: number, jitter: number): void {
    torrent.isLookupRunning = false
    this.activeLookupCount--
    const waitMs =
      peers > 0 ? ANNOUNCE_INTERVAL_MS : Math.min(torrent.noPeersRetryDelayMs, ANNOUNCE_INTERVAL_MS)
    torrent.noPeersRetryDelayMs = peers > 0 ? FIRST_NO_PEERS_RETRY_MS : waitMs * 2
    torrent.nextLookupAtMs = Math.min(torrent.nextLookupAtMs, now + waitMs * (0.9 + jitter / 5))
  }
}
