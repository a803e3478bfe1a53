// The login sessions of the qBittorrent Web API. The time is an argument.

import { randomBytes } from 'node:crypto'
import type { Principal } from '../auth/devices.ts'
import { hashSecret } from '../auth/secrets.ts'

/** A session ends after this long without a request, as in qBittorrent. */
const SESSION_IDLE_TIMEOUT_MS = 3_600_000
/** A further login ends the least recently used session of the same user or device. */
const MAX_SESSIONS_PER_PRINCIPAL = 100

export class LoginSessions {
  /** By the hash of the session ID, least recently used first. */
  private readonly sessions = new Map<string, { readonly principal: Principal; readonly usedAtMs: number }>()

  /** Starts a session and returns its ID. */
  open(principal: Principal, nowMs: number): string {
    const own: string[] = []
    for (const [key, session] of this.sessions)
      if (nowMs - session.usedAtMs > SESSION_IDLE_TIMEOUT_MS) this.sessions.delete(key)
      else if (session.principal === principal) own.push(key)
    if (own.length >= MAX_SESSIONS_PER_PRINCIPAL) this.sessions.delete(own[0]!)
    const id = randomBytes(16).toString('hex')
    this.sessions.set(hashSecret(id), { principal, usedAtMs: nowMs })
    return id
  }

  /** Returns the session's user or device. Returns null if the session has ended or the device is revoked. */
  use(id: string, nowMs: number): Principal | null {
    const key = hashSecret(id)
    const session = this.sessions.get(key)
    this.sessions.delete(key)
    if (session === undefined || nowMs - session.usedAtMs > SESSION_IDLE_TIMEOUT_MS) return null
    if (session.principal.revokedSignal.aborted) return null
    this.sessions.set(key, { ...session, usedAtMs: nowMs })
    return session.principal
  }

  close(id: string): void {
    this.sessions.delete(hashSecret(id))
  }
}
