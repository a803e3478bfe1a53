// Holds the current pairing code. A code can be used once and expires after two minutes. Each client has its
// own five attempts, so that it cannot use up those of another (docs/decisions/0034-fair-shares.md).

import { randomBytes } from 'node:crypto'
import { NAMEPLATE_LENGTH } from '@skep/wire/agent/agent-relay.ts'
import {
  createPairingCode,
  PAIRING_CODE_LENGTH,
  type PairingRefusal,
  readPairingCode,
} from '@skep/wire/agent/pairing.ts'
import { secretsEqual } from './secrets.ts'

/** Lifetime of a pairing code, in milliseconds. */
export const PAIRING_CODE_TTL_MS = 2 * 60_000
const MAX_ATTEMPTS_PER_CLIENT = 5
/**
 * Maximum number of attempts of all clients on one route. A code has 30 secret bits, so the attempts on all
 * three routes together succeed with a probability below one in a million.
 */
const MAX_ATTEMPTS_PER_ROUTE = 300

/** A client that tries a pairing code. */
export type PairingClient = {
  /** How the client reached the agent: at the control port, or through the relay by key or by code prefix. */
  readonly route: 'direct' | 'relayKey' | 'relayPrefix'
  /** A key for the client's IPv4 address or IPv6 /64. It is '' if the relay does not report it. */
  readonly network: string
}

/** A pairing code. `issuerDeviceName` is the device that requested it, or null for the local user. */
type IssuedCode = {
  readonly code: string
  readonly issuerDeviceName: string | null
  readonly expiresAt: number
}

export class PairingCodeState {
  private issuedCode: IssuedCode | null = null
  /** The client of each counted attempt at the current code. */
  private attempts: PairingClient[] = []
  private isRedeemed = false

  /** Issues a new code and invalidates the previous one. `expiresAt` is in Unix milliseconds. */
  issueCode(issuerDeviceName: string | null, nowMs: number): IssuedCode {
    this.issuedCode = {
      code: createPairingCode(randomBytes(PAIRING_CODE_LENGTH)),
      issuerDeviceName,
      expiresAt: nowMs + PAIRING_CODE_TTL_MS,
    }
    this.attempts = []
    this.isRedeemed = false
    return this.issuedCode
  }

  /** Redeems a code. `client` is null if `beginHandshake` has counted the attempt. */
  redeemCode(
    input: string,
    client: PairingClient | null,
    nowMs: number,
  ): { readonly issuerDeviceName: string | null } | PairingRefusal {
    const { issuedCode } = this
    const code = readPairingCode(input) ?? ''
    // The public prefix identifies a code, as it does at the relay. Input with another prefix is not an
    // attempt at this code.
    if (issuedCode === null || !code.startsWith(issuedCode.code.slice(0, NAMEPLATE_LENGTH))) return 'wrong'
    if (client !== null && !this.tryCountAttempt(client)) return 'tries'
    if (!secretsEqual(code, issuedCode.code)) return 'wrong'
    if (this.isRedeemed) return 'used'
    if (nowMs >= issuedCode.expiresAt) return 'late'
    this.isRedeemed = true
    return { issuerDeviceName: issuedCode.issuerDeviceName }
  }

  /**
   * Returns the code for a CPace handshake, or the reason for rejecting the client. The attempt is counted
   * now, because a client could otherwise test many codes in concurrent handshakes.
   */
  beginHandshake(
    client: PairingClient,
    nowMs: number,
  ): { readonly code: string } | { readonly refused: PairingRefusal } {
    const { issuedCode } = this
    if (issuedCode === null) return { refused: 'wrong' }
    if (this.isRedeemed) return { refused: 'used' }
    if (nowMs >= issuedCode.expiresAt) return { refused: 'late' }
    return this.tryCountAttempt(client) ? { code: issuedCode.code } : { refused: 'tries' }
  }

  /** Counts an attempt. Returns false if the client has none left. */
  private tryCountAttempt(client: PairingClient): boolean {
    const onRoute = this.attempts.filter(({ route }) => route === client.route)
    const own = onRoute.filter(({ network }) => network === client.network)
    if (own.length >= MAX_ATTEMPTS_PER_CLIENT || onRoute.length >= MAX_ATTEMPTS_PER_ROUTE) return false
    this.attempts.push(client)
    return true
  }

  /** Invalidates the current code if the given device issued it. Called when that device is revoked. */
  invalidateIssuedBy(issuedBy: string): void {
    if (this.issuedCode?.issuerDeviceName === issuedBy) this.issuedCode = null
  }
}
