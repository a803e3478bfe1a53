// Produces the warning that names the busiest networks while UDP datagrams are being dropped. The warning
// stays for one minute after the last loss.

import { formatTalkerNetwork, type TopTalker } from './top-talkers.ts'

/** The packet loss warning names only networks that send at least this fraction of all requests. */
const MIN_REPORTED_TRAFFIC_SHARE = 0.02
/** How long the packet loss warning stays after the last dropped datagram, in milliseconds. */
const WARNING_DURATION_MS = 60_000
/**
 * How long after a loss to keep looking for senders if none was found, in milliseconds. A process that was
 * paused has no samples from the time of the loss.
 */
const TOP_SENDER_SEARCH_DURATION_MS = 10_000

export class PacketLossWarning {
  private droppedDatagramTotal = 0
  private lastDropAtMs = Number.NEGATIVE_INFINITY
  private reportedNetworks: readonly TopTalker[] = []

  /**
   * Updates the packet loss warning. Call once per second. `droppedTotal` is the total of dropped datagrams
   * since startup. `networks` returns the current top senders, busiest first.
   */
  update(droppedTotal: number, networks: () => readonly TopTalker[], nowMs: number): void {
    if (droppedTotal > this.droppedDatagramTotal) this.lastDropAtMs = nowMs
    const since = nowMs - this.lastDropAtMs
    if (
      droppedTotal > this.droppedDatagramTotal ||
      (this.reportedNetworks.length === 0 && since < TOP_SENDER_SEARCH_DURATION_MS)
    )
      this.reportedNetworks = networks().filter(
        ({ trafficShare }) => trafficShare >= MIN_REPORTED_TRAFFIC_SHARE,
      )
    else if (since >= WARNING_DURATION_MS) this.reportedNetworks = []
    this.droppedDatagramTotal = droppedTotal
  }

  /** Returns the warnings for `skep ctl status`. */
  warnings(): string[] {
    const descriptions = this.reportedNetworks.map(
      (talker) => `${formatTalkerNetwork(talker)} (${Math.round(talker.trafficShare * 100)} %)`,
    )
    return descriptions.length === 0
      ? []
      : [
          `UDP datagrams arrive faster than they are read, so some are dropped; the top sources in a sample were ${descriptions.join(', ')}`,
        ]
  }
}
