// The records of passkey accounting. accounting/accounting.ts explains how they work together. Times are in
// seconds of cluster time, unless a field says otherwise.

import { credentialName } from './credential.ts'
import { apart, bits, flag, float64, int32, oneOf, overlay, uint32, words } from './fields.ts'
import { defineRecord, type EditableViewOf, type ViewOf } from './record.ts'
import { INFO_HASH_WORDS, PEER_ID_WORDS } from './torrent.ts'

const infoHash = words(INFO_HASH_WORDS)

/** `resync` has no client. It says that clients have come or gone without lines. */
export const PRESENCE_EVENTS = ['started', 'updated', 'completed', 'stopped', 'expired', 'resync'] as const

/** Tells a site that a passkey's client has joined or left a swarm, or has changed there. */
export const PRESENCE_LINE = defineRecord({
  checksum: int32,
  port: bits(16),
  event: oneOf(PRESENCE_EVENTS),
  /** The next transfer comes from the same announce. */
  hasTransfer: flag,
  /** The client announced the v2 info_hash of a registered hybrid torrent. */
  isInV2Swarm: flag,
  isIpv6: flag,
  isWebPeer: flag,
  /** The client is dual-stack, and an OTHER_ENDPOINT belongs to the line. */
  hasOtherEndpoint: flag,
  /** The sequence number of the next transfer, which orders the lines of both feeds. */
  nextTransfer: float64,
  leftBytes: float64,
  address: words(4),
  unixSeconds: uint32,
  passkey: int32,
  /** The v1 info_hash for a registered hybrid torrent. */
  infoHash,
  peerId: words(PEER_ID_WORDS),
  /** The passkey's name, which a line needs even after a revocation. */
  name: credentialName,
})
export type PresenceLine = ViewOf<typeof PRESENCE_LINE>

/** A client's address and port in the other address family than that of its presence line. */
export const OTHER_ENDPOINT = defineRecord({ checksum: int32, address: words(4), port: bits(16) })

export const SESSION_KEY = defineRecord({
  passkey: int32,
  infoHash,
  /**
   * The hash of the peer_id. It is 0 if the passkey has a peer limit, so that one lookup finds all its
   * clients in the torrent.
   */
  peerIdHashOrZero: int32,
})

/** One client of a passkey, for as long as it is in one swarm. It is not a user, and holds no bytes. */
export const SESSION = defineRecord({
  next: int32,
  ...SESSION_KEY.fields,
  peerIdHash: int32,
  /** A hash of the last committed `downloaded`, `uploaded` and `left`. */
  totalsHash: int32,
  /** The time bucket of that commit. */
  renewedBucket: bits(16),
  /** The passkey's `resetCount` at that time. */
  resetCount: bits(8),
  isWebPeer: flag,
  /** Another client has taken over its peer since that commit, because both have one address and port. */
  isDisplaced: flag,
  /** The endpoint of that commit, in network byte order. A browser's is the last 18 bytes of its peer_id. */
  address: words(4),
  port: bits(16),
  /** A later time bucket in the client's peer is that of a refresh which its run does not know yet. */
  notedBucket: bits(16),
  /** What the site was last told, while presence is on. */
  lastLine: apart(PRESENCE_LINE),
})
export type Session = ViewOf<typeof SESSION>

/** A session in a backup, or on its way to another shard. A change here changes the format of backups. */
export const EXPORTED_SESSION = defineRecord({
  /** The number of time buckets since `renewedBucket`. */
  idleBuckets: int32,
  passkey: int32,
  infoHash,
  peerIdHash: int32,
  address: words(4),
  totalsHash: int32,
  unusedBits: bits(17),
  isWebPeer: flag,
  resetCount: bits(8),
  /** The number of time buckets since `notedBucket`. A restore ignores it. */
  notedAge: int32,
  port: bits(16),
  isDisplaced: flag,
})

export const RUN_KEY = defineRecord({
  passkey: int32,
  /** The v1 info_hash for a registered hybrid torrent. */
  infoHash,
  /** 0 in a record that is no client's run, but notes a replacement (accounting/ledger.ts). */
  peerIdHash: int32,
})

