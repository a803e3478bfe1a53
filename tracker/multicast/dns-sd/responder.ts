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
  isServiceEnumeration,
  nsecRecordsOf,
  recordsOf,
  renameAfterConflicts,
  sameRecord,
} from './records.ts'

export type MdnsInput = { readonly message: DnsMessage; readonly address: string; readonly port: number }
/** An outgoing message. A null `to` means the multicast group. */
export type MdnsOutput = {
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
const MAX_CONFLICTS = 15
const CONFLICT_WINDOW_MS = 10_000
const CONFLICT_BACKOFF_MS = 5000
/**
 * Minimum interval between multicasts of a record. It is shorter when defending a name against a probe (RFC
 * 6762, section 6).
 */
const MIN_MULTICAST_INTERVAL_MS = 1000
const MIN_DEFENSE_INTERVAL_MS = 250
/** Range of the random delay before answering with a record that other responders may also send. */
const SHARED_RECORD_DELAY_RANGE_MS = [20, 120] as const
const TRUNCATED_QUERY_DELAY_RANGE_MS = [400, 500] as const
/** Maximum TTL in responses to legacy queriers, which do not send from port 5353. */
const LEGACY_TTL_SECONDS = 10
/** Maximum number of unicast responses per second. */
const MAX_UNICASTS_PER_SECOND = 50

/** A scheduled response. `querier` is the querier's address, or '' if there were several. */
type ScheduledResponse = { readonly atMs: number; readonly querier: string }

const EMPTY_MESSAGE = {
  id: 0,
  truncated: false,
  questions: [],
  answers: [],
  authorities: [],
  additionals: [],
}
const response = (answers: readonly DnsRecord[], additionals: readonly DnsRecord[] = []): DnsMessage => ({
  ...EMPTY_MESSAGE,
  response: true,
  answers,
  additionals,
})
const toMulticast = (message: DnsMessage): MdnsOutput => ({ message, to: null })

export class Responder {
  private readonly random: () => number
  private advertisement: Advertisement | null = null
  private records: readonly DnsRecord[] = []
  private nsecRecords: readonly DnsRecord[] = []
  private probing = false
  /** Number of messages sent so far in the current phase, which is either probing or announcing. */
  private startupMessagesSent = 0
  private nextStartupMessageMs = Number.POSITIVE_INFINITY
  private renameCount = 0
  private conflictCount = 0
  private conflictsSinceMs = Number.NEGATIVE_INFINITY
  private readonly scheduled = new Map<DnsRecord, ScheduledResponse>()
  /** When each record was last multicast. */
  private readonly lastMulticastMs = new Map<DnsRecord, number>()
  private unicastCount = 0
  private unicastsSinceMs = Number.NEGATIVE_INFINITY

  /** `random` returns a number in [0, 1). */
  constructor(random: () => number) {
    this.random = random
  }

  /** The instance name, including any suffix added after conflicts. */
  get instance(): string {
    return this.advertisement === null
      ? ''
      : renameAfterConflicts(this.advertisement, this.renameCount).instance
  }

  /** Time at which `tick` must next be called. */
  get nextMs(): number {
    let next = this.nextStartupMessageMs
    for (const { atMs } of this.scheduled.values()) next = Math.min(next, atMs)
    return next
  }

  /**
   * Replaces the advertisement, or withdraws it if `advertisement` is null. Returns goodbyes for the removed
   * records.
   */
  advertise(advertisement: Advertisement | null, nowMs: number): MdnsOutput[] {
    const before = this.isAdvertised ? this.records : []
    const names = this.joinedNames()
    this.advertisement = advertisement
    this.rebuildRecords()
    const removed = before.filter(
      (old) => !isServiceEnumeration(old) && !this.records.some((now) => this.supersedes(now, old)),
    )
    if (advertisement === null) this.nextStartupMessageMs = Number.POSITIVE_INFINITY
    else if (this.isAdvertised && this.joinedNames() === names) this.beginStartupPhase(false, nowMs)
    else this.beginStartupPhase(true, nowMs + this.random() * PROBE_INTERVAL_MS)
    return removed.length === 0
      ? []
      : [toMulticast(response(removed.map((old) => ({ ...old, ttlSeconds: 0 }))))]
  }

  /** Returns the probes, announcements and delayed responses that must be sent by `nowMs`. */
  tick(nowMs: number): MdnsOutput[] {
    const outputs: MdnsOutput[] = []
    if (nowMs >= this.nextStartupMessageMs) outputs.push(this.nextStartupMessage(nowMs))
    const answers: DnsRecord[] = []
    for (const [record, { atMs }] of this.scheduled) if (atMs <= nowMs) answers.push(record)
    if (answers.length === 0) return outputs
    for (const record of answers) this.scheduled.delete(record)
    return [...outputs, this.multicast(response(answers, this.additionalsFor(answers)), nowMs)]
  }

  /** Handles a received message. Returns any immediate responses. */
  receive(input: MdnsInput, nowMs: number): MdnsOutput[] {
    const { message, port } = input
    if (message.response) {
      if (port === MDNS_PORT) this.onResponse(message, nowMs)
      return []
    }
    if (this.probing) {
      if (port === MDNS_PORT) this.tiebreak(message, nowMs)
      return []
    }
    return this.isAdvertised ? this.onQuery(input, nowMs) : []
  }

  private get isAdvertised(): boolean {
    return this.records.length > 0 && !this.probing
  }

  private joinedNames(): string {
    return this.nsecRecords.map(({ name }) => name).join('\n')
  }

  private rebuildRecords(): void {
    this.records =
      this.advertisement === null ? [] : recordsOf(renameAfterConflicts(this.advertisement, this.renameCount))
    this.nsecRecords = nsecRecordsOf(this.records)
    this.scheduled.clear()
    this.lastMulticastMs.clear()
  }

  /** True if the record `now` replaces `old` in caches, so that `old` needs no goodbye packet (TTL 0). */
  private supersedes(now: DnsRecord, old: DnsRecord): boolean {
    return sameRecord(now, old) || (old.flush && now.type === old.type && sameName(now.name, old.name))
  }

  private beginStartupPhase(probing: boolean, atMs: number): void {
    this.probing = probing
    this.startupMessagesSent = 0
    this.nextStartupMessageMs = atMs
  }

  private nextStartupMessage(nowMs: number): MdnsOutput {
    if (this.probing && this.startupMessagesSent < PROBE_COUNT) {
      this.startupMessagesSent++
      this.nextStartupMessageMs = nowMs + PROBE_INTERVAL_MS
      const questions = this.nsecRecords.map(({ name }): Question => ({ name, type: 'ANY', unicast: false }))
      const authorities = this.records
        .filter(({ flush }) => flush)
        .map((record) => ({ ...record, flush: false }))
      return toMulticast({ ...EMPTY_MESSAGE, response: false, questions, authorities })
    }
    if (this.probing) this.beginStartupPhase(false, nowMs)
    this.startupMessagesSent++
    this.nextStartupMessageMs =
      this.startupMessagesSent < ANNOUNCEMENT_COUNT ? nowMs + ANNOUNCE_INTERVAL_MS : Number.POSITIVE_INFINITY
    return this.multicast(response(this.records), nowMs)
  }

  private multicast(message: DnsMessage, nowMs: number): MdnsOutput {
    for (const record of message.answers) this.lastMulticastMs.set(record, nowMs)
    return toMulticast(message)
  }

  /**
   * Handles another responder's records: suppresses duplicate answers (RFC 6762, section 7.4) and detects
   * name conflicts (section 9).
   */
  private onResponse({ answers, additionals }: DnsMessage, nowMs: number): void {
    const liveRecords = [...answers, ...additionals].filter(({ ttlSeconds }) => ttlSeconds > 0)
    for (const record of liveRecords)
      for (const [waiting] of this.scheduled)
        if (sameRecord(waiting, record) && record.ttlSeconds >= waiting.ttlSeconds)
          this.scheduled.delete(waiting)
    const conflictsWithOurs = (record: DnsRecord): boolean => {
      const ours = this.records.filter(
        ({ flush, type, name }) => flush && type === record.type && sameName(name, record.name),
      )
      return ours.length > 0 && !ours.some((item) => sameRecord(item, record))
    }
    if (!liveRecords.some(conflictsWithOurs)) return
    if (nowMs - this.conflictsSinceMs > CONFLICT_WINDOW_MS) {
      this.conflictCount = 0
      this.conflictsSinceMs = nowMs
    }
    const schedule =
      ++this.conflictCount >= MAX_CONFLICTS ? CONFLICT_BACKOFF_MS : this.random() * PROBE_INTERVAL_MS
    // A conflict during probing forces a new name. An established name is first probed again.
    if (this.probing) {
      this.renameCount++
      this.rebuildRecords()
    }
    this.beginStartupPhase(true, nowMs + schedule)
  }

  /**
   * Runs the tiebreak when another host probes for the same name at the same time (RFC 6762, section 8.2).
   */
  private tiebreak({ authorities }: DnsMessage, nowMs: number): void {
    for (const { name } of this.nsecRecords) {
      const of = (records: readonly DnsRecord[]): Uint8Array[] =>
        records
          .filter((record) => sameName(record.name, name))
          .map(tieBreakBytes)
          .sort(compareBytes)
      const theirs = of(authorities)
      if (theirs.length > 0 && compareLists(of(this.records), theirs) < 0) {
        this.beginStartupPhase(true, nowMs + TIEBREAK_DELAY_MS)
        return
      }
    }
  }

  private onQuery({ message, address, port }: MdnsInput, nowMs: number): MdnsOutput[] {
    const { questions, answers, truncated, authorities } = message
    const known = this.records.filter((record) =>
      answers.some((item) => sameRecord(item, record) && item.ttlSeconds * 2 >= record.ttlSeconds),
    )
    const isKnownAnswer = (record: DnsRecord): boolean => known.includes(record)
    // A query without questions continues that querier's known-answer list (RFC 6762, section 7.2).
    if (questions.length === 0)
      for (const [record, { querier }] of this.scheduled)
        if (querier === address && isKnownAnswer(record)) this.scheduled.delete(record)
    const legacy = port !== MDNS_PORT
    const direct = new Set<DnsRecord>()
    for (const question of questions)
      for (const record of this.answersTo(question)) {
        if (isKnownAnswer(record)) continue
        const lastSentMs = this.lastMulticastMs.get(record) ?? Number.NEGATIVE_INFINITY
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
            lastSentMs + (authorities.length > 0 ? MIN_DEFENSE_INTERVAL_MS : MIN_MULTICAST_INTERVAL_MS)
          this.schedule(record, { atMs: Math.max(atMs, soonest), querier: address })
        }
      }
    if (direct.size === 0 || !this.mayUnicast(nowMs)) return []
    const directRecords = [...direct]
    const all = response(directRecords, this.additionalsFor(directRecords))
    return [{ to: { address, port }, message: legacy ? toLegacyResponse(all, message) : all }]
  }

  private schedule(record: DnsRecord, due: ScheduledResponse): void {
    const before = this.scheduled.get(record)
    const querier = before === undefined || before.querier === due.querier ? due.querier : ''
    this.scheduled.set(record, { atMs: Math.min(due.atMs, before?.atMs ?? due.atMs), querier })
  }

  private answersTo({ name, type }: Question): readonly DnsRecord[] {
    const found = this.records.filter(
      (record) => (type === 'ANY' || type === record.type) && sameName(record.name, name),
    )
    return found.length > 0 ? found : this.nsecRecords.filter((record) => sameName(record.name, name))
  }

  /** Returns the additional records that the querier will need next. */
  private additionalsFor(answers: readonly DnsRecord[]): DnsRecord[] {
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

  private mayUnicast(nowMs: number): boolean {
    if (nowMs - this.unicastsSinceMs >= 1000) {
      this.unicastCount = 0
      this.unicastsSinceMs = nowMs
    }
    return ++this.unicastCount <= MAX_UNICASTS_PER_SECOND
  }
}

/** Adapts a response for a legacy unicast querier (RFC 6762, section 6.7). */
function toLegacyResponse(message: DnsMessage, { id, questions }: DnsMessage): DnsMessage {
  const plain = (record: DnsRecord): DnsRecord => ({
    ...record,
    flush: false,
    ttlSeconds: Math.min(record.ttlSeconds, LEGACY_TTL_SECONDS),
  })
  const { answers, additionals } = message
  return { ...message, id, questions, answers: answers.map(plain), additionals: additionals.map(plain) }
}

function compareBytes(a: Uint8Array, b: Uint8Array): number {
  for (let i = 0; i < a.length && i < b.length; i++) if (a[i] !== b[i]) return a[i]! - b[i]!
  return a.length - b.length
}

function compareLists(a: readonly Uint8Array[], b: readonly Uint8Array[]): number {
  for (let i = 0; i < a.length && i < b.length; i++) {
    const order = compareBytes(a[i]!, b[i]!)
    if (order !== 0) return order
  }
  return a.length - b.length
}
