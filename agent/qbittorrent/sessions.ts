// The login sessions of the qBittorrent Web API, and the count of failed logins. The time is an argument.

import { randomBytes } from 'node:crypto'
import { ipNetworkKeyOf } from '@skep/cli/limits/handshake-limits.ts'
import type { Principal } from '../api/auth/devices.ts'
import { hashSecret } from '../api/auth/secrets.ts'

/** A session ends after this long without a request, as in qBittorrent. */
const SESSION_IDLE_TIMEOUT_MS = 3_600_000
/** A further login ends the least recently used session of the same user or device. */
const MAX_SESSIONS_PER_PRINCIPAL = 100
const MAX_FAILED_LOGINS = 5
/** The failed logins of a network are forgotten after this long without another one. */
const FAILED_LOGIN_MEMORY_MS = 60_000
const MAX_REMEMBERED_NETWORKS = 1000

export class LoginSessions {
  /** By the hash of the session ID, least recently used first. */
  private readonly sessions = new Map<string, { readonly principal: Principal; readonly usedAtMs: number }>()
  private readonly failuresByNetwork = new Map<string, { readonly count: number; readonly atMs: number }>()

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

  /** Counts a wrong password or token. Returns true if the address's network is over the rate limit. */
  recordFailure(address: string, nowMs: number): boolean {
    const network = ipNetworkKeyOf(address)
    const last = this.failuresByNetwork.get(network)
    const count = last !== undefined && nowMs - last.atMs < FAILED_LOGIN_MEMORY_MS ? last.count + 1 : 1
    this.failuresByNetwork.delete(network)
    this.failuresByNetwork.set(network, { count, atMs: nowMs })
    if (this.failuresByNetwork.size > MAX_REMEMBERED_NETWORKS)
      this.failuresByNetwork.delete(this.failuresByNetwork.keys().next().value!)
    return count > MAX_FAILED_LOGINS
  }
}
