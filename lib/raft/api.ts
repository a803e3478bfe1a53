// Public API of the Raft core. Returned byte arrays (entry data, message bytes, contexts, descriptors) are
// views of the WebAssembly memory. They are valid only until the next call into the same instance, for any
// group. Copy them to keep them longer.
import type {
  ConfChange,
  ConfState,
  Entry,
  GroupOptions,
  Memory,
  Progress,
  Ready,
  Result,
  Status,
} from './types.ts'

export type CoreOptions = {
  /**
   * Returns a random number in [0, 1). Defaults to the platform's secure generator. A seeded generator makes
   * runs reproducible.
   */
  readonly random?: () => number
  /** Monotonic clock in milliseconds, used only by Go's garbage collector. Defaults to `performance.now`. */
  readonly now?: () => number
  /**
   * Soft limit of Go's heap (GOMEMLIMIT). Defaults to 64 MiB. Use about four times the sum of
   * `keepBytes` over all groups.
   */
  readonly memoryLimitBytes?: number
  /**
   * Bytes to allocate at startup, because growing the memory later triggers full garbage collections in the
   * host. Defaults to `memoryLimitBytes`.
   */
  readonly reserveBytes?: number
}

export type Core = {
  /**
   * Creates a Raft group and returns its handle. Handles are never reused. Throws a RaftError with code
   * `bad-config` if the options are invalid.
   */
  readonly create: (options: GroupOptions) => number
  readonly destroy: (handle: number) => void
  /** Advances the group's logical clock by one tick. */
  readonly tick: (handle: number) => void
  /** Starts an election, beginning with a pre-vote. Has no effect on a leader, a learner or a non-member. */
  readonly campaign: (handle: number) => Result

  /** Appends a copy of `data` to the log. Fails with `proposal-dropped` if this node is not the leader. */
  readonly propose: (handle: number, data: Uint8Array) => Result
  /**
   * Proposes a configuration change. A change with no steps and transition `auto` leaves a joint
   * configuration. Fails with `bad-config` if the change could not be applied, and with `proposal-dropped` if
   * this node is not the leader or an earlier change is still unapplied.
   */
  readonly proposeConfChange: (handle: number, change: ConfChange) => Result
  /**
   * Applies a committed configuration change and returns the new configuration. Every member must call it
   * while applying the Ready that contains the entry. The application may reject a change by skipping this
   * call, provided that all members do so.
   */
  readonly applyConfChange: (handle: number, entry: Entry) => ConfState
  /**
   * Delivers a protobuf-encoded raftpb.Message from another member. Fails with `bad-message` if no member
   * could have sent it.
   */
  readonly step: (handle: number, message: Uint8Array) => Result

  /** Returns the pending work, or null if there is none or the previous Ready still awaits `advance`. */
  readonly ready: (handle: number) => Ready | null
  /**
   * Reports that the last Ready has been persisted, sent and applied. Has no effect if none is outstanding.
   */
  readonly advance: (handle: number) => void

  /**
   * Discards the log entries up to `index`, which may then be deleted from disk. A follower that still needs
   * them is sent the snapshot. Fails with `compacted` if they are already discarded, and with `unavailable`
   * if `index` is not applied yet.
   */
  readonly compact: (handle: number, index: number) => Result
  /**
   * Records that a snapshot of the state at `index` is available. `confState` is the configuration at
   * `index`. Lagging followers are sent only `descriptor`, never the snapshot's contents. Fails with
   * `snapshot-out-of-date` if a newer snapshot exists, `unavailable` if `index` is not applied yet, and
   * `compacted` if the log starts after `index`.
   */
  readonly createSnapshot: (
    handle: number,
    index: number,
    confState: ConfState,
    descriptor: Uint8Array,
  ) => Result

  /**
   * Starts a leadership transfer. Poll `status` for the result. Proposals are dropped during the transfer,
   * for at most one election timeout.
   */
  readonly transferLeadership: (handle: number, to: number) => void
  /** Makes a follower forget its leader, so that it can grant votes immediately. */
  readonly forgetLeader: (handle: number) => void
  /**
   * Requests the index up to which the state must be applied for a linearizable read. The result arrives in a
   * Ready as a read state with the same context. Without a leader no result arrives, so retry after a
   * timeout.
   */
  readonly readIndex: (handle: number, context: Uint8Array) => void
  /**
   * Reports the outcome of a MsgSnap. Must be called for each one, because the member gets no entries until
   * then.
   */
  readonly reportSnapshot: (handle: number, id: number, ok: boolean) => void

  readonly status: (handle: number) => Status
  /** Returns the replication progress of each member, ordered by ID. Empty unless this node is the leader. */
  readonly progress: (handle: number) => Progress[]
  readonly confState: (handle: number) => ConfState

  readonly memory: () => Memory
  /** Returns the size of the linear memory in bytes. */
  readonly size: () => number
  /**
   * Runs `proposals` (default 3) through a temporary group, so that the code is compiled before the first
   * real proposal.
   */
  readonly warmUp: (proposals?: number) => void
}
