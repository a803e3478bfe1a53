// Counts of one front end's requests by protocol and outcome, in shared memory. A front end counts a request
// when it encodes the response or decides to send none. Each count has one writer.

import { CLIENT_NAMES_BY_CODE, LOAD_TEST_PEER_ID_PREFIX } from '@skep/wire/bittorrent/peer-id.ts'
import { monotonicMs } from '../threads/state.ts'
import { OUTCOME_NAMES, type Outcome, type OutcomeName } from './outcomes.ts'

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
const LOAD_TEST_ANNOUNCES = LAST_SHARED_ANNOUNCE_MS + 1
const DROPPED_REFRESHES = LOAD_TEST_ANNOUNCES + 1
const FIRST_CLIENT = DROPPED_REFRESHES + 1

/** How long announces from shared addresses are reported after the last one. */
const SHARED_ANNOUNCES_REPORTED_MS = 120_000
/** The first two words of the peer IDs of `skep bench` and of the k6 scripts. */
const [LOAD_TEST_ID0, LOAD_TEST_ID1] = new Int32Array(
  new TextEncoder().encode(LOAD_TEST_PEER_ID_PREFIX).buffer,
)

/** All unknown clients share the first count, so that made-up peer IDs take no memory. */
const CLIENT_NAMES = ['', ...Object.values(CLIENT_NAMES_BY_CODE)]
/** Indexes into CLIENT_NAMES, by the second and third byte of a peer ID as a little-endian number. */
const CLIENT_INDEXES = new Uint8Array(0x10000)
for (const [i, code] of Object.keys(CLIENT_NAMES_BY_CODE).entries())
  CLIENT_INDEXES[code.charCodeAt(0) | (code.charCodeAt(1) << 8)] = i + 1

export class RequestCounts {
  readonly values: Float64Array<SharedArrayBuffer>
  /** Indexed by one half of a private address: its last announced port, and its other half. */
  private readonly lastPorts = new Int32Array(0x10000)

  constructor(buffer = new SharedArrayBuffer((FIRST_CLIENT + CLIENT_NAMES.length) * 8)) {
    this.values = new Float64Array(buffer)
  }

  /** `kind` is ANNOUNCE_REQUEST or SCRAPE_REQUEST. */
  add(kind: number, protocol: number, outcome: Outcome): void {
    this.values[kind * COUNTS_PER_KIND + protocol * OUTCOME_COUNT + outcome]!++
  }

  /** Counts an announce for its client. `peerIdWord` is the first word of the peer ID. */
  addClient(peerIdWord: number): void {
    this.values[FIRST_CLIENT + CLIENT_INDEXES[(peerIdWord >>> 8) & 0xffff]!]!++
  }

  /**
   * `address` is the last word of the client's address. A client always announces the same port, so another
   * port than last time shows that several clients share the address, as they do behind source NAT. The
   * peers of a load test share one too. `id0` and `id1` are the first words of the peer ID.
   */
  addPrivateAnnounce(address: number, port: number, id0: number, id1: number, nowMs: number): void {
    const { values, lastPorts } = this
    const index = address >>> 16
    values[PRIVATE_ANNOUNCES]!++
    if (id0 === LOAD_TEST_ID0 && id1 === LOAD_TEST_ID1) {
      values[LOAD_TEST_ANNOUNCES]!++
      return
    }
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
    loadTestAnnounces: sumAt(LOAD_TEST_ANNOUNCES),
    droppedRefreshes: sumAt(DROPPED_REFRESHES),
  }
}

/** Returns the announces of several front ends by client name. The empty name counts unknown clients. */
export function sumClientCounts(all: readonly RequestCounts[]): Record<string, number> {
  const sums: Record<string, number> = {}
  for (const { values } of all)
    for (const [i, name] of CLIENT_NAMES.entries()) sums[name] = (sums[name] ?? 0) + values[FIRST_CLIENT + i]!
  return sums
}

/** Returns the number of requests over all protocols that had one of `outcomes`. */
export function totalOf(
  counts: Record<string, Record<OutcomeName, number>>,
  outcomes = OUTCOME_NAMES,
): number {
  return Object.values(counts).reduce((sum, each) => outcomes.reduce((n, name) => n + each[name], sum), 0)
}
