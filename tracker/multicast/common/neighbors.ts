// Tracks which replicas have a sidecar on this link, from the sidecars' messages. It does no I/O. Duplicates
// are rejected with a counter and a sliding window per session. Replays are rejected because a sender must
// echo this sidecar's session ID, which changes every minute. The number of sessions is bounded.

import { MAX_SEEN_SESSIONS, type Neighbor, type NeighborMessage } from '@skep/wire/tracker/neighbor.ts'

/** Lifetime of this sidecar's session ID. The previous one also stays valid. */
const SESSION_MS = 60_000
/**
 * How long other sessions are remembered. This exceeds the time in which a replay could still echo a valid
 * session ID.
 */
const REMEMBERED_MS = 3 * SESSION_MS
/** A neighbor expires after this long without a message. */
export const GONE_MS = 7000
const MAX_SESSIONS = 256
/** Size of the anti-replay window, which bounds reordering. */
const WINDOW = 32

type Session = { highest: number; seen: number; heardMs: number }

/**
 * Result of receiving a message:
 * - `new`: accepted, from a new neighbor.
 * - `known`: accepted, from a known neighbor.
 * - `again`: a duplicate, or too old.
 * - `unproven`: it does not echo our session, so the sender has not heard us yet or it is a replay. Send a
 *   message soon.
 * - `own`: our own message, looped back.
 */
export type NeighborResult = 'new' | 'known' | 'again' | 'unproven' | 'own'

export class Neighbours {
  private readonly makeSession: () => string
  private readonly sessions = new Map<string, Session>()
  private readonly neighbours = new Map<string, { readonly neighbour: Neighbor; readonly heardMs: number }>()
  private own = ''
  private before = ''
  private ownSinceMs = Number.NEGATIVE_INFINITY
  private counter = 0

  /** `makeSession` returns 16 random hexadecimal digits. */
  constructor(makeSession: () => string) {
    this.makeSession = makeSession
  }

  /** Returns the session fields for the next outgoing message. */
  speak(nowMs: number): Pick<NeighborMessage, 'session' | 'counter' | 'seenSessions'> {
    if (nowMs - this.ownSinceMs >= SESSION_MS) {
      this.before = this.own
      this.own = this.makeSession()
      this.ownSinceMs = nowMs
      this.counter = 0
    }
    const heard = [...this.sessions]
      .filter(([, { heardMs }]) => nowMs - heardMs < GONE_MS)
      .map(([session]) => session)
    return { session: this.own, counter: ++this.counter, seenSessions: heard.slice(-MAX_SEEN_SESSIONS) }
  }

  take({ neighbor, session, counter, seenSessions }: NeighborMessage, nowMs: number): NeighborResult {
    if (session === this.own || session === this.before) return 'own'
    if (!this.isFirst(session, counter, nowMs)) return 'again'
    if (!seenSessions.includes(this.own) && (this.before === '' || !seenSessions.includes(this.before))) return 'unproven'
    const known = this.neighbours.has(neighbor.name)
    this.neighbours.set(neighbor.name, { neighbour: neighbor, heardMs: nowMs })
    return known ? 'known' : 'new'
  }

  get size(): number {
    return this.neighbours.size
  }

  /** Returns the current neighbors, sorted by name. */
  now(nowMs: number): Neighbor[] {
    for (const [name, { heardMs }] of this.neighbours)
      if (nowMs - heardMs >= GONE_MS) this.neighbours.delete(name)
    return [...this.neighbours.values()]
      .map(({ neighbour }) => neighbour)
      .sort((a, b) => (a.name < b.name ? -1 : 1))
  }

  /** Anti-replay check (RFC 4303, section 3.4.3). Bit i of `seen` stands for the counter `highest` - i. */
  private isFirst(name: string, counter: number, nowMs: number): boolean {
    const session = this.sessions.get(name) ?? this.remember(name, nowMs)
    if (session === null) return false
    const ahead = counter - session.highest
    if (ahead <= -WINDOW || (ahead <= 0 && ((session.seen >>> -ahead) & 1) === 1)) return false
    if (ahead > 0) {
      session.seen = ahead >= WINDOW ? 1 : (session.seen << ahead) | 1
      session.highest = counter
    } else session.seen |= 1 << -ahead
    session.heardMs = nowMs
    return true
  }

  /** Starts tracking a session. Returns null if the table is full. */
  private remember(name: string, nowMs: number): Session | null {
    if (this.sessions.size >= MAX_SESSIONS)
      for (const [old, { heardMs }] of this.sessions)
        if (nowMs - heardMs >= REMEMBERED_MS) this.sessions.delete(old)
    if (this.sessions.size >= MAX_SESSIONS) return null
    const session = { highest: 0, seen: 1, heardMs: nowMs }
    this.sessions.set(name, session)
    return session
  }
}
