// Control words in shared memory that all threads of a replica read: serving state, lease, announce interval
// and wakeup flags. Each word has one writer, named at its setter.

/** Replica state: not serving yet. */
export const STARTING = 0
/** Replica state: it holds a lease and serves refreshes and scrapes. */
export const SERVING = 1
/** Replica state: there is no leader or no lease, so requests wait. */
export const WAITING = 2
/** Replica state: shutting down. Pending requests get their responses, but new ones are not accepted. */
export const STOPPING = 3

/** Offsets of the 32-bit words in the control buffer. */
const STATE_WORD = 0
const INTERVAL_SECONDS_WORD = 1
const ID_GRACE_WINDOWS_WORD = 2
const DISK_FULL_WORD = 3
const REPLICA_SLEEPING_WORD = 16
const LEASE_UNTIL_MS = 8 // a float64 in words 8 and 9
const PAUSED_WORD = 24
/** Number of this member's current leadership period, or 0 if it is not the leader. */
const CURRENT_TENURE_WORD = 20
/** Two float64 values for each recent leadership period: its start time and its lease expiry. */
const TENURE_TIMES_WORD = 32
const MAX_TENURES = 4

export const controlBuffer = (): SharedArrayBuffer => new SharedArrayBuffer(1024)

/** Returns the machine's monotonic clock in milliseconds. It is the same in all threads. */
export const monotonicMs = (): number => Number(process.hrtime.bigint() / 1000n) / 1000

/** Returns the float64 index at which a leadership period's start time and lease expiry are stored. */
const tenureTimesIndex = (tenure: number): number => TENURE_TIMES_WORD / 2 + (tenure % MAX_TENURES) * 2

export class Control {
  private readonly words: Int32Array<SharedArrayBuffer>
  private readonly floats: Float64Array<SharedArrayBuffer>
  /** Number of leadership periods so far. Used only by the replica thread. */
  private tenureCount = 0

  constructor(buffer: SharedArrayBuffer) {
    this.words = new Int32Array(buffer)
    this.floats = new Float64Array(buffer)
  }

  /** Sets the replica state (replica thread only). */
  setState(state: number): void {
    Atomics.store(this.words, STATE_WORD, state)
  }

  get state(): number {
    return Atomics.load(this.words, STATE_WORD)
  }

  /**
   * Sets the lease expiry on the `monotonicMs()` clock, or Infinity for a single voter (replica thread only).
   */
  setLeaseUntil(ms: number): void {
    this.floats[LEASE_UNTIL_MS / 2] = ms
  }

  /**
   * Returns true if refreshes and scrapes may be served now. Checked before each batch of responses is sent.
   */
  canServeReads(nowMs: number): boolean {
    return Atomics.load(this.words, STATE_WORD) === SERVING && nowMs < this.floats[LEASE_UNTIL_MS / 2]!
  }

  /**
   * Returns true if the response to a committed change may be sent now. Unlike `canServeReads`, this also
   * holds while stopping.
   */
  canSendCommitted(nowMs: number): boolean {
    const state = Atomics.load(this.words, STATE_WORD)
    return (state === SERVING || state === STOPPING) && nowMs < this.floats[LEASE_UNTIL_MS / 2]!
  }

  /**
   * Sets the start of this member's leadership (Infinity if it does not lead) and its lease expiry (replica
   * thread only). Each period has its own slot, so a reader never combines one period's start with another's
   * lease.
   */
  setTenure(sinceMs: number, untilMs: number): void {
    const { words, floats } = this
    const tenure = Atomics.load(words, CURRENT_TENURE_WORD)
    const at = tenureTimesIndex(tenure)
    if (tenure !== 0 && floats[at] === sinceMs) {
      floats[at + 1] = untilMs
      return
    }
    if (tenure !== 0) {
      Atomics.store(words, CURRENT_TENURE_WORD, 0)
      floats[at + 1] = Number.NEGATIVE_INFINITY
    }
    if (sinceMs === Number.POSITIVE_INFINITY) return
    this.tenureCount++
    floats[tenureTimesIndex(this.tenureCount)] = sinceMs
    floats[tenureTimesIndex(this.tenureCount) + 1] = untilMs
    Atomics.store(words, CURRENT_TENURE_WORD, this.tenureCount)
  }

  /** Returns the start of this member's leadership if its lease is valid now, otherwise Infinity. */
  leaderSinceMs(nowMs: number): number {
    const { words, floats } = this
    const tenure = Atomics.load(words, CURRENT_TENURE_WORD)
    if (tenure === 0) return Number.POSITIVE_INFINITY
    const at = tenureTimesIndex(tenure)
    return nowMs < floats[at + 1]! ? floats[at]! : Number.POSITIVE_INFINITY
  }

  /** Sets the current announce interval, before jitter (main thread only). */
  setIntervalSeconds(seconds: number): void {
    Atomics.store(this.words, INTERVAL_SECONDS_WORD, seconds)
  }

  get intervalSeconds(): number {
    return Atomics.load(this.words, INTERVAL_SECONDS_WORD)
  }

  /** Sets how many additional two-minute windows old connection IDs stay valid for (main thread only). */
  setIdGraceWindows(windows: number): void {
    Atomics.store(this.words, ID_GRACE_WINDOWS_WORD, windows)
  }

  get idGraceWindows(): number {
    return Atomics.load(this.words, ID_GRACE_WINDOWS_WORD)
  }

  /**
   * Sets whether the disk is full or failing, so that changes are rejected immediately (replica thread only).
   */
  setDiskFull(full: boolean): void {
    Atomics.store(this.words, DISK_FULL_WORD, full ? 1 : 0)
  }

  get diskFull(): boolean {
    return Atomics.load(this.words, DISK_FULL_WORD) === 1
  }

  /**
   * Marks the replica thread as asleep and returns the result of `Atomics.waitAsync` (replica thread only).
   * The caller must check the front ends' rings once more before awaiting it.
   */
  sleepReplica(timeoutMs: number): { async: boolean; value: Promise<string> | string } {
    Atomics.store(this.words, REPLICA_SLEEPING_WORD, 1)
    return Atomics.waitAsync(this.words, REPLICA_SLEEPING_WORD, 1, timeoutMs)
  }

  /** Marks the replica thread as awake, so that front ends do not try to wake it (replica thread only). */
  clearReplicaSleepFlag(): void {
    Atomics.store(this.words, REPLICA_SLEEPING_WORD, 0)
  }

  /** Blocks the replica thread for `forMs`, or until `resume` is called. */
  pause(forMs: number): void {
    Atomics.wait(this.words, PAUSED_WORD, 0, forMs)
  }

  /** Unblocks the replica thread if it is in `pause`. Called from another thread. */
  resume(): void {
    Atomics.notify(this.words, PAUSED_WORD)
  }

  /** Wakes the replica thread if it is asleep. A front end calls this after publishing to a ring. */
  wakeReplica(): void {
    if (
      Atomics.load(this.words, REPLICA_SLEEPING_WORD) === 1 &&
      Atomics.exchange(this.words, REPLICA_SLEEPING_WORD, 0) === 1
    )
      Atomics.notify(this.words, REPLICA_SLEEPING_WORD)
  }
}
