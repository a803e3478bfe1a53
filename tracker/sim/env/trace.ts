// The simulator's event trace. All events are folded into one hash. Each member's latest events are stored as
// numbers and formatted only on demand. Printing does not affect a run.

import { MESSAGE_TYPES } from '@skep/raft/message.ts'

/**
 * Functions that format a trace event's numeric arguments as text, by event kind.
 */
const EVENT_FORMATTERS = {
  start: (startCount: number) => `starts (start ${startCount})`,
  restored: (index: number, inc: number) => `opened the log, snapshot at index ${index}, start count ${inc}`,
  installed: (index: number) => `installed a received snapshot at index ${index}`,
  crash: (power: number) => (power === 1 ? 'POWER CUT' : 'KILLED'),
  exit: () => 'exits because its disk writes fail',
  removed: () => 'exits permanently because it was removed',
  lostDisk: () => 'DISK LOST',
  diskRolledBack: (batch: number) => `disk ROLLED BACK to batch ${batch}`,
  copyStarted: (of: number) => `starts as a COPY of ${memberLabel(of)}`,
  addressTaken: (of: number) => `takes over the address of ${memberLabel(of)}`,
  restoreOriginal: () => 'original disk RESTORED',
  refused: () => 'exits permanently because it runs from a copied disk',
  stopping: () => 'begins a graceful shutdown',
  stopped: () => 'has stopped',
  pause: () => 'PAUSED',
  resume: () => 'resumed',
  send: (to: number, type: number, ...of: number[]) =>
    `sends ${describeMessage(type, of)} to ${memberLabel(to)}`,
  receive: (from: number, type: number, ...of: number[]) =>
    `receives ${describeMessage(type, of)} from ${memberLabel(from)}`,
  lost: (to: number, type: number, ...of: number[]) =>
    `LOST ${describeMessage(type, of)} to ${memberLabel(to)}`,
  repeated: (to: number, type: number, ...of: number[]) =>
    `duplicates ${describeMessage(type, of)} to ${memberLabel(to)}`,
  role: (role: number, term: number, leader: number) =>
    `is ${RAFT_ROLE_NAMES[role]} of term ${term}, leader ${leader === 0 ? 'unknown' : memberLabel(leader)}`,
  elected: (term: number) => `becomes LEADER of term ${term}`,
  steppedDown: (term: number) => `steps down in term ${term}`,
  write: (entries: number, last: number) => `writes ${entries} log entries, up to index ${last}`,
  written: (last: number) => `has written the log up to index ${last}`,
  apply: (index: number, term: number, crc: number) =>
    `applies entry ${index} of term ${term} (CRC ${formatHex32(crc)})`,
  digest: (index: number, digest: number) => `table digest at index ${index}: ${formatHex32(digest)}`,
  snapshot: (index: number) => `took a snapshot at index ${index}`,
  request: (client: number, action: number, transaction: number) =>
    `request from client ${client}: ${UDP_ACTION_NAMES[action]} #${transaction}`,
  answer: (client: number, action: number, transaction: number, applied: number) =>
    `response to client ${client}: ${UDP_ACTION_NAMES[action]} #${transaction} at index ${applied}`,
  diskFault: (fault: number) => `disk: ${DISK_FAULT_NAMES[fault]}`,
  diskPace: (syncMs: number) => `disk: a sync takes ${syncMs} ms`,
  jumpClock: (ms: number) => `clock jumps ${ms} ms`,
  rate: (ppm: number) => `clock drifts by ${ppm} ppm`,
  broken: (to: number, channel: number) => `connection ${channel} to ${memberLabel(to)} broke`,
  connected: (to: number, channel: number) => `connection ${channel} to ${memberLabel(to)} reestablished`,
  change: (what: number) => `receives the membership request "${MEMBERSHIP_CHANGE_KINDS[what]}"`,
  grow: (memoryMiB: number) => `proposes to grow the table to ${memoryMiB} MiB`,
  raise: (clusterVersion: number) => `proposes cluster version ${clusterVersion}`,
  imported: () => 'acknowledges a passkey import',
  restore: (chunks: number) => `restores a backup of ${chunks} torrents`,
  members: (...voters: number[]) => `voters are now ${voters.map(memberLabel).join(' ')}`,
  joins: (attempt: number) => `requests to join as a new replica${attempt > 1 ? ' again' : ''}`,
  cut: (to: number) => `link to ${memberLabel(to)} CUT`,
  restoreLink: (to: number) => `link to ${memberLabel(to)} restored`,
  stallLink: (to: number, ms: number) => `link to ${memberLabel(to)} stalled for ${ms} ms`,
  networkConditions: (loss: number, repeat: number, reorder: number, jitter: number) =>
    `network conditions: loss ${loss} %, duplication ${repeat} %, reordering ${reorder} %, jitter ${jitter} ms`,
  heal: () => 'all faults are cleared',
  recovered: () => 'recovered: all members serve requests and have equal tables',
} as const
export type EventKind = keyof typeof EVENT_FORMATTERS

