// Hashing and constant-time comparison of secrets.

import { hash, timingSafeEqual } from 'node:crypto'

const sha256 = (text: string): Buffer => hash('sha256', text, 'buffer')

export const secretsEqual = (a: string, b: string): boolean => timingSafeEqual(sha256(a), sha256(b))

/** Returns the SHA-256 of `secret` in base64url (43 characters). */
export const hashSecret = (secret: string): string => sha256(secret).toString('base64url')
