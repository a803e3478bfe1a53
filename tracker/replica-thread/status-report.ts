// Status reports that members exchange about once per second, outside Raft: applied index, disk usage,
// control API address, drain state and more. They feed the status output and the choice of a leadership
// transfer target. Reports travel in keepalive frames and may be lost, so safety must not depend on them.

import type { AdvertisedAddress } from '../replica/directory/advertised-addresses.ts'
import { type KnownIncarnation, parseIncarnations } from '../replica/directory/incarnations.ts'
import { MAX_MEMBER_NUMBER } from '../replica/directory/numbers.ts'
import { KEEPALIVE_FRAME } from '../replica/transport/frames/frame.ts'

/** Interval between status reports. */
const REPORT_INTERVAL_MS = 1000
/** Maximum size of a report. Larger ones are ignored. */
const MAX_REPORT_BYTES = 8192
/** Maximum number of changed member addresses in one status report. */
export const MAX_ADDRESSES_PER_REPORT = 4
const MAX_ADDRESS_LENGTH = 260

export type MemberReport = {
  readonly version: string
  readonly applied: number
  /** Disk space used by the Raft log and the current snapshot. */
  readonly diskBytes: number
  /** host:port of the control API, or '' if it listens on loopback only. */
  readonly control: string
  readonly draining: boolean
  /** True while the member serves announces, or its requests wait briefly for a lease. */
  readonly serving: boolean
  /** Why the member fails requests (server/stats/results.ts), or ''. Older releases do not send it. */
  readonly fault: string
  /** The sender's Unix time in milliseconds, or 0 from older releases. */
  readonly wallClockMs: number
  /** The cluster version that this member currently agrees to upgrade to, or 0 for none. */
  readonly agreedUpgradeVersion: number
  /** The member number configured with `--id`, or 0 for none. */
  readonly number: number
  /** Members that the sender has seen at an address other than the one that the cluster has recorded. */
  readonly observedAddresses: readonly AdvertisedAddress[]
  /**
   * The Raft term in which the sender last started a requested leadership transfer, or 0 if it never did.
   */
  readonly transferTerm: number
  readonly transferTarget: number
  /** The current incarnation (process start) of each member as known to the sender, its own first. */
  readonly incarnations: readonly KnownIncarnation[]
}

/** Encodes a report as the body of a KEEPALIVE frame. */
function encodeReport(report: MemberReport): Uint8Array {
  return new TextEncoder().encode(
    JSON.stringify({ v: 1, ...report, incarnations: report.incarnations.map(encodeIncarnation) }),
  )
}

/**
 * Encodes the record of a member's incarnation (one start of its replica). An array saves space, because
 * every report lists every member.
 */
function encodeIncarnation({ id, nonce, incarnation, batch }: KnownIncarnation): unknown {
  return [id, nonce, incarnation, batch]
}

function decodeIncarnation(value: unknown): unknown {
  const [id, nonce, incarnation, batch] = Array.isArray(value) ? value : []
  return { id, nonce, incarnation, batch }
}

/** Decodes a report. Returns null if the body is empty or malformed. */
function decodeReport(body: Uint8Array): MemberReport | null {
  if (body.length === 0 || body.length > MAX_REPORT_BYTES) return null
  try {
    const n = JSON.parse(new TextDecoder('utf-8', { fatal: true }).decode(body)) as Record<string, unknown>
    const count = (key: string): number => {
      const value = n[key]
      return typeof value === 'number' && Number.isSafeInteger(value) && value >= 0 ? value : 0
    }
    const text = (key: string): string => (typeof n[key] === 'string' ? n[key].slice(0, 300) : '')
    if (n?.v !== 1) return null
    return {
      version: text('version'),
      applied: count('applied'),
      diskBytes: count('diskBytes'),
      control: text('control'),
      draining: n.draining === true,
      serving: n.serving === true,
      fault: text('fault'),
      wallClockMs: count('wallClockMs'),
      agreedUpgradeVersion: count('agreedUpgradeVersion'),
      number: Math.min(count('number'), MAX_MEMBER_NUMBER),
      observedAddresses: parseAddresses(n.observedAddresses),
      transferTerm: count('transferTerm'),
      transferTarget: count('transferTarget'),
      incarnations: parseIncarnations(
        Array.isArray(n.incarnations) ? n.incarnations.map(decodeIncarnation) : [],
      ),
    }
  } catch {
    return null
  }
}

