// Counts of one front end's requests by protocol and outcome, in shared memory. A front end counts a request
// when it encodes the response or decides to send none. Each count has one writer.

import { OUTCOME_NAMES, type OutcomeName } from './outcomes.ts'

const PROTOCOL_NAMES = ['udp', 'multicast', 'http', 'rpc', 'websocket'] as const
export const UDP = 0
export const MULTICAST = 1
export const HTTP = 2
export const RPC = 3
export const WEBSOCKET = 4

export const ANNOUNCE_REQUEST = 0
export const SCRAPE_REQUEST = 1

const OUTCOME_COUNT = OUTCOME_NAMES.length
const COUNTS_PER_KIND = PROTOCOL_NAMES.length * OUTCOME_COUNT
const PRIVATE_ANNOUNCES = 2 * COUNTS_PER_KIND
const DROPPED_REFRESHES = PRIVATE_ANNOUNCES + 1

export class RequestCounts {
  readonly values: Float64Array<SharedArrayBuffer>

  constructor(buffer = new SharedArrayBuffer((DROPPED_REFRESHES + 1) * 8)) {
    this.values = new Float64Array(buffer)
  }

  /** `kind` is ANNOUNCE_REQUEST or SCRAPE_REQUEST. */
  add(kind: number, protocol: number, outcome: number): void {
    this.values[kind * COUNTS_PER_KIND + protocol * OUTCOME_COUNT + outcome]!++
  }

  addPrivateAnnounce(): void {
    this.values[PRIVATE_ANNOUNCES]!++
  }

  addDroppedRefresh(): void {
    this.values[DROPPED_REFRESHES]!++
  }
}

export type CountsByProtocol = Record<(typeof PROTOCOL_NAMES)[number], Record<OutcomeName, number>>

/** Returns the sums of several front ends' counts. */
export function sumRequestCounts(all: readonly RequestCounts[]) {
  const sumAt = (index: number): number => all.reduce((sum, { values }) => sum + values[index]!, 0)
  const byOutcome = (first: number) =>
    Object.fromEntries(OUTCOME_NAMES.map((name, outcome) => [name, sumAt(first + outcome)]))
  const byProtocol = (kind: number) =>
    Object.fromEntries(
      PROTOCOL_NAMES.map((name, i) => [name, byOutcome(kind * COUNTS_PER_KIND + i * OUTCOME_COUNT)]),
    ) as CountsByProtocol
  return {
    announces: byProtocol(ANNOUNCE_REQUEST),
    scrapes: byProtocol(SCRAPE_REQUEST),
    privateAnnounces: sumAt(PRIVATE_ANNOUNCES),
    droppedRefreshes: sumAt(DROPPED_REFRESHES),
  }
}

/** Returns the number of requests over all protocols that had one of `outcomes`. */
export function totalOf(counts: CountsByProtocol, outcomes = OUTCOME_NAMES): number {
  return Object.values(counts).reduce((sum, each) => outcomes.reduce((n, name) => n + each[name], sum), 0)
}
