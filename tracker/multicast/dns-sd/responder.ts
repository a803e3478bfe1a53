// Multicast DNS responder (RFC 6762) for one link and IP family. It probes for its names, announces its
// records, answers queries, resolves conflicts and sends goodbyes. It does no I/O; time and randomness are
// passed in. It stores only its own records, so a flood cannot make it grow.

import {
  type DnsMessage,
  type DnsRecord,
  MDNS_PORT,
  type Question,
  sameName,
  tieBreakBytes,
} from '@skep/wire/net/dns.ts'
import {
  type Advertisement,
  dnsRecordsOf,
  isServiceEnumeration,
  nsecRecordsOf,
  renameAfterConflicts,
  sameRecord,
} from './records.ts'

export type ReceivedMdnsMessage = {
  readonly message: DnsMessage
  readonly address: string
  readonly port: number
}
/** An outgoing message. A null `to` means the multicast group. */
export type OutgoingMdnsMessage = {
  readonly message: DnsMessage
  readonly to: { readonly address: string; readonly port: number } | null
}

/** Number of probes that check that a name is unused before it is announced (RFC 6762, section 8.1). */
const PROBE_COUNT = 3
const PROBE_INTERVAL_MS = 250
const ANNOUNCEMENT_COUNT = 2
const ANNOUNCE_INTERVAL_MS = 1000
/** Delay before probing again after losing a simultaneous probe tiebreak (RFC 6762, section 8.2). */
const TIEBREAK_DELAY_MS = 1000
/** After this many name conflicts within CONFLICT_WINDOW_MS, probing is delayed (RFC 6762, section 8.1). */
const CONFLICTS_BEFORE_BACKOFF = 15
const CONFLICT_WINDOW_MS = 10_000
const CONFLICT_BACKOFF_MS = 5000
/**
 * Minimum interval between multicasts of a record. It is shorter when defending a name against a probe (RFC
 * 6762, section 6).
 */
const MIN_MULTICAST_INTERVAL_MS = 1000
const MIN_PROBE_DEFENSE_INTERVAL_MS = 250
/** Range of the random delay before answering with a record that other responders may also send. */
const SHARED_RECORD_DELAY_RANGE_MS = [20, 120] as const
const TRUNCATED_QUERY_DELAY_RANGE_MS = [400, 500] as const
/** Maximum TTL in responses to legacy queriers, which do not send from port 5353. */
const LEGACY_UNICAST_TTL_SECONDS = 10
/** Maximum number of unicast responses per second. */
const MAX_UNICASTS_PER_SECOND = 50

/** A delayed multicast answer. `querierAddress` is '' if several hosts asked for it. */
type ScheduledResponse = { readonly sendAtMs: number; readonly querierAddress: string }

const EMPTY_MESSAGE = {
  id: 0,
  truncated: false,
  questions: [],
  answers: [],
  authorities: [],
  additionals: [],
}
const dnsResponseWith = (
  answers: readonly DnsRecord[],
  additionals: readonly DnsRecord[] = [],
): DnsMessage => ({
  ...EMPTY_MESSAGE,
  response: true,
  answers,
  additionals,
})
const asOutgoingMulticast = (message: DnsMessage): OutgoingMdnsMessage => ({ message, to: null })

export class Responder {
  private readonly random: () => number
  private advertisement: Advertisement | null = null
  private records: readonly DnsRecord[] = []
  private nsecRecords: readonly DnsRecord[] = []
  private isProbingNames = false
  /** Number of messages sent so far in the current phase, which is either probing or announcing. */
  private probesOrAnnouncementsSent = 0
  private nextProbeOrAnnounceAtMs = Number.POSITIVE_INFINITY
  private renamesAfterConflict = 0
  private nameConflictsInWindow = 0
  private conflictWindowStartMs = Number.NEGATIVE_INFINITY
  private readonly scheduledResponseByRecord = new Map<DnsRecord, ScheduledResponse>()
  /** When each record was last multicast. */
  private readonly lastMulticastMsByRecord = new Map<DnsRecord, number>()
  private unicastsInRateWindow = 0
  private unicastRateWindowStartMs = Number.NEGATIVE_INFINITY

  /** `random` returns a number in [0, 1). */
  constructor(random: () => number) {
    this.random = random
  }

