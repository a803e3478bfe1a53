// Holds the current pairing code. A code can be used once and expires after two minutes. Each client has its
// own five attempts, so that it cannot use up those of another.

import { randomBytes } from 'node:crypto'
import {
  createPairingCode,
  PAIRING_CODE_LENGTH,
  type PairingRefusal,
  readPairingCode,
} from '@skep/wire/agent/pairing.ts'
import { secretsEqual } from './secrets.ts'

/** Lifetime of a pairing code, in milliseconds. */
const PAIRING_CODE_TTL_MS = 2 * 60_000
const MAX_ATTEMPTS_PER_CLIENT = 5
/**
 * Input counts as an attempt only if it starts with this many characters of the code. Random guesses
 * therefore rarely use up the attempts of a user who shares the address, as all clients of a proxy do.
 */
const PREFIX_LENGTH = 2
/**
 * Maximum number of attempts of all clients. A code has 30 bits after its prefix, so these attempts succeed
 * with a probability below one in three million.
 */
const MAX_ATTEMPTS_PER_CODE = 300
/** Number of earlier codes that are recognized as replaced. */
const MAX_REPLACED_CODES = 16

/** A pairing code. `issuerDeviceName` is the device that requested it, or null for the local user. */
type IssuedCode = {
  readonly code: string
  readonly issuerDeviceName: string | null
  readonly expiresAt: number
}

export class PairingCodeState {
  private issuedCode: IssuedCode | null = null
  /** The network of each counted attempt at the current code. */
  private attempts: string[] = []
  private isRedeemed = false
  private replacedCodes: string[] = []

  /** Issues a new code and invalidates the previous one. `expiresAt` is in Unix milliseconds. */
  issueCode(issuerDeviceName: string | null, nowMs: number): IssuedCode {
    if (this.issuedCode !== null)
      this.replacedCodes = [...this.replacedCodes, this.issuedCode.code].slice(-MAX_REPLACED_CODES)
    this.issuedCode = {
      code: createPairingCode(randomBytes(PAIRING_CODE_LENGTH)),
      issuerDeviceName,
      expiresAt: nowMs + PAIRING_CODE_TTL_MS,
    }
    this.attempts = []
    this.isRedeemed = false
    return this.issuedCode
  }

  /** Redeems a code. `network` identifies the client. */
  redeemCode(
    input: string,
    network: string,
    nowMs: number,
  ): { readonly issuerDeviceName: string | null } | PairingRefusal {
    const { issuedCode } = this
    const code = readPairingCode(input) ?? ''
    if (this.replacedCodes.includes(code)) return 'replaced'
    if (issuedCode === null || !code.startsWith(issuedCode.code.slice(0, PREFIX_LENGTH))) return 'wrong'
    if (!this.tryCountAttempt(network)) return 'tries'
    if (!secretsEqual(code, issuedCode.code)) return 'wrong'
    if (this.isRedeemed) return 'used'
    if (nowMs >= issuedCode.expiresAt) return 'late'
    this.isRedeemed = true
    return { issuerDeviceName: issuedCode.issuerDeviceName }
  }

  /** Counts an attempt. Returns false if the client has none left. */
  private tryCountAttempt(network: string): boolean {
    const own = this.attempts.filter((other) => other === network)
    if (own.length >= MAX_ATTEMPTS_PER_CLIENT || this.attempts.length >= MAX_ATTEMPTS_PER_CODE) return false
    this.attempts.push(network)
    return true
  }

  /** Invalidates the current code if the given device issued it. Called when that device is revoked. */
  invalidateIssuedBy(issuedBy: string): void {
    if (this.issuedCode?.issuerDeviceName === issuedBy) this.issuedCode = null
  }
}
