// Holds the current pairing code. A code can be used once, expires after two minutes and is disabled after
// five wrong attempts. Only a client that presents the correct code learns that it is used or expired.

import { randomBytes } from 'node:crypto'
import {
  createPairingCode,
  PAIRING_CODE_LENGTH,
  type PairingRefusal,
  readPairingCode,
} from '@skep/wire/agent/pairing.ts'
import { secretsEqual } from './secrets.ts'

/** Lifetime of a pairing code, in milliseconds. */
export const PAIRING_CODE_TTL_MS = 2 * 60_000
/** A pairing code has 40 bits of entropy, so five guesses succeed with a probability of about 2^-37. */
const MAX_FAILED_ATTEMPTS = 5

/** A pairing code. `issuerDeviceName` is the device that requested it, or null for the local user. */
type IssuedCode = {
  readonly code: string
  readonly issuerDeviceName: string | null
  readonly expiresAt: number
}

export class PairingCodeState {
  private issuedCode: IssuedCode | null = null
  private failedAttemptCount = 0
  private isRedeemed = false

  /** Issues a new code and invalidates the previous one. `expiresAt` is in Unix milliseconds. */
  issueCode(issuerDeviceName: string | null, nowMs: number): IssuedCode {
    this.issuedCode = {
      code: createPairingCode(randomBytes(PAIRING_CODE_LENGTH)),
      issuerDeviceName,
      expiresAt: nowMs + PAIRING_CODE_TTL_MS,
    }
    this.failedAttemptCount = 0
    this.isRedeemed = false
    return this.issuedCode
  }

  redeemCode(input: string, nowMs: number): { readonly issuerDeviceName: string | null } | PairingRefusal {
    const { issuedCode } = this
    if (issuedCode === null) return 'wrong'
    if (this.failedAttemptCount >= MAX_FAILED_ATTEMPTS) return 'tries'
    if (!secretsEqual(readPairingCode(input) ?? '', issuedCode.code)) {
      this.failedAttemptCount++
      return 'wrong'
    }
    if (this.isRedeemed) return 'used'
    if (nowMs >= issuedCode.expiresAt) return 'late'
    this.isRedeemed = true
    return { issuerDeviceName: issuedCode.issuerDeviceName }
  }

  /**
   * Returns the currently valid code, or the reason why there is none. Used for CPace, where the client
   * proves that it knows the code without sending it.
   */
  currentCode(nowMs: number): { readonly code: string } | { readonly refused: PairingRefusal } {
    const { issuedCode } = this
    if (issuedCode === null) return { refused: 'wrong' }
    if (this.failedAttemptCount >= MAX_FAILED_ATTEMPTS) return { refused: 'tries' }
    if (this.isRedeemed) return { refused: 'used' }
    return nowMs >= issuedCode.expiresAt ? { refused: 'late' } : { code: issuedCode.code }
  }

  /** Invalidates the current code if the given device issued it. Called when that device is revoked. */
  invalidateIssuedBy(issuedBy: string): void {
    if (this.issuedCode?.issuerDeviceName === issuedBy) this.issuedCode = null
  }
}
