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
/** A code has 40 bits of entropy, so five guesses succeed with a probability of about 2^-37. */
const MAX_FAILED_ATTEMPTS = 5

/** `issuedBy` is the device that requested the code, or null for the local user. */
type IssuedCode = { readonly code: string; readonly issuedBy: string | null; readonly expiresAt: number }

export class Pairing {
  private offer: IssuedCode | null = null
  private failedAttempts = 0
  private isRedeemed = false

  /** Issues a new code and invalidates the previous one. `expiresAt` is in Unix milliseconds. */
  issueCode(issuedBy: string | null, nowMs: number): IssuedCode {
    this.offer = {
      code: createPairingCode(randomBytes(PAIRING_CODE_LENGTH)),
      issuedBy,
      expiresAt: nowMs + PAIRING_CODE_TTL_MS,
    }
    this.failedAttempts = 0
    this.isRedeemed = false
    return this.offer
  }

  redeem(input: string, nowMs: number): { readonly issuedBy: string | null } | PairingRefusal {
    const { offer } = this
    if (offer === null) return 'wrong'
    if (this.failedAttempts >= MAX_FAILED_ATTEMPTS) return 'tries'
    if (!secretsEqual(readPairingCode(input) ?? '', offer.code)) {
      this.failedAttempts++
      return 'wrong'
    }
    if (this.isRedeemed) return 'used'
    if (nowMs >= offer.expiresAt) return 'late'
    this.isRedeemed = true
    return { issuedBy: offer.issuedBy }
  }

  /**
   * Returns the currently valid code, or the reason why there is none. Used for CPace, where the client
   * proves that it knows the code without sending it.
   */
  currentCode(nowMs: number): { readonly code: string } | { readonly refused: PairingRefusal } {
    const { offer } = this
    if (offer === null) return { refused: 'wrong' }
    if (this.failedAttempts >= MAX_FAILED_ATTEMPTS) return { refused: 'tries' }
    if (this.isRedeemed) return { refused: 'used' }
    return nowMs >= offer.expiresAt ? { refused: 'late' } : { code: offer.code }
  }

  /** Invalidates the current code if the given device issued it. Called when that device is revoked. */
  invalidateIssuedBy(issuedBy: string): void {
    if (this.offer?.issuedBy === issuedBy) this.offer = null
  }
}
