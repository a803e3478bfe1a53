// Probes the links from this member to all others, and collects what the others measure. Every member thus
// knows every link between voters, and needs no election to judge a candidate.

import { LINK_CAUSES, LINK_STATES } from '@skep/wire/tracker/links.ts'
import { BULK_CHANNEL, CHANNELS, type Channel, CONTROL_CHANNEL } from '../../transport/frames/types.ts'
import { isSameFault, LinkRecord, MAX_REMEMBERED_FAULTS, PROBE_INTERVAL } from './link-record.ts'
import { decodeProbe, encodeProbe, type Handover, type LinkMeasurement, type LinkReport } from './probe.ts'

/**
 * Sizes of the probes on the bulk channel, which need full packets on Ethernet and with jumbo frames. The
 * other channels carry small probes, so that a path which loses large packets still passes small requests.
 */
const [ETHERNET_PROBE_BYTES, JUMBO_PROBE_BYTES] = [1500, 9216]

/** A link as both of its ends have measured it. The worse result counts. */
export type LinkQuality = Omit<LinkMeasurement, 'id' | 'rttMs'>
const NO_HISTORY = {
  cause: 'silent' as const,
  delaysRequests: true,
  badMs: 0,
  goodMs: 0,
  faultAgesMs: [],
  transferCount: 0,
}

export type LinkMonitorOptions = {
  readonly memberId: number
  readonly keepaliveMs: number
  readonly voterIds: () => readonly number[]
  readonly otherMemberIds: () => readonly number[]
  readonly term: () => number
  /** Returns true if the leader serves this member. */
  readonly isServed: () => boolean
  /** Returns the member whose snapshot is arriving here, or 0. */
  readonly snapshotSenderId: () => number
  /** Returns true if this member's snapshot for member `id` waits for a retry after a broken stream. */
  readonly isSnapshotBroken: (id: number) => boolean
  readonly sendProbe: (to: number, channel: Channel, body: Uint8Array) => void
  /** Called when a link has become bad or its cause has changed, and when it is good again. */
  readonly onChange: (kind: 'link bad' | 'link good', id: number, detail: string) => void
}

export class LinkMonitor {
  /** The latest transfer that this member has heard of. */
  handover: Handover | undefined
  nextProbeAtMs = Number.NEGATIVE_INFINITY
  private readonly options: LinkMonitorOptions
  private readonly records = new Map<number, LinkRecord>()
  /** The last reported cause of each link that has not been good since. */
  private readonly reportedCauses = new Map<number, string>()
  private isDiskUnfit = false
  private hasAnnouncedStop = false

  constructor(options: LinkMonitorOptions) {
    this.options = options
  }

  /** Judges each link, and sends the probes that are due. Call it at `nextProbeAtMs`, and in between. */
  update(nowMs: number, isDiskUnfit: boolean): void {
    const { keepaliveMs, otherMemberIds, snapshotSenderId, isSnapshotBroken } = this.options
    const ids = otherMemberIds()
    this.isDiskUnfit = isDiskUnfit
    const areRequestsDelayed = this.someVoterLink(nowMs, (link) => link.delaysRequests)
    for (const id of this.records.keys()) if (!ids.includes(id)) this.records.delete(id)
    for (const id of ids) {
      const record = this.records.getOrInsertComputed(id, () => new LinkRecord(id, keepaliveMs, nowMs))
      record.update(nowMs, {
        isOwnDiskUnfit: isDiskUnfit,
        isSnapshotMoving: snapshotSenderId() === id || this.isReceivingSnapshot(id, nowMs),
        isSnapshotBroken: isSnapshotBroken(id),
        areRequestsDelayed,
      })
      this.reportChange(record.measure(nowMs))
    }
    if (nowMs < this.nextProbeAtMs) return
    this.nextProbeAtMs = nowMs + 1000 * PROBE_INTERVAL
    this.sendProbes(CHANNELS, nowMs)
  }

  /** Handles the body of a PROBE frame. */
  receive(from: number, body: Uint8Array, nowMs: number): void {
    const record = this.records.get(from)
    const probe = record && decodeProbe(body)
    if (!probe) return
    // A new learner knows no members until it has its snapshot, so only now do its probes begin to connect.
    if (record.isUnheard && !this.options.voterIds().includes(from)) record.startConnecting(nowMs)
    // An immediate echo lets the other end see a repair up to one interval sooner.
    if (record.receive(probe, nowMs)) this.sendProbes([probe.channel as Channel], nowMs, [record])
    const handover = probe.report?.handover
    if (handover && handover.term > (this.handover?.term ?? 0)) this.announceHandover(handover, nowMs)
  }

  /**
   * Tells all members about a transfer. Each passes that on before it sends anything else, so a member knows
   * the reason when the target's vote request arrives on the same connection.
   */
  announceHandover(handover: Handover, nowMs: number): void {
    this.handover = handover
    this.sendProbes([CONTROL_CHANNEL], nowMs)
  }

  /** Tells all members that the coming silence is a clean stop. */
  announceStop(nowMs: number): void {
    this.hasAnnouncedStop = true
    this.sendProbes([CONTROL_CHANNEL], nowMs)
  }

  /** Returns true if member `id` reports that this member's snapshot is arriving. */
  isReceivingSnapshot(id: number, nowMs: number): boolean {
    return this.records.get(id)?.report(nowMs)?.snapshotSenderId === this.options.memberId
  }

  /** Returns true if member `id` has announced a clean stop. */
  isStopping(id: number, nowMs: number): boolean {
    return this.records.get(id)?.report(nowMs)?.isStopping === true
  }

