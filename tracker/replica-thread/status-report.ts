// Status reports that members exchange about once per second, outside Raft: applied index, disk usage,
// control API address, drain state and more. They feed the status output and the choice of a leadership
// transfer target. Reports travel in keepalive frames and may be lost, so safety must not depend on them.

import { count, decodeJson, encodeJson, flag, type Immutable, integer, text } from '@skep/wire/json.ts'
import * as v from 'valibot'
import {
  type AdvertisedAddress,
  advertisedAddressSchema,
} from '../consensus/directory/advertised-addresses.ts'
import { MAX_MEMBER_NUMBER } from '../consensus/directory/numbers.ts'
import { type Frame, KEEPALIVE_FRAME } from '../consensus/transport/frames/frame.ts'
import { incarnationNonce, memberId } from '../consensus/transport/frames/frame-body.ts'

/** Interval between status reports. */
const REPORT_INTERVAL_MS = 1000
/** A member that has missed this many milliseconds of status reports counts as unreachable. */
export const MAX_SILENCE_MS = 3000
/** The greatest ratio between the rates of two members' clocks. */
const MAX_CLOCK_RATE_RATIO = 1.1
/** Maximum size of a report. Larger ones are ignored. */
const MAX_REPORT_BYTES = 8192
/** Maximum number of changed member addresses in one status report. */
export const MAX_ADDRESSES_PER_REPORT = 4

const reportSchema = v.object({
  v: v.literal(1),
  version: text,
  applied: count,
  /** Disk space used by the Raft log and the current snapshot. */
  diskBytes: count,
  /** host:port of the control API, or '' if it listens on loopback only. */
  control: text,
  /** The announce ports, or 0 until they are open. */
  ports: v.object({ udpPort: integer(0, 65_535), httpPort: integer(0, 65_535) }),
  draining: flag,
  /** True while the member serves announces, or its requests wait briefly for a lease. */
  serving: flag,
  /** Why the member fails requests (main-thread/stats/results.ts), or ''. */
  fault: text,
  /** The sender's Unix time in milliseconds. */
  wallClockMs: count,
  /** The cluster version that this member currently agrees to upgrade to, or 0 for none. */
  agreedUpgradeVersion: count,
  /** The `--memory` in MiB to which this member agrees to grow the table. */
  offeredMiB: integer(0, 2 ** 20),
  /** The member number configured with `--id`, or 0 for none. */
  number: integer(0, MAX_MEMBER_NUMBER),
  /** Members that the sender has seen at an address other than the one that the cluster has recorded. */
  observedAddresses: v.pipe(v.array(advertisedAddressSchema), v.maxLength(MAX_ADDRESSES_PER_REPORT)),
  /**
   * The current incarnation (process start) of each member as known to the sender, its own first. Arrays save
   * space, because every report lists every member.
   */
  incarnations: v.array(
    v.pipe(
      v.tuple([memberId, incarnationNonce, count, count]),
      v.transform(([id, nonce, incarnation, batch]) => ({ id, nonce, incarnation, batch })),
    ),
  ),
})
export type MemberReport = Immutable<Omit<v.InferOutput<typeof reportSchema>, 'v'>>

/** Encodes a report as the body of a KEEPALIVE frame. */
function encodeReport(report: MemberReport): Uint8Array {
  const incarnations = report.incarnations.map(({ id, nonce, incarnation, batch }) => [
    id,
    nonce,
    incarnation,
    batch,
  ])
  return encodeJson({ v: 1, ...report, incarnations })
}

export type MemberReportsOptions = {
  readonly memberId: number
  readonly otherMemberIds: () => readonly number[]
  readonly send: (to: number, body: Uint8Array) => void
  /** Called when another member reports having seen a member at a new address. */
  readonly onObservedAddress?: (observed: AdvertisedAddress) => void
  /** Called for the first malformed report of each member. */
  readonly warn: (message: string) => void
  /** Returns this replica's current status. */
  readonly ownReport: () => Omit<MemberReport, 'draining' | 'serving' | 'fault' | 'ports' | 'wallClockMs'>
}

