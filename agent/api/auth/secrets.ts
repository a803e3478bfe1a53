// Hashing and constant-time comparison of secrets.

import { hash, timingSafeEqual } from 'node:crypto'

function sha256(text: string): Buffer {
  return hash('sha256', text, 'buffer')
}

export function secretsEqual(a: string, b: string): boolean {
  return timingSafeEqual(sha256(a), sha256(b))
}

/** Returns the SHA-256 of `secret` in base64url (43 characters). */
export function hashSecret(secret: string): string {
  return sha256(secret).toString('base64url')
}
