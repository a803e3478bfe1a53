// The control block: the swarm table's global state, as one record. A snapshot copies all of it at its start,
// so the state machine writes it without copy-on-write. A seqlock is odd during a write.

import { COUNTER_NAMES } from './counters.ts'
import { arrayOf, flag, float64, int32, oneOf, uint32, words } from './fields.ts'
import { defineRecord, type EditableViewOf } from './record.ts'

export const ALLOW_PRIVATE_MODES = ['auto', 'on', 'off'] as const
export const PUBLISH_MODES = ['anyone', 'token', 'nobody'] as const
export const PASSKEY_MODES = ['off', 'optional', 'required'] as const

/** The settings of a fixed size. table/settings.ts explains them. */
export const SETTINGS = defineRecord({
  intervalSeconds: int32,
  intervalMaxSeconds: int32,
  numwantDefault: int32,
  numwantMax: int32,
  allowPrivate: oneOf(ALLOW_PRIVATE_MODES),
  publish: oneOf(PUBLISH_MODES),
  passkeys: oneOf(PASSKEY_MODES),
  presence: flag,
  hideOwnPeers: flag,
})

/** The secrets from which passkeys and client keys are derived. Each is zero until it has been generated. */
export const SIGNING_KEYS = defineRecord({
  signingKey: words(8),
  previousSigningKey: words(8),
  clientKeySecret: words(8),
})

/** The part that shard 0 copies to the other shards, in this order (slots/config.ts). */
export const CONFIGURATION = defineRecord({
  ...SETTINGS.fields,
  /** 0 if both client lists are empty (table/client-lists.ts). */
  clientListsChecksum: int32,
  /** The keys of UDP connection IDs (BEP 15), and the first time window of the current one. */
  connectionIdKeys: words(5),
  /** The number of committed passkey imports, which is also the serial of the last one. */
  committedImports: int32,
  /** Rises with each rotation of the signing key. */
  signingKeyGeneration: int32,
  ...SIGNING_KEYS.fields,
  accessListRevisions: words(2),
  /** The version of the configuration that shard 0 has, or that this shard has copied. 0 without shards. */
  configVersion: int32,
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
const MAX_RECORD_TABLES = 16

export const CONTROL = defineRecord({
  magic: int32,
  /** See table/cluster-version.ts. It is 0 before bootstrap. */
  clusterVersion: int32,
  bootstrap: words(7),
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
  counters: words(COUNTER_NAMES.length),
  tableStates: arrayOf(TABLE_STATE, MAX_RECORD_TABLES),

  torrentHighWater: int32,
  torrentFreeList: int32,
  torrentCount: int32,
  indexLog2Size: int32,
  oldIndexLog2Size: int32,
  indexResizeCursor: int32,
  indexSeqlock: int32,
  extensionHighWater: int32,
  extensionFreeList: int32,
  expiryCursor: int32,
  directoryHighWater: int32,
  directoryFreeLists: words(32),
  metadataHighWater: int32,
  metadataFreeList: int32,
  publishedCount: int32,
  lastRestoreId: words(2),
  lastRestoreShortfall: int32,
  peerAllocators: words(3 * 32),
  lastBatchPerMember: words(64 * 4),
  socketOwners: words(16 * 4),
  liveOwnerMask: int32,
  endedOwnerMask: int32,
  webPeerCount: int32,
  accessSeqlock: int32,
  activeAccessLists: int32,
  accessListEntries: words(2),
  accessHighWater: int32,
  accessFreeList: int32,
  deniedNetworks: words(4),
  clientLists: words(900),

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

  /** The index at which the sweep over the accounts continues, and that of the sweep over the sessions. */
  accountSweepCursor: int32,
  sessionSweepCursor: int32,
  /** The number of accounts that the sweep has yet to check since a passkey was revoked or changed. */
  revocationBacklog: int32,
  /** The cluster time until which any client may have had a session that was lost. */
  lostSessionsUntilSeconds: int32,
  /** Rises when lines of the transfer feed may have been lost. */
  feedLossNumber: uint32,
  feedLengthAtLoss: float64,
  presenceNeedsResync: flag,

  // The state of a shard follows. It is zero in a cluster that is not sharded. Backups leave it out.
  isSharded: int32,
  localShard: int32,
  /** The tag of the last part of the configuration that this shard has copied. */
  configTag: int32,
  /** How far the deployment's shared clock is ahead of cluster time. */
  sharedClockLeadMs: float64,
  /** One word per slot of the ring (slots/ring/routes.ts). */
  slots: words(1024),
  /** The version of the configuration at which each page of hybrid torrents last changed. */
  hybridPageVersions: words(1024),
  /** The length in bytes of the shard's state as JSON, and that text. */
  shardState: words(12_287),
  /** The seqlock of the slots and of that text. */
  shardSeqlock: int32,
})
export type Control = EditableViewOf<typeof CONTROL>
