// Counts of one front end's requests by protocol and outcome, in shared memory. A front end counts a request
// when it encodes the response or decides to send none. Each count has one writer.

import { monotonicMs } from '../threads/state.ts'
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
const SHARED_ANNOUNCES = PRIVATE_ANNOUNCES + 1
const LAST_SHARED_ANNOUNCE_MS = SHARED_ANNOUNCES + 1
const DROPPED_REFRESHES = LAST_SHARED_ANNOUNCE_MS + 1

/** How long announces from shared addresses are reported after the last one. A load test sends them too. */
const SHARED_ANNOUNCES_REPORTED_MS = 120_000

export class RequestCounts {
  readonly values: Float64Array<SharedArrayBuffer>
  /** Indexed by one half of a private address: its last announced port, and its other half. */
  private readonly lastPorts = new Int32Array(0x10000)

  constructor(buffer = new SharedArrayBuffer((DROPPED_REFRESHES + 1) * 8)) {
    this.values = new Float64Array(buffer)
  }

  /** `kind` is ANNOUNCE_REQUEST or SCRAPE_REQUEST. */
  add(kind: number, protocol: number, outcome: number): void {
    this.values[kind * COUNTS_PER_KIND + protocol * OUTCOME_COUNT + outcome]!++
  }

  /**
   * `address` is the last word of the client's address. A client always announces the same port, so another
   * port than last time shows that several clients share the address, as they do behind source NAT.
   */
  addPrivateAnnounce(address: number, port: number, nowMs: number): void {
    const { values, lastPorts } = this
    const index = address >>> 16
    values[PRIVATE_ANNOUNCES]!++
    const entry = (address << 16) | port
    const difference = lastPorts[index]! ^ entry
    lastPorts[index] = entry
    if (difference <= 0 || difference > 0xffff) return
    values[SHARED_ANNOUNCES]!++
    values[LAST_SHARED_ANNOUNCE_MS] = nowMs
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
    sharedAnnounces: all.some(
      ({ values }) => monotonicMs() - values[LAST_SHARED_ANNOUNCE_MS]! < SHARED_ANNOUNCES_REPORTED_MS,
    )
      ? sumAt(SHARED_ANNOUNCES)
      : 0,
    droppedRefreshes: sumAt(DROPPED_REFRESHES),
  }
}

/** Returns the number of requests over all protocols that had one of `outcomes`. */
export function totalOf(counts: CountsByProtocol, outcomes = OUTCOME_NAMES): number {
  return Object.values(counts).reduce((sum, each) => outcomes.reduce((n, name) => n + each[name], sum), 0)
}
