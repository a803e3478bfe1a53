// What all torrents of a session use together, and what they tell it. Types only.

import type { Logger } from '@skep/cli/log.ts'
import type { Dht } from './finding/dht/dht.ts'
import type { Clusters } from './finding/local/clusters.ts'
import type { LocalPeers } from './finding/local/local.ts'
import type { Reach } from './finding/reach.ts'
import type { Signer } from './finding/trackers/signer.ts'
import type { Trackers } from './finding/trackers/trackers.ts'
import type { Kept, KeptTorrents } from './kept.ts'
import type { Peers } from './peers.ts'

export type Shared = {
  readonly log: Logger
  readonly keeping: KeptTorrents
  readonly peers: Peers
  readonly trackers: Trackers
  /** By the agent's client key; null: it has none. */
  readonly signer: Signer | null
  /** Where URLs of torrents may lead. */
  readonly reach: Reach
  /** The `User-Agent` header of HTTP requests. */
  readonly userAgent: string
  /** Null: off. */
  readonly dht: Dht | null
  /** Null: off. */
  readonly local: LocalPeers | null
  /** Trackers on the local network; null: off. */
  readonly clusters: Clusters | null
  /** Of `--tracker`: for every torrent that is not private. */
  readonly extraTrackers: readonly string[]
  /** Milliseconds since 1970. */
  readonly now: () => number
}

export type { Kept }