function parseAddresses(value: unknown): AdvertisedAddress[] {
  return (Array.isArray(value) ? value.slice(0, MAX_ADDRESSES_PER_REPORT) : []).flatMap(
    (m: Partial<AdvertisedAddress> | null) => {
      const { id, address, incarnation, nonce } = m ?? {}
      const hasIntegers = Number.isSafeInteger(id) && Number.isSafeInteger(incarnation)
      if (!hasIntegers || typeof address !== 'string' || address.length > MAX_ADDRESS_LENGTH) return []
      const start = typeof nonce === 'string' ? { nonce: nonce.slice(0, 64) } : {}
      return [{ id: id!, address, incarnation: incarnation!, ...start }]
    },
  )
}

export type MemberReportsOptions = {
  readonly memberId: number
  readonly otherMemberIds: () => readonly number[]
  readonly send: (to: number, body: Uint8Array) => void
  /** Called when another member reports having seen a member at a new address. */
  readonly onObservedAddress?: (observed: AdvertisedAddress) => void
  /** Returns this replica's current status. */
  readonly ownReport: () => Omit<
    MemberReport,
    'draining' | 'serving' | 'fault' | 'wallClockMs' | 'transferTerm' | 'transferTarget'
  >
}

/** Sends this member's status reports and stores the latest report of every other member. */
export class MemberReports {
  private readonly options: MemberReportsOptions
  private readonly reportsByMember = new Map<number, MemberReport>()
  private lastReportSentAtMs = Number.NEGATIVE_INFINITY
  private lastLeadershipTransfer = { term: 0, to: 0 }
  readonly reportedAtMsByMember = new Map<number, number>()
  draining = false
  fault = ''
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
    frame: {
      readonly kind: number
      readonly from: number
      readonly body: Uint8Array
    },
    nowMs: number,
  ): MemberReport | null {
    if (frame.kind !== KEEPALIVE_FRAME || frame.body.length === 0) return null
    const report = decodeReport(frame.body)
    if (report === null || !this.options.otherMemberIds().includes(frame.from)) return null
    this.reportsByMember.set(frame.from, report)
    this.reportedAtMsByMember.set(frame.from, nowMs)
    for (const observed of report.observedAddresses)
      if (observed.id !== this.options.memberId) this.options.onObservedAddress?.(observed)
    return report
  }

  /** Announces a requested leadership transfer that is about to start. */
  announceTransfer(term: number, to: number, nowMs: number): void {
    this.lastLeadershipTransfer = { term, to }
    this.send(nowMs, true)
  }

  /** Discards the report of a member that has restarted. */
  discardReportOf(id: number): void {
    this.reportsByMember.delete(id)
  }

  /** Returns true if this member became leader in `term` through a requested transfer. */
  becameLeaderByTransfer(term: number): boolean {
    const { memberId } = this.options
    // Accept a leadership transfer from up to two terms ago, because its election may have been repeated.
    return [...this.reportsByMember.values()].some(
      (n) => n.transferTarget === memberId && n.transferTerm < term && n.transferTerm >= term - 2,
    )
  }

  reportOf(id: number): MemberReport | null {
    return id === this.options.memberId ? this.ownReport() : (this.reportsByMember.get(id) ?? null)
  }

  private ownReport(): MemberReport {
    const { term, to } = this.lastLeadershipTransfer
    return {
      ...this.options.ownReport(),
      draining: this.draining,
      serving: this.serving,
      fault: this.fault,
      wallClockMs: Date.now(),
      transferTerm: term,
      transferTarget: to,
    }
  }
}
