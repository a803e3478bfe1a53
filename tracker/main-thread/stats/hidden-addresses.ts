// Decides whether a proxy or NAT hides the clients' addresses from this replica. The health, `skep ctl
// doctor` and the operator show this one result. It never affects readiness, because a client with many ports
// looks like a proxy.

import { mapValues } from '@skep/wire/objects.ts'
import type { AddressCounts } from '../../announce/counts.ts'

/** The weight of an announce halves after this many updates. Clients announce about twice an hour. */
const HALF_LIFE_UPDATES = 600
const DECAY = 0.5 ** (1 / HALF_LIFE_UPDATES)
/** The warning ends after this many updates without an announce from a shared address. */
const QUIET_UPDATES = 120
/** Fewer announces from shared addresses prove nothing. */
const MIN_SHARED_ANNOUNCES = 100
/** The share of the announces from shared addresses above which addresses count as hidden. */
const MAX_SHARED_FRACTION = 0.5
/** The same if most announces are private. Those of pods or of a LAN can outnumber the hidden clients. */
const MAX_SHARED_FRACTION_IN_PRIVATE_NETWORK = 0.1

export class HiddenAddressMeter {
  /** One of the addresses that hide the clients, or '' if none does. */
  sharedAddress = ''
  private previous = { all: 0, private: 0, shared: 0 }
  private recent = this.previous
  private quietUpdates = 0

  /** Call it once per second. */
  measure({ totals, lastSharedAddress }: AddressCounts): void {
    const { previous } = this
    this.previous = totals
    this.quietUpdates = totals.shared > previous.shared ? 0 : this.quietUpdates + 1
    this.recent = mapValues(this.recent, (count, name) => count * DECAY + totals[name] - previous[name])
    const { all, shared, private: privateCount } = this.recent
    const maxFraction = privateCount > all / 2 ? MAX_SHARED_FRACTION_IN_PRIVATE_NETWORK : MAX_SHARED_FRACTION
    const isHidden =
      this.quietUpdates < QUIET_UPDATES && shared >= MIN_SHARED_ANNOUNCES && shared > all * maxFraction
    this.sharedAddress = isHidden ? lastSharedAddress : ''
  }

  /** Returns the warning for `skep ctl status`, if there is one. */
  warnings(): string[] {
    if (this.sharedAddress === '') return []
    return [
      `many clients announce from a few addresses, such as ${this.sharedAddress}, so peers cannot reach each other; if that is your proxy or NAT, make it preserve or report client addresses, and otherwise add it to --deny-networks`,
    ]
  }
}