  /** The instance name, including any suffix added after conflicts. */
  get serviceInstanceName(): string {
    return this.advertisement === null
      ? ''
      : renameAfterConflicts(this.advertisement, this.renamesAfterConflict).serviceInstanceName
  }

  /** Time at which the next probe, announcement or delayed response is due. */
  get nextSendDueAtMs(): number {
    let next = this.nextProbeOrAnnounceAtMs
    for (const { sendAtMs } of this.scheduledResponseByRecord.values()) next = Math.min(next, sendAtMs)
    return next
  }

  /**
   * Replaces the advertisement, or withdraws it if `advertisement` is null. Returns goodbyes for the removed
   * records.
   */
  advertise(advertisement: Advertisement | null, nowMs: number): OutgoingMdnsMessage[] {
    const before = this.isAdvertised ? this.records : []
    const names = this.ownDnsNamesAsText()
    this.advertisement = advertisement
    this.rebuildRecords()
    const removed = before.filter(
      (old) =>
        !isServiceEnumeration(old) && !this.records.some((now) => this.supersedesCachedRecord(now, old)),
    )
    if (advertisement === null) this.nextProbeOrAnnounceAtMs = Number.POSITIVE_INFINITY
    else if (this.isAdvertised && this.ownDnsNamesAsText() === names)
      this.beginProbingOrAnnouncing(false, nowMs)
    else this.beginProbingOrAnnouncing(true, nowMs + this.random() * PROBE_INTERVAL_MS)
    return removed.length === 0
      ? []
      : [asOutgoingMulticast(dnsResponseWith(removed.map((old) => ({ ...old, ttlSeconds: 0 }))))]
  }

  /** Returns the probes, announcements and delayed responses that must be sent by `nowMs`. */
  takeDueMessages(nowMs: number): OutgoingMdnsMessage[] {
    const outputs: OutgoingMdnsMessage[] = []
    if (nowMs >= this.nextProbeOrAnnounceAtMs) outputs.push(this.nextProbeOrAnnouncement(nowMs))
    const answers: DnsRecord[] = []
    for (const [record, { sendAtMs }] of this.scheduledResponseByRecord)
      if (sendAtMs <= nowMs) answers.push(record)
    if (answers.length === 0) return outputs
    for (const record of answers) this.scheduledResponseByRecord.delete(record)
    return [
      ...outputs,
      this.markMulticastAndBuildOutput(dnsResponseWith(answers, this.additionalRecordsFor(answers)), nowMs),
    ]
  }

  /** Handles a received message. Returns any immediate responses. */
  receive(input: ReceivedMdnsMessage, nowMs: number): OutgoingMdnsMessage[] {
    const { message, port } = input
    if (message.response) {
      if (port === MDNS_PORT) this.onResponse(message, nowMs)
      return []
    }
    if (this.isProbingNames) {
      if (port === MDNS_PORT) this.resolveSimultaneousProbe(message, nowMs)
      return []
    }
    return this.isAdvertised ? this.onQuery(input, nowMs) : []
  }

  private get isAdvertised(): boolean {
    return this.records.length > 0 && !this.isProbingNames
  }

  private ownDnsNamesAsText(): string {
    return this.nsecRecords.map(({ name }) => name).join('\n')
  }

  private rebuildRecords(): void {
    this.records =
      this.advertisement === null
        ? []
        : dnsRecordsOf(renameAfterConflicts(this.advertisement, this.renamesAfterConflict))
    this.nsecRecords = nsecRecordsOf(this.records)
    this.scheduledResponseByRecord.clear()
    this.lastMulticastMsByRecord.clear()
  }

  /** True if the record `now` replaces `old` in caches, so that `old` needs no goodbye packet (TTL 0). */
  private supersedesCachedRecord(now: DnsRecord, old: DnsRecord): boolean {
    return sameRecord(now, old) || (old.flush && now.type === old.type && sameName(now.name, old.name))
  }

  private beginProbingOrAnnouncing(probing: boolean, atMs: number): void {
    this.isProbingNames = probing
    this.probesOrAnnouncementsSent = 0
    this.nextProbeOrAnnounceAtMs = atMs
  }

