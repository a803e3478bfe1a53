// Decides how many waiting TLS handshakes are refused. Without a limit, an overload would lengthen the queue
// until each client gives up just after its handshake. A burst is no overload, because its queue shrinks.

/** A queue is long if serving it takes longer than this. libtorrent waits 5 s for a `stopped`. */
const MAX_WAIT_SECONDS = 3
/**
 * A refused client learns of it after this long. Were it told at once, the retries of many clients could take
 * the time of the handshakes.
 */
export const REFUSAL_WAIT_MS = (MAX_WAIT_SECONDS + 1) * 1000
/** A long queue is left alone if it shrinks fast enough to be gone within this time. */
const MAX_BURST_SECONDS = 60
/** A queue of this length is never long, however few handshakes have started. */
const MIN_LONG_QUEUE = 64
/** An overload has ended when there was no excess for this long. */
const OVERLOAD_END_SECONDS = 5

export class OverloadDetector {
  /** The last seconds: the handshakes that started, and those that were left waiting. */
  private readonly recent: { startedCount: number; waitingCount: number }[] = []
  private longQueueSeconds = 0
  private overloadSecondsLeft = 0

  /** True if a handshake is refused at its turn, because an overload and a pause together have delayed it. */
  isTooLate(waitedMs: number): boolean {
    return this.overloadSecondsLeft > 0 && waitedMs > REFUSAL_WAIT_MS
  }

  /** Call it once per second. Returns the number of the waiting handshakes to refuse. */
  countExcess(waitingCount: number, startedCount: number): number {
    const { recent } = this
    const shrunkBy = Math.max(0, ...recent.map((second) => second.waitingCount)) - waitingCount
    const second = { startedCount, waitingCount }
    if (recent.push(second) > MAX_WAIT_SECONDS) recent.shift()
    const servedCount = recent.reduce((sum, each) => sum + each.startedCount, 0)
    const excess = waitingCount - Math.max(MIN_LONG_QUEUE, servedCount)
    this.longQueueSeconds = excess > 0 ? this.longQueueSeconds + 1 : 0
    const isBurst = (shrunkBy / MAX_WAIT_SECONDS) * MAX_BURST_SECONDS >= waitingCount
    const isOverloaded =
      this.overloadSecondsLeft > 0 || (!isBurst && this.longQueueSeconds > MAX_WAIT_SECONDS)
    this.overloadSecondsLeft = Math.max(0, this.overloadSecondsLeft - 1)
    if (!isOverloaded || excess <= 0) return 0
    this.overloadSecondsLeft = OVERLOAD_END_SECONDS
    second.waitingCount -= excess
    return excess
  }
}
