// The control block: the swarm table's global state, as one record. A snapshot copies all of it at its start,
// so the state machine writes it without copy-on-write. A seqlock is odd during a write. The record must
// fit into one block of a snapshot. Add new fields at the end, where older snapshots have zeros.

import {
  SETTINGS,
  type SettingName,
  type SettingNameWith,
  type SettingValues,
} from '@skep/wire/tracker/settings.ts'
import { arrayOf, bits, flag, float64, int32, oneOf, uint32, uint53, wordArray, words } from './fields.ts'
import { defineRecord, type EditableViewOf, type Field } from './record.ts'

/** The settings other than lists, in the order of their table. */
export const FIXED_SIZE_SETTINGS = defineRecord(
  Object.fromEntries(
    Object.entries(SETTINGS)
      .filter(([, { kind }]) => kind !== 'list')
      .map(([name, type]) => [
        name,
        type.kind === 'choice' ? oneOf(type.choices) : type.kind === 'switch' ? flag : int32,
      ]),
  ) as { [K in Exclude<SettingName, SettingNameWith<{ kind: 'list' }>>]: Field<SettingValues[K]> },
)
/** The room for those settings. A new one moves no other field. */
const SETTINGS_WORDS = 21

/** The secrets from which passkeys and client keys are derived. Each is zero until it has been generated. */
export const SIGNING_KEYS = defineRecord({
  signingKey: words(8),
  previousSigningKey: words(8),
  clientKeySecret: words(8),
})

/** The part that shard 0 copies to the other shards, in this order (slots/config.ts). */
export const CONFIGURATION = defineRecord({
  ...FIXED_SIZE_SETTINGS.fields,
  spareWords: words(SETTINGS_WORDS - FIXED_SIZE_SETTINGS.wordCount),
  /** 0 if all client lists are empty (table/client-lists.ts). */
  clientListsChecksum: int32,
  /** The keys of UDP connection IDs (credentials/connection-id.ts). */
  connectionIdKey: words(2),
  previousConnectionIdKey: words(2),
  /** The first time window in which `connectionIdKey` applies. */
  connectionIdKeyWindow: int32,
  /** The number of committed passkey imports, which is also the serial of the last one. */
  committedImports: int32,
  /** Rises with each rotation of the signing key. */
  signingKeyGeneration: int32,
  ...SIGNING_KEYS.fields,
  allowListRevision: uint32,
  /** See table/allow-list-grace.ts. */
  allowListGraceHours: int32,
  denyListRevision: uint32,
  /** The version of the configuration that shard 0 has, or that this shard has copied. 0 without shards. */
  configVersion: int32,
  /**
   * The number of applied entries other than batches. It tells a front end that the rules may have changed.
   */
  adminEntryCount: int32,
  configEpoch: int32,
})

/** The state of one table of records (table/record-array.ts). */
export const TABLE_STATE = defineRecord({
  /** No record with this or a higher index has ever been written. */
  highWater: int32,
  /** The index + 1 of the first free record below that, or 0. */
  firstFree: int32,
  /** The number of records in use. */
  count: int32,
  /** Of a ring: the number of records ever appended. */
  length: float64,
  /** Of a ring: the sequence number of its oldest record when it last grew. */
  oldestAtGrowth: float64,
})
const MAX_RECORD_TABLES = 24
const MAX_COUNTERS = 64

/** The state of a pool of peers or tags (table/peer-set-pool.ts). */
export const UNIT_POOL = defineRecord({
  unitCount: int32,
  /** For each size class, the first page that has a free block + 1, or 0 (table/pages.ts). */
  partialPages: wordArray(13),
})

/** The last batch that was applied for one run of a member's process. A free slot has the member 0. */
const LAST_BATCH = defineRecord({ member: uint53, incarnation: int32, number: int32 })
const MAX_BATCH_TRACKED_MEMBERS = 64

/** One run of a member's process that holds the connections of WebSocket peers (peers/socket-owners.ts). */
const SOCKET_OWNER = defineRecord({
  member: uint53,
  incarnation: int32,
  state: oneOf(['free', 'live', 'ended']),
  /** Of an ended owner: the number of passes of the expiry sweep until the slot is free. */
  passesUntilFree: bits(8),
  lastBatchTimeBucket: bits(16),
})
const MAX_WEBSOCKET_OWNER_REPLICAS = 16

export const MAX_SHARD_STATE_BYTES = 49_148

