// Tracks which replicas have a sidecar on this link, from the sidecars' messages. It does no I/O. Duplicates
// are rejected with a counter and a sliding window per session. Replays are rejected because a sender must
// echo this sidecar's session ID, which changes every minute. The number of sessions is bounded.

import { MAX_SEEN_SESSIONS, type Neighbor, type NeighborMessage } from '@skep/wire/tracker/neighbor.ts'

/** Lifetime of this sidecar's session ID. The previous one also stays valid. */
const SESSION_LIFETIME_MS = 60_000
/**
 * How long the session IDs of other sidecars are remembered. This exceeds the time in which a replay could
 * still echo a valid session ID.
 */
const SESSION_RETENTION_MS = 3 * SESSION_LIFETIME_MS
/** Another replica's sidecar is forgotten after this long without a message from it. */
export const NEIGHBOR_TIMEOUT_MS = 7000
const MAX_SESSIONS = 256
/** Size of the anti-replay window, which bounds reordering. */
const REPLAY_WINDOW_SIZE = 32

type Session = { highest: number; replayWindow: number; lastSeenMs: number }

/**
 * Result of receiving a message:
 * - `new`: accepted, from a new neighbor.
 * - `known`: accepted, from a known neighbor.
 * - `duplicate`: a duplicate, or too old.
 * - `unproven`: it does not echo our session, so the sender has not heard us yet or it is a replay. Send a
 *   message soon.
 * - `own`: our own message, looped back.
 */
export type NeighborResult = 'new' | 'known' | 'duplicate' | 'unproven' | 'own'

export class NeighborTable {
  private readonly createSessionId: () => string
  private readonly sessions = new Map<string, Session>()
  private readonly neighbors = new Map<string, { readonly neighbor: Neighbor; readonly lastSeenMs: number }>()
  private session = ''
  private previousSession = ''
  private sessionSinceMs = Number.NEGATIVE_INFINITY
  private counter = 0

  /** `createSessionId` returns 16 random hexadecimal digits. */
  constructor(createSessionId: () => string) {
    this.createSessionId = createSessionId
  }

  /** Returns the session fields for the next outgoing message. */
  nextSessionFields(nowMs: number): Pick<NeighborMessage, 'session' | 'counter' | 'seenSessions'> {
    if (nowMs - this.sessionSinceMs >= SESSION_LIFETIME_MS) {
      this.previousSession = this.session
      this.session = this.createSessionId()
      this.sessionSinceMs = nowMs
      this.counter = 0
    }
    const heardSessions = [...this.sessions]
      .filter(([, { lastSeenMs }]) => nowMs - lastSeenMs < NEIGHBOR_TIMEOUT_MS)
      .map(([session]) => session)
    return {
      session: this.session,
      counter: ++this.counter,
      seenSessions: heardSessions.slice(-MAX_SEEN_SESSIONS),
    }
  }

  receive({ neighbor, session, counter, seenSessions }: NeighborMessage, nowMs: number): NeighborResult {
    if (session === this.session || session === this.previousSession) return 'own'
    if (!this.checkReplayWindow(session, counter, nowMs)) return 'duplicate'
    if (
      !seenSessions.includes(this.session) &&
      (this.previousSession === '' || !seenSessions.includes(this.previousSession))
    )
      return 'unproven'
    const known = this.neighbors.has(neighbor.name)
    this.neighbors.set(neighbor.name, { neighbor, lastSeenMs: nowMs })
    return known ? 'known' : 'new'
  }

  get size(): number {
    return this.neighbors.size
  }

  /** Returns the current neighbors, sorted by name. */
  current(nowMs: number): Neighbor[] {
    for (const [name, { lastSeenMs }] of this.neighbors)
      if (nowMs - lastSeenMs >= NEIGHBOR_TIMEOUT_MS) this.neighbors.delete(name)
    return [...this.neighbors.values()]
      .map(({ neighbor }) => neighbor)
      .sort((a, b) => (a.name < b.name ? -1 : 1))
  }

  /**
   * Anti-replay check (RFC 4303, section 3.4.3). Bit i of `replayWindow` stands for the counter `highest` -
   * i.
   */
  private checkReplayWindow(name: string, counter: number, nowMs: number): boolean {
    const session = this.sessions.get(name) ?? this.trackSession(name, nowMs)
    if (session === null) return false
    const ahead = counter - session.highest
    if (ahead <= -REPLAY_WINDOW_SIZE || (ahead <= 0 && ((session.replayWindow >>> -ahead) & 1) === 1))
      return false
    if (ahead > 0) {
      session.replayWindow = ahead >= REPLAY_WINDOW_SIZE ? 1 : (session.replayWindow << ahead) | 1
      session.highest = counter
    } else session.replayWindow |= 1 << -ahead
    session.lastSeenMs = nowMs
    return true
  }

  /** Starts tracking a session. Returns null if the table is full. */
  private trackSession(name: string, nowMs: number): Session | null {
    if (this.sessions.size >= MAX_SESSIONS)
      for (const [old, { lastSeenMs }] of this.sessions)
        if (nowMs - lastSeenMs >= SESSION_RETENTION_MS) this.sessions.delete(old)
    if (this.sessions.size >= MAX_SESSIONS) return null
    const session = { highest: 0, replayWindow: 1, lastSeenMs: nowMs }
    this.sessions.set(name, session)
    return session
  }
}
