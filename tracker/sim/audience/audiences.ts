// Audiences: which pages join which swarms, from where and when.

import type { Random } from '@skep/testing/sim/random.ts'
import { LIBRARIES, type Library } from './libraries.ts'

export type Audience = {
  readonly library: Library
  readonly replicaCount: number
  /** Otherwise the pages take the replicas in turn. */
  readonly listsAllReplicas?: boolean
  /** Every page joins all swarms, 50 ms apart. Default: 1. */
  readonly swarmCount?: number
  readonly pages: readonly { readonly address: string; readonly joinsAtMs: number }[]
  /** The longest time that a page takes to create an offer or an answer. Default: 100 ms. */
  readonly maxGatherMs?: number
  /** The length of the run after the last join. */
  readonly stayMs: number
}

/** Returns an address in a network of its own. */
export function homeAddress(number: number): string {
  return `20.${number >> 8}.${number & 255}.1`
}

/** Returns pages that join at a steady rate, from `startMs` on. */
export function joining(count: number, startMs: number, gapMs: number, addressOf: (i: number) => string) {
  return Array.from({ length: count }, (_, i) => ({ address: addressOf(i), joinsAtMs: startMs + i * gapMs }))
}

export const AUDIENCE_KINDS = {
  /** A few viewers wait, and then a crowd joins. */
  stream(random: Random): Audience {
    const [waitingCount, count] = [random.between(1, 30), random.pick([30, 100, 300, 1000])]
    const addressOf = randomAddresses(random)
    return {
      ...randomSite(random, random.pick(LIBRARIES.filter((library) => library !== 'Trystero'))),
      pages: [
        ...joining(waitingCount, 0, 100, (i) => homeAddress(5000 + i)),
        ...joining(count, random.between(3000, 9000), random.pick([1000, 5000, 30_000]) / count, addressOf),
      ],
      stayMs: random.pick([5000, count > 100 ? 5000 : 130_000]),
    }
  },

  /** A host waits, and then up to nine guests join. */
  room(random: Random): Audience {
    const waitMs = random.pick([0, 5000, 30_000, 400_000])
    const guests = joining(random.between(1, 9), waitMs, random.pick([0, 300, 3000]), randomAddresses(random))
    return {
      ...randomSite(random, random.pick([...LIBRARIES, 'Trystero', 'Trystero'])),
      pages: [{ address: homeAddress(5000), joinsAtMs: 0 }, ...guests],
      stayMs: random.pick([60_000, 200_000]),
    }
  },

  /** More pages than a room has, which all want a link to each other. */
  hall(random: Random): Audience {
    return {
      ...randomSite(random, 'Trystero'),
      pages: joining(random.between(11, 50), 0, random.pick([100, 1000, 3000]), randomAddresses(random)),
      stayMs: 60_000,
    }
  },

  /** A few pages share many swarms. */
  library(random: Random): Audience {
    return {
      ...randomSite(random, random.pick(LIBRARIES)),
      swarmCount: random.pick([2, 3, 6, 10, 15, 20, 30, 50, 60, 100]),
      pages: joining(random.between(1, 3), 0, random.pick([0, 20_000]), homeAddress),
      stayMs: 200_000,
    }
  },
}

function randomSite(random: Random, library: Library) {
  const replicaCount = random.pick([1, 3, 3, 5])
  const listsAllReplicas = replicaCount === 3 && random.chance(0.4)
  return { library, replicaCount, listsAllReplicas, maxGatherMs: random.pick([30, 100, 500]) }
}

/** Puts a share of the pages into offices, each of which has one address or one network. */
function randomAddresses(random: Random): (i: number) => string {
  const officeShare = random.pick([0, 0.1, 0.5, 0.98])
  const [officeCount, addressesPerOffice] = [random.pick([1, 1, 2, 20]), random.pick([1, 200])]
  return (i) =>
    random.chance(officeShare)
      ? `30.0.${random.below(officeCount)}.${1 + random.below(addressesPerOffice)}`
      : homeAddress(i)
}
