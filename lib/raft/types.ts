// Types exchanged between JavaScript and the Raft core. Node IDs, terms and indexes must be safe integers
// (below 2^53). The core rejects larger values.

/** etcd raftpb.EntryType. */
export const ENTRY_NORMAL = 0
export const ENTRY_CONF_CHANGE = 1
export const ENTRY_CONF_CHANGE_V2 = 2

export type Entry = {
  readonly index: number
  readonly term: number
  readonly type: number
  /** A view into the core's memory, valid until the next call into the instance. 4-byte aligned. */
  readonly data: Uint8Array
}

export type HardState = { readonly term: number; readonly vote: number; readonly commit: number }

/** raftpb.ConfState: the voters and learners of a configuration. */
export type ConfState = {
  readonly voters: readonly number[]
  readonly learners: readonly number[]
  readonly votersOutgoing: readonly number[]
  readonly learnersNext: readonly number[]
  readonly autoLeave: boolean
}

/**
 * Snapshot metadata. `data` is only a small descriptor: the snapshot's contents are transferred outside Raft
 * messages.
 */
export type Snapshot = {
  readonly index: number
  readonly term: number
  readonly confState: ConfState
  readonly data: Uint8Array
}

export type Message = {
  readonly to: number
  readonly type: number
  /**
   * True if the message may be sent before this node's own disk write. This applies to a leader's appends and
   * heartbeats (Raft thesis, section 10.2.1).
   */
  readonly early: boolean
  /**
   * The protobuf-encoded raftpb.Message, as a view into the core's memory that is valid until the next call.
   */
  readonly data: Uint8Array
}

export type ReadState = { readonly index: number; readonly context: Uint8Array }

/**
 * raft.Ready. Persist it, send the messages, apply the committed entries, then call `advance`. Messages
 * marked `early` may be sent before persisting.
 */
export type Ready = {
  readonly hardState: HardState | null
  readonly entries: readonly Entry[]
  readonly committed: readonly Entry[]
  readonly messages: readonly Message[]
  readonly snapshot: Snapshot | null
  readonly readStates: readonly ReadState[]
  readonly mustSync: boolean
}

export type Role = 'follower' | 'candidate' | 'leader' | 'pre-candidate'

export type Status = {
  readonly id: number
  readonly role: Role
  readonly term: number
  readonly vote: number
  /** ID of the leader, or 0 if it is unknown. */
  readonly leader: number
  readonly commit: number
  readonly applied: number
  /** Target of the leadership transfer in progress, or 0 if there is none. */
  readonly transferee: number
  /** First index available in memory or through `readEntries`. The log is empty if firstIndex > lastIndex. */
  readonly firstIndex: number
  readonly lastIndex: number
  /** Index of the latest snapshot known to the core, or 0 if there is none. */
  readonly snapshotIndex: number
  /**
   * True if a follower needs compacted entries and the current snapshot is too old for it. Call
   * `createSnapshot`.
   */
  readonly snapshotWanted: boolean
}

/** The leader's view of one member's replication progress (etcd's tracker.Progress). */
export type Progress = {
  readonly id: number
  readonly match: number
  readonly next: number
  readonly state: 'probe' | 'replicate' | 'snapshot'
  readonly recentActive: boolean
  readonly isLearner: boolean
  readonly pendingSnapshot: number
}

export type ConfChangeStep = {
  readonly type: 'add-voter' | 'add-learner' | 'remove'
  readonly id: number
}

/** raftpb.ConfChangeV2. One step is a simple change; several steps use joint consensus. */
export type ConfChange = {
  readonly steps: readonly ConfChangeStep[]
  readonly transition: 'auto' | 'joint-implicit' | 'joint-explicit'
  readonly context: Uint8Array
}

/** Codes of expected failures. Unexpected failures are thrown. */
export type RaftErrorCode =
  | 'proposal-dropped'
  | 'step-local-message'
  | 'step-peer-not-found'
  | 'compacted'
  | 'unavailable'
  | 'snapshot-out-of-date'
  | 'bad-message'
  | 'bad-config'

export type Result =
  { readonly ok: true } | { readonly ok: false; readonly code: RaftErrorCode; readonly message: string }

export type GroupOptions = {
  readonly id: number
  /** Election timeout in ticks. `heartbeatTicks` is the heartbeat interval. */
  readonly electionTicks: number
  readonly heartbeatTicks: number
  readonly maxSizePerMessageBytes: number
  readonly maxUncommittedBytes: number
  readonly maxInflightMessages: number
  readonly maxInflightBytes: number
  /** Persisted state. For a new node, `hardState` and `snapshot` are null and `entries` is empty. */
  readonly hardState: HardState | null
  readonly snapshot: Snapshot | null
  /**
   * Entries after the snapshot (or after `compacted`), oldest first. They are copied. The oldest may be
   * omitted if `readEntries` is set.
   */
  readonly entries: readonly Entry[]
  /** Index of the last entry that the state machine has applied. Entries up to it are not delivered again. */
  readonly applied: number
  /** The configuration at `applied`, if it differs from the snapshot's. */
  readonly confState?: ConfState
  /** The last compacted entry. Set it if the disk still holds entries older than the snapshot. */
  readonly compacted?: { readonly index: number; readonly term: number }
  /** Bytes of the most recent entries to cache in the core's memory. Defaults to 16 MiB. */
  readonly keepBytes?: number
  /**
   * Reads entries in [from, to) that are no longer cached. Returns at least one entry, and further ones while
   * their data fits in `maxBytes`. Returns null if they have been compacted. The core calls it synchronously,
   * so it must not call back into the core. If it throws, the instance panics.
   */
  readonly readEntries?: ReadEntries
}

export type ReadEntries = (from: number, to: number, maxBytes: number) => readonly Entry[] | null

/** Memory statistics. Sizes are in bytes. */
export type Memory = {
  /** Size of the linear memory, which never shrinks. */
  readonly linear: number
  readonly heap: number
  readonly allocatedInTotal: number
}
