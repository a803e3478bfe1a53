// The JSON messages between k6 scripts and the bridge. A script posts an array of requests, and gets an array
// of results in the same order. This file has no imports, because k6 has no Node.js modules.

/** The announce events, in the order of their numbers in BEP 15. */
export const EVENTS = ['none', 'completed', 'started', 'stopped'] as const

/** Peers and torrents are numbers. The bridge derives info-hashes, peer IDs, addresses and ports. */
export type Mix = {
  /** Number of the first of the consecutive peers. Each peer belongs to one of the torrents. */
  firstPeer?: number
  firstTorrent?: number
  torrents?: number
  event?: (typeof EVENTS)[number]
  /** Fraction of the peers that are seeders, from 0 to 1. */
  seeders?: number
  /** Bytes that the other peers have left to download. */
  left?: number
  /** Number of peers wanted. If omitted, the tracker's default applies. */
  numwant?: number
  /** Spreads the requests evenly over this time. If omitted, they are sent as fast as responses arrive. */
  spreadMilliseconds?: number
  /** If set, sends scrapes of this many torrents each instead of announces. */
  scrape?: number
  /** The latencies added to the Trend metric: 32 quantiles (the default), all of them, or none. */
  latencies?: 'quantiles' | 'all' | 'none'
}

/** `count` requests to the tracker. `action` is that of BEP 15: 0 connect, 1 announce or 2 scrape. */
export type Request = Mix & { action: number; count?: number }

/** Returns the result of a request before any response. */
export function emptyResult() {
  return {
    /** `held` means that the bridge was overloaded. `failed` means that the bridge did not respond. */
    status: 'failed' as 'answered' | 'lost' | 'error' | 'held' | 'failed',
    answered: 0,
    lost: 0,
    errors: 0,
    /** Requests that the bridge never sent. */
    held: 0,
    violations: 0,
    retransmitted: 0,
    /** Number of peers in all responses. */
    peers: 0,
    /** The longest round-trip time of a datagram, measured at the bridge. */
    milliseconds: 0,
    /** The round-trip times that `Mix.latencies` selects, in milliseconds. */
    latencies: [] as number[],
    /** Announce interval in seconds. This field and the counts below are those of the last response. */
    interval: 0,
    leechers: 0,
    seeders: 0,
    completed: 0,
  }
}

export type Result = ReturnType<typeof emptyResult>