  private nextProbeOrAnnouncement(nowMs: number): OutgoingMdnsMessage {
    if (this.isProbingNames && this.probesOrAnnouncementsSent < PROBE_COUNT) {
      this.probesOrAnnouncementsSent++
      this.nextProbeOrAnnounceAtMs = nowMs + PROBE_INTERVAL_MS
      const questions = this.nsecRecords.map(({ name }): Question => ({ name, type: 'ANY', unicast: false }))
      const authorities = this.records
        .filter(({ flush }) => flush)
        .map((record) => ({ ...record, flush: false }))
      return asOutgoingMulticast({ ...EMPTY_MESSAGE, response: false, questions, authorities })
    }
    if (this.isProbingNames) this.beginProbingOrAnnouncing(false, nowMs)
    this.probesOrAnnouncementsSent++
    this.nextProbeOrAnnounceAtMs =
      this.probesOrAnnouncementsSent < ANNOUNCEMENT_COUNT
        ? nowMs + ANNOUNCE_INTERVAL_MS
        : Number.POSITIVE_INFINITY
    return this.markMulticastAndBuildOutput(dnsResponseWith(this.records), nowMs)
  }

  private markMulticastAndBuildOutput(message: DnsMessage, nowMs: number): OutgoingMdnsMessage {
    for (const record of message.answers) this.lastMulticastMsByRecord.set(record, nowMs)
    return asOutgoingMulticast(message)
  }

  /**
   * Handles another responder's records: suppresses duplicate answers (RFC 6762, section 7.4) and detects
   * name conflicts (section 9).
   */
  private onResponse({ answers, additionals }: DnsMessage, nowMs: number): void {
    const liveRecords = [...answers, ...additionals].filter(({ ttlSeconds }) => ttlSeconds > 0)
    for (const record of liveRecords)
      for (const [waiting] of this.scheduledResponseByRecord)
        if (sameRecord(waiting, record) && record.ttlSeconds >= waiting.ttlSeconds)
          this.scheduledResponseByRecord.delete(waiting)
    const conflictsWithOurs = (record: DnsRecord): boolean => {
      const ours = this.records.filter(
        ({ flush, type, name }) => flush && type === record.type && sameName(name, record.name),
      )
      return ours.length > 0 && !ours.some((item) => sameRecord(item, record))
    }
    if (!liveRecords.some(conflictsWithOurs)) return
    if (nowMs - this.conflictWindowStartMs > CONFLICT_WINDOW_MS) {
      this.nameConflictsInWindow = 0
      this.conflictWindowStartMs = nowMs
    }
    const schedule =
      ++this.nameConflictsInWindow >= CONFLICTS_BEFORE_BACKOFF
        ? CONFLICT_BACKOFF_MS
        : this.random() * PROBE_INTERVAL_MS
    // A conflict during probing forces a new name. An established name is first probed again.
    if (this.isProbingNames) {
      this.renamesAfterConflict++
      this.rebuildRecords()
    }
    this.beginProbingOrAnnouncing(true, nowMs + schedule)
  }

  /**
   * Runs the tiebreak when another host probes for the same name at the same time (RFC 6762, section 8.2).
   */
  private resolveSimultaneousProbe({ authorities }: DnsMessage, nowMs: number): void {
    for (const { name } of this.nsecRecords) {
      const of = (records: readonly DnsRecord[]): Uint8Array[] =>
        records
          .filter((record) => sameName(record.name, name))
          .map(tieBreakBytes)
          .sort(compareBytes)
      const theirs = of(authorities)
      if (theirs.length > 0 && compareRecordListsForTiebreak(of(this.records), theirs) < 0) {
        this.beginProbingOrAnnouncing(true, nowMs + TIEBREAK_DELAY_MS)
        return
      }
    }
  }

