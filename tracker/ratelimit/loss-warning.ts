// Produces the warning that names the busiest networks while UDP datagrams are being dropped. The warning
// stays for one minute after the last loss.

import { formatTalkerNetwork, type Talker } from './top-talkers.ts'

/** Minimum share of all traffic for a network to be named. */
const MIN_REPORTED_SHARE = 0.02
/** How long the warning stays after the last loss, in milliseconds. */
const WARNING_DURATION_MS = 60_000
/**
 * How long after a loss to keep looking for senders if none was found, in milliseconds. A process that was
 * paused has no samples from the time of the loss.
 */
const SENDER_SEARCH_AFTER_LOSS_MS = 10_000

export class PacketLossWarning {
  private droppedDatagrams = 0
  private lastDropMs = Number.NEGATIVE_INFINITY
  private reportedTalkers: readonly Talker[] = []

  /**
   * Updates the warning. Call once per second. `lost` is the total of dropped datagrams since startup.
   * `networks` returns the current top senders, busiest first.
   */
  update(lost: number, networks: () => readonly Talker[], nowMs: number): void {
    if (lost > this.droppedDatagrams) this.lastDropMs = nowMs
    const since = nowMs - this.lastDropMs
    if (
      lost > this.droppedDatagrams ||
      (this.reportedTalkers.length === 0 && since < SENDER_SEARCH_AFTER_LOSS_MS)
    )
      this.reportedTalkers = networks().filter(({ share }) => share >= MIN_REPORTED_SHARE)
    else if (since >= WARNING_DURATION_MS) this.reportedTalkers = []
    this.droppedDatagrams = lost
  }

  /** Returns the warnings for `skep ctl status`. */
  warnings(): string[] {
    const descriptions = this.reportedTalkers.map(
      (talker) => `${formatTalkerNetwork(talker)} (${Math.round(talker.share * 100)} %)`,
    )
    return descriptions.length === 0
      ? []
      : [
          `UDP datagrams arrive faster than they are read, so some are dropped; the top sources in a sample were ${descriptions.join(', ')}`,
        ]
  }
}