  /** Returns true if member `id` reports that its leader serves it. */
  isServed(id: number, nowMs: number): boolean {
    if (id === this.options.memberId) return this.options.isServed()
    return this.records.get(id)?.report(nowMs)?.isServed === true
  }

  /** Returns the record of the link to member `id`, unless that is no member. */
  recordOf(id: number): LinkRecord | undefined {
    return this.records.get(id)
  }

  /** Returns the links that member `id` has measured. Another member reports only those to voters. */
  measuredBy(id: number, nowMs: number): readonly LinkMeasurement[] {
    if (id === this.options.memberId) return [...this.records.values()].map((record) => record.measure(nowMs))
    return this.records.get(id)?.report(nowMs)?.links ?? []
  }

  /** Returns the round-trip time within which this member's usable links reach a majority, or else 0. */
  majorityRoundTripMs(nowMs: number): number {
    const voterIds = this.options.voterIds()
    const times = this.measuredBy(this.options.memberId, nowMs).flatMap(({ id, usability, rttMs }) =>
      voterIds.includes(id) && usability !== 'bad' ? (rttMs ?? []) : [],
    )
    return times.sort((a, b) => a - b)[Math.floor(voterIds.length / 2) - 1] ?? 0
  }

  /** Returns a function that gives the link between any two voters, as it is now. */
  allLinks(nowMs: number): (a: number, b: number) => LinkQuality {
    const rows = new Map<number, readonly LinkMeasurement[]>()
    const measured = (from: number, to: number) =>
      rows.getOrInsertComputed(from, () => this.measuredBy(from, nowMs)).find(({ id }) => id === to)
    return (a, b) => {
      const [one, other] = [measured(a, b), measured(b, a)]
      if (one && other) return worseOf(one, other)
      if (one || other) return (one ?? other)!
      // A link that neither end reports is bad only if this member cannot hear its ends. Otherwise an end
      // may just have a newer list of voters.
      const isUnheard = [a, b].every((id) => measured(this.options.memberId, id)?.usability === 'bad')
      const state = isUnheard ? 'bad' : 'unsteady'
      return { state, usability: state, ...NO_HISTORY }
    }
  }

  private someVoterLink(nowMs: number, matches: (link: LinkMeasurement) => boolean): boolean {
    const voterIds = this.options.voterIds()
    return voterIds.some((id) =>
      this.measuredBy(id, nowMs).some((link) => voterIds.includes(link.id) && matches(link)),
    )
  }

  private sendProbes(
    channels: readonly Channel[],
    nowMs: number,
    records = [...this.records.values()],
  ): void {
    const { memberId, voterIds, term, sendProbe } = this.options
    const voters = voterIds()
    const report: LinkReport = {
      links: this.measuredBy(memberId, nowMs).filter(({ id }) => voters.includes(id)),
      isDiskUnfit: this.isDiskUnfit,
      isServed: this.options.isServed(),
      isStopping: this.hasAnnouncedStop,
      snapshotSenderId: this.options.snapshotSenderId(),
      handover: this.handover?.term === term() ? this.handover : undefined,
    }
    // Jumbo probes cost bandwidth, so they are sent only while another leader may be needed. Without them, a
    // path that loses only jumbo frames would look good until it carried a leader's entries.
    const isAnyLinkFaulty = this.someVoterLink(nowMs, ({ state }) => state !== 'good')
    // The bulk probes come last. On a narrow uplink, others would wait behind them and make a path look long.
    for (const channel of channels)
      for (const record of records) {
        // After a loss on a long path, TCP sends less than jumbo probes need, so they would keep a link late.
        const bulkBytes = isAnyLinkFaulty && !record.hasBulkBacklog ? JUMBO_PROBE_BYTES : ETHERNET_PROBE_BYTES
        const probe = { channel, sentAtMs: nowMs, echo: record.echoOn(channel, nowMs) }
        const body = encodeProbe(
          channel === CONTROL_CHANNEL ? { ...probe, report } : probe,
          channel === BULK_CHANNEL ? bulkBytes : 0,
        )
        sendProbe(record.id, channel, body)
      }
  }

  private reportChange({ id, state, cause }: LinkMeasurement): void {
    const { onChange } = this.options
    if (state === 'good' && this.reportedCauses.delete(id)) onChange('link good', id, '')
    if (state !== 'bad' || cause === '' || this.reportedCauses.get(id) === cause) return
    this.reportedCauses.set(id, cause)
    onChange('link bad', id, `the link ${LINK_CAUSES[cause]}`)
  }
}

function worseOf(a: LinkQuality, b: LinkQuality): LinkQuality {
  const worse = (key: 'state' | 'usability') =>
    LINK_STATES.findLast((state) => state === a[key] || state === b[key])!
  return {
    state: worse('state'),
    usability: worse('usability'),
    cause: a.cause || b.cause,
    delaysRequests: a.delaysRequests || b.delaysRequests,
    badMs: Math.max(a.badMs, b.badMs),
    goodMs: Math.min(a.goodMs, b.goodMs),
    faultAgesMs: mergeFaultAges(a.faultAgesMs, b.faultAgesMs),
    transferCount: a.transferCount + b.transferCount,
  }
}

/**
 * Returns the ages of the faults that either end remembers, newest first. An end forgets its faults when it
 * restarts, and only one end records an election or a failed transfer.
 */
function mergeFaultAges(one: readonly number[], other: readonly number[]): number[] {
  const unmatched = [...other]
  const merged = one.map((ms) => {
    const i = unmatched.findIndex((otherMs) => isSameFault(ms, otherMs))
    return i < 0 ? ms : Math.min(ms, ...unmatched.splice(i, 1))
  })
  return [...merged, ...unmatched].sort((a, b) => a - b).slice(0, MAX_REMEMBERED_FAULTS)
}