const PENDING_SEED_BITS = 15
export const MAX_PENDING_SEED_SECONDS = 2 ** PENDING_SEED_BITS - 1

/** What the rules of accounting/runs.ts know about a run. */
export const RUN_STATE = defineRecord({
  /** The latest `key` parameter in each address family, or 0 for none. */
  ipv4Key: int32,
  ipv6Key: int32,
  /** A hash of the latest address and port in each family, or 0 if the client has not used the family. */
  ipv4Endpoint: int32,
  ipv6Endpoint: int32,
  /** When the totals last grew, or the run was opened, stopped or superseded. */
  changedAt: int32,
  /** When the client last announced. For a seeder, that includes the refreshes that were noted. */
  seenAt: int32,
  /** When the run was opened, or last received a spare start. */
  startedAt: int32,
  isStopped: flag,
  /** The client has started a newer run, although this one's `stopped` has not arrived. */
  isSuperseded: flag,
  /** `left` fell while `downloaded` grew. `left` then shows which of two announces is older. */
  hasProgressed: flag,
  /** The key and the endpoint may not identify the run's client, because they changed or came late. */
  hasUncertainOwner: flag,
  /** The completion was credited to the passkey. */
  hasCompleted: flag,
  /** A restore or a recovery may have undone later reports, which a site has received. */
  isRolledBack: flag,
  /** The completion is in the scrape of the key's info_hash, and in that of the torrent's v2 info_hash. */
  isInScrape: flag,
  isInV2Scrape: flag,
  /**
   * The number of `started` announces without totals that were either duplicates or began another run.
   */
  spareStarts: bits(8),
  /**
   * The client was a seeder at `seenAt`. At most one run of a client has it (accounting/seed-time.ts).
   */
  isSeeding: flag,
  /** The seed time up to `seenAt` that has not been credited yet. */
  pendingSeedSeconds: bits(PENDING_SEED_BITS),
  /** The highest reported totals, in bytes. */
  downloaded: float64,
  uploaded: float64,
  /** Bytes from before the first known report. They are credited if the run's `started` arrives late. */
  uncredited: defineRecord({ downloaded: float64, uploaded: float64 }),
  /** The lowest reported `left`. */
  left: float64,
})

/** Backups have the same records, so a change here changes their format. */
export const RUN = defineRecord({
  next: int32,
  /** In a backup, or on the way to another shard: the time of the export. */
  exportedAt: overlay('next', int32),
  ...RUN_KEY.fields,
  ...RUN_STATE.fields,
})
export type StoredRun = ViewOf<typeof RUN>

/**
 * The number of a passkey's runs. It has the index of the passkey's slot, which a later one may reuse.
 */
export const RUN_COUNT = defineRecord({ passkey: int32, count: int32 })

const ORIGIN_SERIAL_BITS = 13
/** A transfer stores the serial of its origin modulo this number. */
export const ORIGIN_SERIAL_MODULUS = 2 ** ORIGIN_SERIAL_BITS - 1

/** Tells a site what one announce has added to a user's statistics for a torrent. */
export const TRANSFER = defineRecord({
  checksum: int32,
  /** 0 if it is unknown. */
  unixSeconds: uint32,
  downloadedBytes: float64,
  uploadedBytes: float64,
  seedSeconds: int32,
  isCompleted: flag,
  /** If a removed shard has handed the transfer over, that shard's serial + 1. Otherwise 0. */
  originSerial: bits(ORIGIN_SERIAL_BITS),
  /** The transfer's sequence number in that shard's feed. */
  originSequence: bits(31),
  infoHash,
  name: credentialName,
})
export type EditableTransfer = EditableViewOf<typeof TRANSFER>

/** The v2 info_hash is truncated to 20 bytes, as in announces. */
export const HYBRID_KEY = defineRecord({ v2InfoHash: infoHash })
/** The two info_hashes of a registered hybrid torrent (BEP 52). */
export const HYBRID_PAIR = defineRecord({ next: int32, ...HYBRID_KEY.fields, v1InfoHash: infoHash })
/** Such a pair in a log entry or a backup. */
export const EXPORTED_HYBRID_PAIR = defineRecord({ v1InfoHash: infoHash, v2InfoHash: infoHash })
