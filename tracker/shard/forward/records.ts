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
//   3     status: an outcome (announce/outcomes.ts) or one of the two below
//   4-6   seeders, leechers and completed downloads
//   7     after a success the announce interval in seconds, after UNAUTHORIZED the reason
//   8     number of IPv4 peers (bits 0-15) and of IPv6 peers (bits 16-31)
//   9     log index that the sender has applied, modulo 2^32
//   10-   the peers in compact form (BEP 23, BEP 7), padded to a word, then their peer IDs if requested

import { isSuccess, type Outcome } from '../../announce/outcomes.ts'
import type { AnnouncePipeline } from '../../announce/pipeline.ts'
import type { AnnounceRequest } from '../../announce/request.ts'
import { WORDS_PER_CHANGE_RECORD } from '../../threads/ring.ts'

/** This word also holds the address families and numwant. */
export const REQUEST_FLAGS = WORDS_PER_CHANGE_RECORD
export const REQUEST_DEADLINE = 25
export const REQUEST_ID = 26
export const REQUEST_ATTEMPT = 27
export const REQUEST_MIN_INDEX = 28
export const REQUEST_WORDS = 29

export const FAMILIES_MASK = 3
export const SCRAPE_FLAG = 4
export const WANTS_PEER_IDS_FLAG = 8
/** The request has `mayLeaveWithoutPasskey` (announce/request.ts). */
export const LEAVE_WITHOUT_PASSKEY_FLAG = 16
export const NUMWANT_SHIFT = 16
export const MAX_NUMWANT = 1000

export const RESPONSE_LENGTH = 0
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

/**
 * Status: this replica does not serve the slot now. The detail is the shard that owns it according to the
 * replica's routing table. Front ends never see this status.
 */
export const STATUS_MOVED = 64
/** Like STATUS_MOVED, for a change that was committed and may have been applied. */
export const STATUS_MOVED_AFTER_COMMIT = 65

/** Returns the number of words that the peers of a response take, without peer IDs. */
export function peerWordCount(ipv4Count: number, ipv6Count: number): number {
  return (ipv4Count * 6 + ipv6Count * 18 + 3) >> 2
}

/** Returns word 24 of the record that forwards an announce. */
export function requestFlagsOf(request: AnnounceRequest): number {
  return (
    (request.numwant << NUMWANT_SHIFT) |
    (request.peerHandles === null ? 0 : WANTS_PEER_IDS_FLAG) |
    (request.mayLeaveWithoutPasskey ? LEAVE_WITHOUT_PASSKEY_FLAG : 0) |
    request.families
  )
}

/**
 * Returns the outcome of a forwarded announce. Copies the response to where `pipeline` leaves a local one,
 * and its peers to peers[at].
 */
export function readAnnounceResponse(
  response: Int32Array,
  pipeline: AnnouncePipeline,
  peers: Int32Array,
  at: number,
): Outcome {
  const outcome = response[RESPONSE_STATUS] as Outcome
  pipeline.adoptForwardedOutcome(outcome, response[RESPONSE_DETAIL]!)
  if (!isSuccess(outcome)) return outcome
  const { announcer } = pipeline
  announcer.seeders = response[RESPONSE_SEEDERS]!
  announcer.leechers = response[RESPONSE_LEECHERS]!
  announcer.completed = response[RESPONSE_COMPLETED]!
  announcer.ipv4PeersWritten = response[RESPONSE_PEER_COUNTS]! & 0xffff
  announcer.ipv6PeersWritten = response[RESPONSE_PEER_COUNTS]! >>> 16
  const wordCount = peerWordCount(announcer.ipv4PeersWritten, announcer.ipv6PeersWritten)
  for (let i = 0; i < wordCount; i++) peers[at + i] = response[RESPONSE_HEADER_WORDS + i]!
  return outcome
}

/** Returns the peer IDs of a response, with one character per byte, or null if it has none. */
export function peerIdsOf(response: Int32Array): string[] | null {
  const counts = response[RESPONSE_PEER_COUNTS]!
  const from = RESPONSE_HEADER_WORDS + peerWordCount(counts & 0xffff, counts >>> 16)
  return Buffer.from(response.buffer)
    .toString('latin1', from * 4, response[RESPONSE_LENGTH]! * 4)
    .match(/.{20}/gs)
}
