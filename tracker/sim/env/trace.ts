// The simulator's event trace. All events are folded into one hash. Each member's latest events are stored as
// numbers and formatted only on demand. Printing does not affect a run.

import { MESSAGE_TYPES } from '@skep/raft/message.ts'

/**
 * Formatters by event kind. A message event's numbers are the other node, type, term, index and entry count.
 */
const EVENTS = {
  start: (startCount: number) => `starts (start ${startCount})`,
  restored: (index: number, inc: number) => `opened the log, table at index ${index}, incarnation ${inc}`,
  installed: (index: number) => `installed a received snapshot at index ${index}`,
  crash: (power: number) => (power === 1 ? 'POWER CUT' : 'KILLED'),
  exit: () => 'exits because its disk writes fail',
  removed: () => 'exits permanently because it was removed',
  lostDisk: () => 'DISK LOST',
  diskRolledBack: (batch: number) => `disk ROLLED BACK to batch ${batch}`,
  copyStarted: (of: number) => `starts as a COPY of ${who(of)}`,
  addressTaken: (of: number) => `takes over the address of ${who(of)}`,
  restoreOriginal: () => 'original disk RESTORED',
  refused: () => 'exits permanently because it runs from a copied disk',
  stopping: () => 'begins a graceful shutdown',
  stopped: () => 'has stopped',
  pause: () => 'PAUSED',
  resume: () => 'resumed',
  send: (to: number, type: number, ...of: number[]) => `sends ${message(type, of)} to ${who(to)}`,
  receive: (from: number, type: number, ...of: number[]) => `receives ${message(type, of)} from ${who(from)}`,
  lost: (to: number, type: number, ...of: number[]) => `LOST ${message(type, of)} to ${who(to)}`,
  repeated: (to: number, type: number, ...of: number[]) => `duplicates ${message(type, of)} to ${who(to)}`,
  role: (role: number, term: number, leader: number) =>
    `is ${ROLES[role]} of term ${term}, leader ${leader === 0 ? 'unknown' : who(leader)}`,
  elected: (term: number) => `becomes LEADER of term ${term}`,
  steppedDown: (term: number) => `steps down in term ${term}`,
  write: (entries: number, last: number) => `writes ${entries} entries, up to ${last}`,
  written: (last: number) => `has written up to ${last}`,
  apply: (index: number, term: number, crc: number) => `applies ${index}/${term} (${hex(crc)})`,
  digest: (index: number, digest: number) => `table digest at index ${index}: ${hex(digest)}`,
  snapshot: (index: number) => `took a snapshot at index ${index}`,
  request: (client: number, action: number, transaction: number) =>
    `request from client ${client}: ${ACTIONS[action]} #${transaction}`,
  answer: (client: number, action: number, transaction: number, applied: number) =>
    `response to client ${client}: ${ACTIONS[action]} #${transaction} at index ${applied}`,
  diskFault: (fault: number) => `disk: ${DISK_FAULTS[fault]}`,
  diskPace: (syncMs: number) => `disk: a sync takes ${syncMs} ms`,
  jumpClock: (ms: number) => `clock jumps ${ms} ms`,
  rate: (ppm: number) => `clock drifts by ${ppm} ppm`,
  broken: (to: number, channel: number) => `connection ${channel} to ${who(to)} broke`,
  connected: (to: number, channel: number) => `connection ${channel} to ${who(to)} reestablished`,
  change: (what: number) => `receives a request to ${CHANGES[what]} members`,
  raise: (clusterVersion: number) => `proposes cluster version ${clusterVersion}`,
  restore: (chunks: number) => `restores a backup of ${chunks} torrents`,
  members: (...voters: number[]) => `voters are now ${voters.map(who).join(' ')}`,
  joins: (startCount: number) => `requests to join as a new replica${startCount > 1 ? ' again' : ''}`,
  cut: (to: number) => `link to ${who(to)} CUT`,
  restoreLink: (to: number) => `link to ${who(to)} restored`,
  stallLink: (to: number, ms: number) => `link to ${who(to)} stalled for ${ms} ms`,
  networkConditions: (loss: number, repeat: number, reorder: number, jitter: number) =>
    `network conditions: loss ${loss} %, duplication ${repeat} %, reordering ${reorder} %, jitter ${jitter} ms`,
  heal: () => 'all faults are cleared',
  recovered: () => 'recovered: all members serve requests and have equal tables',
} as const
export type EventKind = keyof typeof EVENTS

