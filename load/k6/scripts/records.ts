// The binary protocol between k6 scripts and the bridge. A record is 32 bytes: eight little-endian 32-bit
// words, which typed arrays can read in place. This file has no imports, because k6 provides neither Node.js
// nor browser modules. Numbers in brackets are word indexes.
//
// Request (one record):
//   [0] action u8, event u8 (as in BEP 15), numwant u16 (65535: the tracker's default)
//   [1] ID, echoed in the result   [2] torrent   [3] peer   [4] bytes left
//
// MANY_ANNOUNCES and MANY_SCRAPES cover n peers starting at [3], each in one of the torrents starting at [2]:
//   [4] number of torrents   [5] n
//   [6] milliseconds over which to spread the requests (0: as fast as responses arrive)
//   [7] seeder share u8 (255: all), latencies wanted u8 (WANT_*), info hashes per scrape u8
//
// Result (one record):
//   [0] action u8, status u8, peers u16   [1] ID   [2] latency f32, ms   [3] interval, s
//   [4] leechers   [5] seeders   [6] retransmissions u16, violations u16   [7] completed
//
// Result of MANY_* (two records, then the wanted latencies as f32 milliseconds, padded to a multiple of 32
// bytes):
//   [0] action u8, status u8   [1] ID   [2] answered   [3] lost   [4] errors   [5] held
//   [6] violations   [7] retransmissions   [8] peers   [9] maximum latency f32, ms
//   [10] number of latencies that follow
//
// `held` counts the requests that the bridge never sent because it was overloaded.

export const RECORD_WORDS = 8
export const RECORD_BYTES = 32

export const CONNECT = 0
export const ANNOUNCE = 1
export const SCRAPE = 2
export const MANY_ANNOUNCES = 3
export const MANY_SCRAPES = 4

/**
 * The outcomes of a request, indexed by status code. `held` means that the bridge was overloaded and never
 * sent it.
 */
export const STATUSES = ['answered', 'lost', 'error', 'held'] as const
export type Status = (typeof STATUSES)[number]
export const ANSWERED = 0
export const LOST = 1
export const ERROR_RESPONSE = 2
export const HELD = 3

/** Which latencies a batch returns: none, 32 quantiles of equal weight, or all. */
export const WANT_NONE = 0
export const WANT_QUANTILES = 1
export const WANT_ALL = 2
export const QUANTILES = 32

/** Maximum number of requests in a batch. `MAX_RECORDS` is the maximum number of records in a message. */
export const MAX_BATCH_REQUESTS = 1_000_000
export const MAX_RECORDS = 4096
/**
 * Exclusive upper bound of torrent numbers. The limits below are for peer numbers, hashes per scrape and the
 * spread time.
 */
export const MAX_TORRENTS = 1 << 20
export const MAX_PEERS = 2 ** 31
export const MAX_SCRAPE_HASHES = 15
export const MAX_SPREAD_MS = 60_000