/** Sends this member's status reports and stores the latest report of every other member. */
export class MemberReports {
  private readonly options: MemberReportsOptions
  private readonly reportsByMember = new Map<number, MemberReport>()
  private readonly malformedReportSenders = new Set<number>()
  private lastReportSentAtMs = Number.NEGATIVE_INFINITY
  /** When each member's latest report was sent at the latest, on this member's clock and on the sender's. */
  private readonly sentAtByMember = new Map<
    number,
    { localMs: number; senderUs: number; arrivedMs: number }
  >()
  draining = false
  fault = ''
  ports: MemberReport['ports'] = { udpPort: 0, httpPort: 0 }
  /** The last time at which this member was seen to hold a lease. */
  servedAtMs = Number.NEGATIVE_INFINITY
  /** The serving state in the last report that was sent. */
  private serving = false

  constructor(options: MemberReportsOptions) {
    this.options = options
  }

  /** Sends a report to all other members if one is due, `serving` has changed or `immediately` is set. */
  send(nowMs: number, immediately = false, serving = this.serving): void {
    if (!immediately && serving === this.serving && nowMs < this.lastReportSentAtMs + REPORT_INTERVAL_MS)
      return
    this.serving = serving
    this.lastReportSentAtMs = nowMs
    const others = this.options.otherMemberIds()
    if (others.length === 0) return
    const body = encodeReport(this.ownReport())
    for (const to of others) this.options.send(to, body)
  }

  /** Stores and returns the report in `frame`. Returns null if the frame is not a member's report. */
  storeReportFromFrame(
    frame: Pick<Frame, 'kind' | 'from' | 'body' | 'senderTimestampUs'>,
    nowMs: number,
  ): MemberReport | null {
    if (frame.kind !== KEEPALIVE_FRAME || frame.body.length === 0) return null
    if (frame.body.length > MAX_REPORT_BYTES || !this.options.otherMemberIds().includes(frame.from))
      return null
    let report: MemberReport
    try {
      report = decodeJson(reportSchema, frame.body)
    } catch (error) {
      if (!this.malformedReportSenders.has(frame.from))
        this.options.warn(`ignoring a status report of member ${frame.from}: ${(error as Error).message}`)
      this.malformedReportSenders.add(frame.from)
      return null
    }
    this.reportsByMember.set(frame.from, report)
    this.recordSendTime(frame.from, frame.senderTimestampUs, nowMs)
    for (const observed of report.observedAddresses)
      if (observed.id !== this.options.memberId) this.options.onObservedAddress?.(observed)
    return report
  }

  /** On a lossy link a report can be seconds old when it arrives, which the sender's timestamps reveal. */
  private recordSendTime(id: number, senderUs: number, nowMs: number): void {
    const last = this.sentAtByMember.get(id) ?? { localMs: nowMs, senderUs, arrivedMs: nowMs }
    // The lower limit lets the estimate recover after the sender's clock has stood still. It does not apply
    // to reports that arrive together, as the old ones do after a partition.
    const isBacklog = nowMs - last.arrivedMs < REPORT_INTERVAL_MS / 2
    const lastMs = isBacklog ? last.localMs : Math.max(last.localMs, last.arrivedMs - MAX_SILENCE_MS)
    const latestMs = lastMs + (MAX_CLOCK_RATE_RATIO * (senderUs - last.senderUs)) / 1000
    this.sentAtByMember.set(id, { localMs: Math.min(nowMs, latestMs), senderUs, arrivedMs: nowMs })
  }

  /**
   * Returns true if another member has sent its latest report within `MAX_SILENCE_MS`. A distant member gets
   * up to a second more, because each retransmission takes a round trip.
   */
  isRecent(id: number, nowMs: number, roundTripMs = 0): boolean {
    const maxAgeMs = MAX_SILENCE_MS + Math.min(2 * roundTripMs, 1000)
    return nowMs < (this.sentAtByMember.get(id)?.localMs ?? -Infinity) + maxAgeMs
  }

  /** Discards the report of a member that has restarted. */
  discardReportOf(id: number): void {
    this.reportsByMember.delete(id)
    this.sentAtByMember.delete(id)
  }

  /** Unlike `reportOf`, this builds no report, so it is cheap enough for every tick. */
  isDraining(id: number): boolean {
    return id === this.options.memberId ? this.draining : this.reportsByMember.get(id)?.draining === true
  }

  reportOf(id: number): MemberReport | null {
    return id === this.options.memberId ? this.ownReport() : (this.reportsByMember.get(id) ?? null)
  }

  private ownReport(): MemberReport {
    return {
      ...this.options.ownReport(),
      draining: this.draining,
      serving: this.serving,
      fault: this.fault,
      ports: this.ports,
      wallClockMs: Date.now(),
    }
  }
}