const KINDS = Object.keys(EVENTS) as EventKind[]
const NUMBERS = Object.fromEntries(KINDS.map((kind, i) => [kind, i])) as Record<EventKind, number>
export const ROLES = ['follower', 'candidate', 'leader', 'pre-candidate'] as const
export const DISK_FAULTS = ['none', 'full', 'fails', 'fails-but-lands'] as const
const CHANGES = ['add', 'promote', 'demote', 'remove', 'transfer leadership among'] as const
const ACTIONS = ['connect', 'announce', 'scrape', 'error'] as const
/** First type number of non-Raft messages. */
export const FIRST_NON_RAFT_TYPE = 100
const NON_RAFT_NAMES = [
  'Batch',
  'Notice',
  'Keepalive',
  'Stream',
  'Question',
  'Answer',
  'Refusal',
  'StreamAck',
  'Ping',
] as const
/** Number of events kept per member. */
const EVENTS_PER_MEMBER = 60
const MAX_EVENT_NUMBERS = 6

const who = (member: number): string => `m${member}`
const hex = (n: number): string => (n >>> 0).toString(16).padStart(8, '0')
const message = (type: number, [term, index, entries]: number[]): string => {
  const name = type >= FIRST_NON_RAFT_TYPE ? NON_RAFT_NAMES[type - FIRST_NON_RAFT_TYPE] : MESSAGE_TYPES[type]
  return `${name} term=${term} at=${index}${entries! > 0 ? ` entries=${entries}` : ''}`
}

type Note = readonly [time: number, member: number, kind: EventKind, numbers: readonly number[]]

export class Trace {
  /** Hash of all events so far. */
  hash = 0x811c9dc5 | 0
  events = 0
  readonly counts = new Map<EventKind, number>()
  private readonly now: () => number
  private readonly print: ((line: string) => void) | null
  private readonly retained: Note[][] = []

  constructor(now: () => number, print: ((line: string) => void) | null) {
    this.now = now
    this.print = print
  }

  /** Records an event. Member 0 is the simulator itself. */
  note(member: number, kind: EventKind, ...numbers: number[]): void {
    const time = this.now()
    let h = this.hash
    h = Math.imul(h ^ Math.floor(time * 1024), 0x01000193)
    h = Math.imul(h ^ (member * 64 + NUMBERS[kind]), 0x01000193)
    for (const n of numbers) h = Math.imul(h ^ (n | 0), 0x01000193)
    this.hash = h ^ (h >>> 15)
    this.events++
    this.counts.set(kind, (this.counts.get(kind) ?? 0) + 1)
    const of = (this.retained[member] ??= [])
    const note: Note = [time, member, kind, numbers.length > MAX_EVENT_NUMBERS ? numbers.slice(0, 6) : numbers]
    of.push(note)
    if (of.length > 2 * EVENTS_PER_MEMBER) of.splice(0, EVENTS_PER_MEMBER)
    this.print?.(line(note))
  }

  /** Returns the latest events of all members and the simulator, in time order. */
  last(): string[] {
    const notes = this.retained.flatMap((of) => of.slice(-EVENTS_PER_MEMBER))
    return notes.sort((a, b) => a[0] - b[0]).map(line)
  }
}

const line = ([time, member, kind, numbers]: Note): string => {
  const format = EVENTS[kind] as (...n: readonly number[]) => string
  return `${(time / 1000).toFixed(6).padStart(12)} s  ${member === 0 ? '--' : who(member)}  ${format(...numbers)}`
}
