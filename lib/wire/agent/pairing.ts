// The pairing protocol. A browser exchanges a short-lived, single-use code for its own device token by
// POSTing a `PairingRequest` as JSON. The code is typed in or arrives in the URL fragment, which is never
// sent to a server. This module also runs in browsers.

export const PAIRING_PATH = '/pair'
export const PAIRING_CODE_LENGTH = 8
const MAX_NAME_LENGTH = 64
/** Matches an access token, which is longer than any pairing code. */
export const TOKEN_PATTERN = /^[\w-]{32,128}$/

/** Crockford's Base32, which omits letters that look like digits or tend to form words. */
const CROCKFORD_BASE32 = '0123456789ABCDEFGHJKMNPQRSTVWXYZ'

export type PairingRequest = {
  readonly code: string
  /** The device's display name. */
  readonly name: string
  /** The browser's existing token, if any, so that it stays the same device. */
  readonly token: string | null
}

/**
 * `wrong`: no such code. `late`: expired. `used`: already redeemed. `tries`: this client has made too many
 * attempts. `replaced`: a newer code was issued.
 */
export type PairingRefusal = 'wrong' | 'late' | 'used' | 'tries' | 'replaced'
export type PairingReply =
  { readonly token: string; readonly name: string } | { readonly refused: PairingRefusal }

/** Creates a code from `PAIRING_CODE_LENGTH` random bytes. */
export function createPairingCode(random: Uint8Array): string {
  return Array.from(random, (byte) => CROCKFORD_BASE32[byte % CROCKFORD_BASE32.length]).join('')
}

/**
 * Normalizes a typed code. It ignores case, spaces and hyphens, and reads O as 0 and I or L as 1. Returns
 * null if it is invalid.
 */
export function readPairingCode(text: string): string | null {
  const code = text.toUpperCase().replaceAll(/[\s-]/g, '').replaceAll('O', '0').replaceAll(/[IL]/g, '1')
  return code.length === PAIRING_CODE_LENGTH &&
    [...code].every((character) => CROCKFORD_BASE32.includes(character))
    ? code
    : null
}

/** Formats a code for display, in two groups. */
export function formatPairingCode(code: string): string {
  return `${code.slice(0, 4)}-${code.slice(4)}`
}

/** Returns the origin and the path prefix of a web UI's URL, without a final slash. */
export function baseUrlOf({ origin, pathname }: URL): string {
  return origin + pathname.replace(/\/$/, '')
}

/** True if another device cannot open the URL. */
export function isLoopbackUrl(url: string): boolean {
  return /^\w+:\/\/(localhost|127\.[\d.]+|\[::1\])([:/]|$)/i.test(url)
}

/** Returns the pairing URL for a base URL such as `http://192.0.2.1:5550`. */
export function pairingUrl(baseUrl: string, code: string): string {
  return `${baseUrl}/#pair=${code}`
}

/** Parses a pairing request. Returns null if it is invalid, and never throws. */
export function readPairingRequest(text: string): PairingRequest | null {
  let raw: unknown
  try {
    raw = JSON.parse(text)
  } catch {
    return null
  }
  if (typeof raw !== 'object' || raw === null) return null
  const { code, name, token = null } = raw as Record<string, unknown>
  if (typeof code !== 'string' || typeof name !== 'string') return null
  if (token !== null && (typeof token !== 'string' || !TOKEN_PATTERN.test(token))) return null
  // Strip control characters, because the name is displayed in terminals and the web UI.
  const printable = name.replaceAll(/\p{C}|\p{Zl}|\p{Zp}/gu, '').trim()
  return { code, token, name: [...printable].slice(0, MAX_NAME_LENGTH).join('').trim() }
}