  private onQuery({ message, address, port }: ReceivedMdnsMessage, nowMs: number): OutgoingMdnsMessage[] {
    const { questions, answers, truncated, authorities } = message
    const known = this.records.filter((record) =>
      answers.some((item) => sameRecord(item, record) && item.ttlSeconds * 2 >= record.ttlSeconds),
    )
    const isKnownAnswer = (record: DnsRecord): boolean => known.includes(record)
    // A query without questions continues that querier's known-answer list (RFC 6762, section 7.2).
    if (questions.length === 0)
      for (const [record, { querierAddress }] of this.scheduledResponseByRecord)
        if (querierAddress === address && isKnownAnswer(record)) this.scheduledResponseByRecord.delete(record)
    const legacy = port !== MDNS_PORT
    const direct = new Set<DnsRecord>()
    for (const question of questions)
      for (const record of this.answersTo(question)) {
        if (isKnownAnswer(record)) continue
        const lastSentMs = this.lastMulticastMsByRecord.get(record) ?? Number.NEGATIVE_INFINITY
        // Unicast only if the record was multicast within a quarter of its TTL (RFC 6762, section 5.4).
        const fresh = nowMs - lastSentMs < record.ttlSeconds * 250
        if (legacy || (question.unicast && fresh)) direct.add(record)
        else {
          const schedule = truncated
            ? TRUNCATED_QUERY_DELAY_RANGE_MS
            : record.flush
              ? null
              : SHARED_RECORD_DELAY_RANGE_MS
          const atMs =
            nowMs + (schedule === null ? 0 : schedule[0] + this.random() * (schedule[1] - schedule[0]))
          const soonest =
            lastSentMs + (authorities.length > 0 ? MIN_PROBE_DEFENSE_INTERVAL_MS : MIN_MULTICAST_INTERVAL_MS)
          this.scheduleMulticastAnswer(record, { sendAtMs: Math.max(atMs, soonest), querierAddress: address })
        }
      }
    if (direct.size === 0 || !this.tryConsumeUnicastQuota(nowMs)) return []
    const directRecords = [...direct]
    const all = dnsResponseWith(directRecords, this.additionalRecordsFor(directRecords))
    return [{ to: { address, port }, message: legacy ? toLegacyResponse(all, message) : all }]
  }

  private scheduleMulticastAnswer(record: DnsRecord, due: ScheduledResponse): void {
    const before = this.scheduledResponseByRecord.get(record)
    const querierAddress =
      before === undefined || before.querierAddress === due.querierAddress ? due.querierAddress : ''
    this.scheduledResponseByRecord.set(record, {
      sendAtMs: Math.min(due.sendAtMs, before?.sendAtMs ?? due.sendAtMs),
      querierAddress,
    })
  }

  private answersTo({ name, type }: Question): readonly DnsRecord[] {
    const found = this.records.filter(
      (record) => (type === 'ANY' || type === record.type) && sameName(record.name, name),
    )
    return found.length > 0 ? found : this.nsecRecords.filter((record) => sameName(record.name, name))
  }

  /** Returns the additional records that the querier will need next. */
  private additionalRecordsFor(answers: readonly DnsRecord[]): DnsRecord[] {
    const found = new Set<DnsRecord>()
    const addTargets = (record: DnsRecord): void => {
      if (record.type !== 'PTR' && record.type !== 'SRV') return
      for (const next of this.records)
        if (next.flush && sameName(next.name, record.target) && !found.has(next)) {
          found.add(next)
          addTargets(next)
        }
    }
    answers.forEach(addTargets)
    return [...found].filter((record) => !answers.includes(record))
  }

  private tryConsumeUnicastQuota(nowMs: number): boolean {
    if (nowMs - this.unicastRateWindowStartMs >= 1000) {
      this.unicastsInRateWindow = 0
      this.unicastRateWindowStartMs = nowMs
    }
    return ++this.unicastsInRateWindow <= MAX_UNICASTS_PER_SECOND
  }
}

/** Adapts a response for a legacy unicast querier (RFC 6762, section 6.7). */
function toLegacyResponse(message: DnsMessage, { id, questions }: DnsMessage): DnsMessage {
  const plain = (record: DnsRecord): DnsRecord => ({
    ...record,
    flush: false,
    ttlSeconds: Math.min(record.ttlSeconds, LEGACY_UNICAST_TTL_SECONDS),
  })
  const { answers, additionals } = message
  return { ...message, id, questions, answers: answers.map(plain), additionals: additionals.map(plain) }
}

function compareBytes(a: Uint8Array, b: Uint8Array): number {
  for (let i = 0; i < a.length && i < b.length; i++) if (a[i] !== b[i]) return a[i]! - b[i]!
  return a.length - b.length
}

function compareRecordListsForTiebreak(a: readonly Uint8Array[], b: readonly Uint8Array[]): number {
  for (let i = 0; i < a.length && i < b.length; i++) {
    const order = compareBytes(a[i]!, b[i]!)
    if (order !== 0) return order
  }
  return a.length - b.length
}
