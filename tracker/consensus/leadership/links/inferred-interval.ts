// Release 0.9.0 probes less often if its `--keepalive` exceeds 1 s, and does not report that value. Its
// interval is therefore inferred from its probes. Remove this file when upgrades from 0.9.0 end.

import { APPENDS_CHANNEL } from '../../transport/frames/types.ts'
import type { Probe } from './probe.ts'

/** The longest interval that is inferred, which belongs to a keepalive of 10 s. */
const MAX_INTERVAL_MS = 5000

/** The shortest time between two periodic probes of one process. A pause or a loss does not lengthen it. */
export class InferredInterval {
  ms = MAX_INTERVAL_MS
  private lastSentAtMs = Number.NEGATIVE_INFINITY

  record({ channel, sentAtMs, echo }: Probe): void {
    // The control channel has extra probes, and so does any channel for an immediate echo.
    if (channel !== APPENDS_CHANNEL || echo?.[1] === 0) return
    this.ms = Math.min(this.ms, sentAtMs - this.lastSentAtMs)
    this.lastSentAtMs = sentAtMs
  }
}
