// The records of forwarded requests and their responses, as 32-bit words. Shared memory and links carry the
// same layouts. A request is one announce, or the scrape of one torrent.
//
// Request:
//   0-23  change record (swarm/table/change.ts); a scrape has kind 0 and uses the info_hash, the first two
//         words of the address and the passkey number
//   24    address families of the wanted peers (bits 0-1), flags (bits 2-4), numwant (bits 16-31)
//   25    deadline on the recipient's monotonic clock, in milliseconds modulo 2^32
//   26    request ID, which the response repeats
//   27    attempt number, which the response repeats
//   28    log index that the recipient must have applied, modulo 2^32, or 0 for any
//
// Response:
//   0     length in words, including this header
//   1-2   request ID and attempt number
//   3     status
//   4-6   seeders, leechers and completed downloads
//   7     depends on the status: see below
//   8     number of IPv4 peers (bits 0-15) and of IPv6 peers (bits 16-31)
//   9     log index that the sender has applied, modulo 2^32
//   10-   the peers in compact form (BEP 23, BEP 7), padded to a word, then their peer IDs if requested

import { WORDS_PER_CHANGE_RECORD } from '../../threads/ring.ts'

export const REQUEST_OPTIONS = WORDS_PER_CHANGE_RECORD
export const REQUEST_DEADLINE = 25
export const REQUEST_ID = 26
export const REQUEST_ATTEMPT = 27
export const REQUEST_MIN_INDEX = 28
export const REQUEST_WORDS = 29

export const FAMILIES_MASK = 3
export const SCRAPE_FLAG = 4
export const WANTS_PEER_IDS_FLAG = 8
/** The announce is a leave without the required passkey. It is accepted only from a stored peer. */
export const UNAUTHENTICATED_LEAVE_FLAG = 16
export const NUMWANT_SHIFT = 16
export const MAX_NUMWANT = 1000

export const RESPONSE_ID = 1
export const RESPONSE_ATTEMPT = 2
export const RESPONSE_STATUS = 3
export const RESPONSE_SEEDERS = 4
export const RESPONSE_LEECHERS = 5
export const RESPONSE_COMPLETED = 6
export const RESPONSE_DETAIL = 7
export const RESPONSE_PEER_COUNTS = 8
export const RESPONSE_APPLIED_INDEX = 9
export const RESPONSE_HEADER_WORDS = 10
/** An IPv6 peer with its peer ID takes 38 bytes. */
export const MAX_RESPONSE_WORDS = RESPONSE_HEADER_WORDS + MAX_NUMWANT * 10

/** Status: the request succeeded. The detail is the announce interval in seconds, before jitter. */
export const STATUS_OK = 0
/** Status: the access lists forbid the torrent. */
export const STATUS_DENIED = 1
/** Status: the passkey was rejected. The detail is a code from announce/auth/rejections.ts. */
export const STATUS_UNAUTHORIZED = 2
/** Status: the owning shard cannot store changes now. */
export const STATUS_REFUSED = 3
export const STATUS_RATE_LIMITED = 4
/** Status: a queue was full, and the request had no effect. */
export const STATUS_BUSY = 5
/** Status: no replica of the owning shard took the request in time, and it had no effect. */
export const STATUS_UNAVAILABLE = 6
/** Status: the request may or may not have taken effect. */
export const STATUS_UNKNOWN = 7
/**
 * Status: this replica does not serve the slot now. The detail is the shard that owns it according to the
 * replica's routing table. Front ends never see this status.
 */
export const STATUS_MOVED = 8
/** Like STATUS_MOVED, for a change that was committed and may have been applied. */
export const STATUS_MOVED_AFTER_COMMIT = 9

/** Returns the number of words that the peers of a response take, without peer IDs. */
export const peerWordCount = (ipv4Count: number, ipv6Count: number): number =>
  (ipv4Count * 6 + ipv6Count * 18 + 3) >> 2