const EVENT_KINDS = Object.keys(EVENT_FORMATTERS) as EventKind[]
const EVENT_KIND_CODES = Object.fromEntries(EVENT_KINDS.map((kind, i) => [kind, i])) as Record<
  EventKind,
  number
>
export const RAFT_ROLE_NAMES = ['follower', 'candidate', 'leader', 'pre-candidate'] as const
export const DISK_FAULT_NAMES = ['none', 'full', 'fails', 'fails-but-lands'] as const
export const MEMBERSHIP_CHANGE_KINDS = ['add', 'promote', 'demote', 'remove', 'transfer'] as const
const UDP_ACTION_NAMES = ['connect', 'announce', 'scrape', 'error'] as const
/** In the trace, messages other than Raft's have type numbers starting at this one. */
export const FIRST_NON_RAFT_MESSAGE_TYPE = 100
const NON_RAFT_MESSAGE_NAMES = [
  'Batch',
  'Notice',
  'Keepalive',
  'Stream',
  'Query',
  'QueryResponse',
  'Rejection',
  'StreamAck',
  'Ping',
  'Probe',
] as const
/** Number of events kept per member. */
const RECENT_EVENTS_PER_MEMBER = 60
const MAX_ARGUMENTS_PER_EVENT = 6

function memberLabel(member: number): string {
  return `m${member}`
}

function formatHex32(n: number): string {
  return (n >>> 0).toString(16).padStart(8, '0')
}

/** Returns the name of a message type in a frame's trace fields. */
function messageName(type: number): string {
  return type >= FIRST_NON_RAFT_MESSAGE_TYPE
    ? NON_RAFT_MESSAGE_NAMES[type - FIRST_NON_RAFT_MESSAGE_TYPE]!
    : MESSAGE_TYPES[type]!
}

function describeMessage(type: number, [term, index, entries]: number[]): string {
  return `${messageName(type)} term=${term} at=${index}${entries! > 0 ? ` entries=${entries}` : ''}`
}

type TraceEvent = readonly [time: number, member: number, kind: EventKind, numbers: readonly number[]]

export class Trace {
  /** Hash of all events so far. */
  traceHash = 0x811c9dc5 | 0
  eventCount = 0
  readonly eventCountsByKind = new Map<EventKind, number>()
  private readonly now: () => number
  private readonly printTraceLine: ((line: string) => void) | null
  private readonly recentEventsByNode: TraceEvent[][] = []

  constructor(now: () => number, print: ((line: string) => void) | null) {
    this.now = now
    this.printTraceLine = print
  }

  /** Records an event. Member 0 is the simulator itself. */
  recordEvent(member: number, kind: EventKind, ...numbers: number[]): void {
    const time = this.now()
    let h = this.traceHash
    h = Math.imul(h ^ Math.floor(time * 1024), 0x01000193)
    h = Math.imul(h ^ (member * 64 + EVENT_KIND_CODES[kind]), 0x01000193)
    for (const n of numbers) h = Math.imul(h ^ (n | 0), 0x01000193)
    this.traceHash = h ^ (h >>> 15)
    this.eventCount++
    this.eventCountsByKind.set(kind, (this.eventCountsByKind.get(kind) ?? 0) + 1)
    const of = (this.recentEventsByNode[member] ??= [])
    const note: TraceEvent = [
      time,
      member,
      kind,
      numbers.length > MAX_ARGUMENTS_PER_EVENT ? numbers.slice(0, 6) : numbers,
    ]
    of.push(note)
    if (of.length > 2 * RECENT_EVENTS_PER_MEMBER) of.splice(0, RECENT_EVENTS_PER_MEMBER)
    this.printTraceLine?.(formatTraceLine(note))
  }

  /** Returns the latest events of all members and the simulator, in time order. */
  formatRecentEvents(): string[] {
    const notes = this.recentEventsByNode.flatMap((of) => of.slice(-RECENT_EVENTS_PER_MEMBER))
    return notes.sort((a, b) => a[0] - b[0]).map(formatTraceLine)
  }
}

function formatTraceLine([time, member, kind, numbers]: TraceEvent): string {
  const format = EVENT_FORMATTERS[kind] as (...n: readonly number[]) => string
  return `${(time / 1000).toFixed(6).padStart(12)} s  ${member === 0 ? '--' : memberLabel(member)}  ${format(...numbers)}`
}
