// The ordinary networks of the simulator's planned mode. docs/concepts/consistency.md#supported-networks
// promises that none of them counts as a fault.

import type { Random } from '@skep/testing/sim/random.ts'
import type { LinesOptions, Path } from '../env/lines.ts'

export type OrdinaryNetwork = LinesOptions & {
  readonly description: string
  /** The rate of one TCP connection, if loss keeps it below the uplink's. `Lines` ignores it. */
  readonly tcpBytesPerMs?: number
  /** If set, each member is stopped for this long in every 100 ms, as by a container's CPU limit. */
  readonly throttledMs?: number
}

const BYTES_PER_MS_PER_MBIT = 125
const LAN_PATH: Path = { roundTripMs: 0.5, jitterMs: 0.1, loss: 0 }
const FAST_UPLINK = { uplinkBytesPerMs: 100 * BYTES_PER_MS_PER_MBIT, queueMs: 20 }
/** On a faster one, a transfer would end before its window has grown to the length of the path. */
const DISTANT_UPLINK = { uplinkBytesPerMs: 10 * BYTES_PER_MS_PER_MBIT, queueMs: 100 }
/** The round trip between a replica that joins three regions and each of the others. */
const LEARNER_ROUND_TRIP_MS = 450

/** Each draws a network for `memberCount` initial members. Higher node numbers join later. */
export const NETWORKS = {
  lan: () => ({ description: 'a LAN', ...FAST_UPLINK, pathBetween: () => LAN_PATH }),

  regions: (random, memberCount) => regions(random, memberCount, [20, 150, 150], { jitterMs: 2, loss: 0 }),

  continents: (random, memberCount) => ({
    ...regions(random, memberCount, [80, 220, 300], { jitterMs: 40, loss: 0.01 }),
    // 1.22 × 1448 bytes / (220 ms × √0.01), by Mathis et al. (1997).
    tcpBytesPerMs: 80,
  }),

  narrow: (random, memberCount) => {
    const [mbit, roundTripMs] = [
      random.pick([(memberCount - 1) / 2, 4, 4, 20]),
      random.pick([2, 30, 100, 200]),
    ]
    return {
      description: `uplinks of ${mbit} Mbit/s with a queue of 1 s, and round trips of ${roundTripMs} ms`,
      uplinkBytesPerMs: mbit * BYTES_PER_MS_PER_MBIT,
      queueMs: 1000,
      pathBetween: () => ({ roundTripMs, jitterMs: 1, loss: 0 }),
    }
  },

  throttled: (random) => {
    const throttledMs = random.pick([50, 90])
    const description = `a LAN whose members are stopped for ${throttledMs} of 100 ms`
    return { description, ...FAST_UPLINK, throttledMs, pathBetween: () => LAN_PATH }
  },
} satisfies Record<string, (random: Random, memberCount: number) => OrdinaryNetwork>

/** Spreads the members over three regions. `roundTripsMs` are those between the regions, in any order. */
function regions(
  random: Random,
  memberCount: number,
  roundTripsMs: number[],
  quality: Omit<Path, 'roundTripMs'>,
): OrdinaryNetwork {
  // The round trip between two regions has the index of the third.
  const byThirdRegion = random.shuffle(roundTripsMs)
  const pathBetween = (a: number, b: number): Path => {
    if (Math.max(a, b) > memberCount) return { ...quality, roundTripMs: LEARNER_ROUND_TRIP_MS }
    return a % 3 === b % 3 ? LAN_PATH : { ...quality, roundTripMs: byThirdRegion[3 - (a % 3) - (b % 3)]! }
  }
  const [twelve, twentyThree, thirteen] = byThirdRegion
  const description = `round trips of ${twelve} (m1 m2), ${thirteen} (m1 m3) and ${twentyThree} ms (m2 m3), ${quality.jitterMs} ms of jitter and ${100 * quality.loss} % loss`
  return { description, ...DISTANT_UPLINK, pathBetween }
}
