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
const REMOTE_SESSION_RETENTION_MS = 3 * SESSION_LIFETIME_MS
/** Another replica's sidecar is forgotten after this long without a message from it. */
export const NEIGHBOR_TIMEOUT_MS = 7000
const MAX_REMOTE_SESSIONS = 256
/** Size of the anti-replay window, which bounds reordering. */
const REPLAY_WINDOW_SIZE = 32

type RemoteSidecarSession = { highestMessageCounter: number; replayWindowBitmap: number; lastSeenMs: number }

/**
 * Result of receiving a message:
 * - `new`: accepted, from a new neighbor.
 * - `known`: accepted, from a known neighbor.
 * - `duplicate`: a duplicate, or too old.
 * - `unproven`: it does not echo our session, so the sender has not heard us yet or it is a replay. Send a
 *   message soon.
 * - `own`: our own message, looped back.
 */
export type NeighborMessageResult = 'new' | 'known' | 'duplicate' | 'unproven' | 'own'

export class NeighborTable {
  private readonly createSessionId: () => string
  private readonly remoteSessionsById = new Map<string, RemoteSidecarSession>()
  private readonly neighborsByName = new Map<
    string,
    { readonly neighbor: Neighbor; readonly lastSeenMs: number }
  >()
  private ownSessionId = ''
  private previousOwnSessionId = ''
  private ownSessionStartedAtMs = Number.NEGATIVE_INFINITY
  private sentMessageCounter = 0

  /** `createSessionId` returns 16 random hexadecimal digits. */
  constructor(createSessionId: () => string) {
    this.createSessionId = createSessionId
  }

  /** Returns the replay protection fields of this sidecar's next message: session IDs and a counter. */
  nextReplayFields(nowMs: number): Pick<NeighborMessage, 'session' | 'counter' | 'seenSessions'> {
    if (nowMs - this.ownSessionStartedAtMs >= SESSION_LIFETIME_MS) {
      this.previousOwnSessionId = this.ownSessionId
      this.ownSessionId = this.createSessionId()
      this.ownSessionStartedAtMs = nowMs
      this.sentMessageCounter = 0
    }
    const heardSessions = [...this.remoteSessionsById]
      .filter(([, { lastSeenMs }]) => nowMs - lastSeenMs < NEIGHBOR_TIMEOUT_MS)
      .map(([session]) => session)
    return {
      session: this.ownSessionId,
      counter: ++this.sentMessageCounter,
      seenSessions: heardSessions.slice(-MAX_SEEN_SESSIONS),
    }
  }

  receive(
    { neighbor: neighborNamed, session, counter, seenSessions }: NeighborMessage,
    nowMs: number,
  ): NeighborMessageResult {
    if (session === this.ownSessionId || session === this.previousOwnSessionId) return 'own'
    if (!this.acceptIfNotReplayed(session, counter, nowMs)) return 'duplicate'
    if (
      !seenSessions.includes(this.ownSessionId) &&
      (this.previousOwnSessionId === '' || !seenSessions.includes(this.previousOwnSessionId))
    )
      return 'unproven'
    const known = this.neighborsByName.has(neighborNamed.name)
    this.neighborsByName.set(neighborNamed.name, { neighbor: neighborNamed, lastSeenMs: nowMs })
    return known ? 'known' : 'new'
  }

  get neighborCount(): number {
    return this.neighborsByName.size
  }

  /** Returns the replicas whose sidecars were heard recently, sorted by name. */
  liveNeighbors(nowMs: number): Neighbor[] {
    for (const [name, { lastSeenMs }] of this.neighborsByName)
      if (nowMs - lastSeenMs >= NEIGHBOR_TIMEOUT_MS) this.neighborsByName.delete(name)
    return [...this.neighborsByName.values()]
      .map(({ neighbor: neighborNamed }) => neighborNamed)
      .sort((a, b) => (a.name < b.name ? -1 : 1))
  }

  /**
   * Anti-replay check (RFC 4303, section 3.4.3). Returns true, and records the counter, if it is new. Bit i
   * of the window's bitmap stands for the highest counter minus i.
   */
  private acceptIfNotReplayed(name: string, counter: number, nowMs: number): boolean {
    const session = this.remoteSessionsById.get(name) ?? this.trackSession(name, nowMs)
    if (session === null) return false
    const ahead = counter - session.highestMessageCounter
    if (ahead <= -REPLAY_WINDOW_SIZE || (ahead <= 0 && ((session.replayWindowBitmap >>> -ahead) & 1) === 1))
      return false
    if (ahead > 0) {
      session.replayWindowBitmap = ahead >= REPLAY_WINDOW_SIZE ? 1 : (session.replayWindowBitmap << ahead) | 1
      session.highestMessageCounter = counter
    } else session.replayWindowBitmap |= 1 << -ahead
    session.lastSeenMs = nowMs
    return true
  }

  /** Starts tracking another sidecar's session. Returns null if MAX_REMOTE_SESSIONS are already tracked. */
  private trackSession(name: string, nowMs: number): RemoteSidecarSession | null {
    if (this.remoteSessionsById.size >= MAX_REMOTE_SESSIONS)
      for (const [old, { lastSeenMs }] of this.remoteSessionsById)
        if (nowMs - lastSeenMs >= REMOTE_SESSION_RETENTION_MS) this.remoteSessionsById.delete(old)
    if (this.remoteSessionsById.size >= MAX_REMOTE_SESSIONS) return null
    const session = { highestMessageCounter: 0, replayWindowBitmap: 1, lastSeenMs: nowMs }
    this.remoteSessionsById.set(name, session)
    return session
  }
}