export const CONTROL = defineRecord({
  /** See table/cluster-version.ts. It is 0 before bootstrap. */
  clusterVersion: int32,
  clusterId: words(4),
  /** The secret key of all hash tables. */
  hashKey: words(4),
  /** Cluster time. */
  timeMs: float64,
  /** Cluster time in units of TIME_BUCKET_MS, modulo 2^16. */
  timeBucket: int32,
  /** The leader's Unix time at the last batch, or 0. It advances only while passkeys are enabled. */
  unixSeconds: uint32,
  /** The `--memory` to which the table has grown, or 0 if it never has. */
  grownMiB: int32,
  growthSeqlock: int32,
  ...CONFIGURATION.fields,
  counters: words(MAX_COUNTERS),
  tableStates: arrayOf(TABLE_STATE, MAX_RECORD_TABLES),
  lastBatches: arrayOf(LAST_BATCH, MAX_BATCH_TRACKED_MEMBERS),
  /** The ID of the last restore, and how many of its torrents, peers and publications did not fit. */
  lastRestoreId: words(2),
  lastRestoreShortfall: int32,

  /** These three are like the fields of a TABLE_STATE. */
  torrentHighWater: int32,
  firstFreeTorrent: int32,
  torrentCount: int32,
  /** The index of the torrent at which the expiry sweep continues. */
  expiryCursor: int32,
  /**
   * The time bucket in which `intervalMaxSeconds` was last lowered, and the earlier value (peers/expiry.ts).
   */
  intervalLoweredBucket: int32,
  formerIntervalMaxSeconds: int32,
  /**
   * What the hidden swarms held in the sweep's last pass, and so far in this one (peers/hidden-swarms.ts).
   */
  hiddenTorrents: int32,
  hiddenExtensions: int32,
  hiddenIpv4Peers: int32,
  hiddenIpv6Peers: int32,
  hiddenInPass: defineRecord({ torrents: int32, extensions: int32, ipv4Peers: int32, ipv6Peers: int32 }),
  /** For each search of peers/hidden-swarms.ts, the index of the first torrent that it may still find. */
  evictionCursors: wordArray(30),
  /** The size of the torrent index, and during a resize that of the old one (peers/torrent-index.ts). */
  indexLog2Size: int32,
  oldIndexLog2Size: int32,
  /** The number of slots that a resize has migrated. */
  indexResizeCursor: int32,
  indexSeqlock: int32,

  ipv4Peers: UNIT_POOL,
  ipv6Peers: UNIT_POOL,
  identityTags: UNIT_POOL,
  directoryHighWater: int32,
  /** For each depth, the offset of the first free directory + 1, or 0 (table/directory.ts). */
  directoryFreeLists: wordArray(32),
  webPeerCount: int32,
  socketOwners: arrayOf(SOCKET_OWNER, MAX_WEBSOCKET_OWNER_REPLICAS),
  /** One bit for each of the `socketOwners` that is live. */
  liveOwnerMask: int32,

  accessSeqlock: int32,
  /** The bit mask of the access lists that are in effect. */
  activeAccessLists: int32,
  allowListEntries: int32,
  denyListEntries: int32,
  networksSeqlock: int32,
  areNetworksDenied: flag,
  networksRevision: uint32,
  /** The texts of the client lists, padded with zeros (table/client-lists.ts). */
  clientLists: words(1150),

  /** A seqlock of the credentials and the signing keys. Accounting does not change it. */
  credentialsRevision: int32,
  /** The ID of the open passkey import, or 0 (credentials/passkey-import.ts). */
  openImportId: uint32,
  lastCommittedImportId: uint32,
  /** The rows that the open or the last import has staged, and those of them that change a passkey. */
  stagedRows: int32,
  stagedUpdates: int32,
  lastStagedAtSeconds: int32,
  /** The number of slots that may still hold rows of a failed import. */
  slotsToDiscard: int32,

  /** The index at which the sweep over the sessions continues, and that of the sweep over the runs. */
  sessionSweepCursor: int32,
  runSweepCursor: int32,
  /** The number of sessions that the sweep has yet to check since a passkey was revoked or changed. */
  revocationBacklog: int32,
  /** The cluster time until which any client may have had a run that was lost. */
  lostRunsUntilSeconds: int32,
  /** Rises when lines of the transfer feed may have been lost. */
  feedLossNumber: uint32,
  feedLengthAtLoss: float64,
  presenceNeedsResync: flag,
  /** A restore is between two of its steps. No snapshot is taken meanwhile. */
  isRestoring: flag,
  /** The staged updates that the last committed passkey import has yet to apply. */
  pendingUpdates: bits(21),

  // The state of a shard follows. It is zero in a cluster that is not sharded. Backups leave it out.
  isSharded: int32,
  localShard: int32,
  /** The tag of the last part of the configuration that this shard has copied. */
  configTag: int32,
  /** How far the deployment's shared clock is ahead of cluster time. */
  sharedClockLeadMs: float64,
  /** One word per slot of the ring (slots/ring/routes.ts). */
  slots: wordArray(1024),
  /** The version of the configuration at which each page of hybrid torrents last changed. */
  hybridPageVersions: wordArray(1024),
  /** The shard's state as JSON, and the length of that text. */
  shardState: wordArray(MAX_SHARD_STATE_BYTES / 4),
  shardStateBytes: int32,
  /** The seqlock of the slots and of that text. */
  shardSeqlock: int32,

  /** The usable capacity of the accounting tables, or 0 until it is next needed (accounting/capacity.ts). */
  accountingCapacity: int32,
  /** On shard 0, the cluster time at which `allowListGraceHours` reaches 0. */
  allowListGraceEndSeconds: int32,
})
export type Control = EditableViewOf<typeof CONTROL>
