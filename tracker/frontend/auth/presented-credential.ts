// Parses the credential that a request presents: a passkey, a client key signature, or none. Each front end
// reuses one object, so parsing a passkey allocates nothing. authenticator.ts verifies the result.

import { NONCE_LENGTH, SIGNATURE_BYTES, SIGNATURE_LENGTH, signedCallData } from '@skep/wire/crypto/signing.ts'
import { MAC_LENGTH_BYTES, PASSKEY_CHARS } from './passkey.ts'

export const NO_CREDENTIAL = 0
export const CREDENTIAL_KIND_PASSKEY = 1
export const CREDENTIAL_KIND_SIGNATURE = 2
/** The request contains a malformed passkey or signature. */
export const MALFORMED_CREDENTIAL = 3

/** Value of each base64url digit by character code, and -1 for other characters. */
const BASE64URL_VALUES = new Int8Array(256).fill(-1)
for (const [value, digit] of [
  ...'ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_',
].entries())
  BASE64URL_VALUES[digit.charCodeAt(0)] = value

const LETTER_T = 0x74
const LETTER_K = 0x6b
const EQUALS = 0x3d
const AMPERSAND = 0x26
const QUESTION_MARK = 0x3f
const SLASH = 0x2f
const DOT = 0x2e

/** The credential of the current request. The next request overwrites it. */
export class PresentedCredential {
  kind = NO_CREDENTIAL
  /** Number of the credential's record in the replicated table. */
  credentialNumber = 0
  /** The 16-byte MAC of the passkey or signature, viewed as four 32-bit words. */
  readonly mac = new Int32Array(MAC_LENGTH_BYTES / 4)
  /** The bytes that a signature covers. */
  bytesCoveredBySignature: Uint8Array = new Uint8Array(0)
  /**
   * Unix time at which the request was signed. It is 0 for UDP, whose signatures have no timestamp.
   */
  signedAtUnixSeconds = 0
  /** Single-use value that prevents replay of a signed request. It is '' for UDP, which has no nonce. */
  nonce = ''
  /** The decoded passkey: a 4-byte number followed by the MAC. */
  private readonly decodedPasskey = new Uint8Array(4 + MAC_LENGTH_BYTES)
  private readonly passkeyCharCodes = new Uint8Array(PASSKEY_CHARS)
  private readonly macBytes = new Uint8Array(this.mac.buffer)

  clear(): void {
    this.kind = NO_CREDENTIAL
  }

  /** Parses the base64url passkey in text[from..end), a latin1 string. */
  parsePasskeyText(text: string, from: number, end: number): void {
    this.kind = MALFORMED_CREDENTIAL
    if (end - from !== PASSKEY_CHARS) return
    for (let i = 0; i < PASSKEY_CHARS; i++)
      this.passkeyCharCodes[i] = Math.min(255, text.charCodeAt(from + i))
    this.parsePasskey(this.passkeyCharCodes, 0, PASSKEY_CHARS)
  }

  private parsePasskey(codes: Uint8Array, from: number, end: number): void {
    this.kind = MALFORMED_CREDENTIAL
    const { decodedPasskey } = this
    if (end - from !== PASSKEY_CHARS || !decodeBase64Url(codes, from, decodedPasskey, decodedPasskey.length))
      return
    this.credentialNumber =
      ((decodedPasskey[0]! << 24) |
        (decodedPasskey[1]! << 16) |
        (decodedPasskey[2]! << 8) |
        decodedPasskey[3]!) >>>
      0
    for (let i = 0; i < MAC_LENGTH_BYTES; i++) this.macBytes[i] = decodedPasskey[4 + i]!
    this.kind = CREDENTIAL_KIND_PASSKEY
  }

  /**
   * Parses BEP 41 URL data (path and query) in url[0..end). Accepts `/t/PASSKEY/...`, `?t=PASSKEY` and
   * `?k=NUMBER.SIGNATURE`. A signature covers `length` bytes of `announce`, starting at `from`.
   */
  parseBep41UrlData(url: Uint8Array, end: number, announce: Uint8Array, from: number, length: number): void {
    this.kind = NO_CREDENTIAL
    if (url[0] === SLASH && url[1] === LETTER_T && url[2] === SLASH && end > 3) {
      let slash = 3
      while (slash < end && url[slash] !== SLASH) slash++
      this.parsePasskey(url, 3, slash)
      return
    }
    let at = 0
    while (at < end && url[at] !== QUESTION_MARK) at++
    while (at < end) {
      const first = at + 1
      at = first
      while (at < end && url[at] !== AMPERSAND) at++
      if (at - first < 2 || url[first + 1] !== EQUALS) continue
      if (url[first] === LETTER_T) this.parsePasskey(url, first + 2, at)
      else if (url[first] === LETTER_K) {
        this.parseSignature(url, first + 2, at)
        if (this.kind === CREDENTIAL_KIND_SIGNATURE)
          this.bytesCoveredBySignature = announce.subarray(from, from + length)
      } else continue
      return
    }
  }

  /** Parses a client key's number and a base64url signature, written as `NUMBER.SIGNATURE`. */
  private parseSignature(codes: Uint8Array, from: number, end: number): void {
    this.kind = MALFORMED_CREDENTIAL
    let number = 0
    let at = from
    for (; at < end && codes[at] !== DOT; at++) {
      const digit = codes[at]! - 0x30
      if (digit < 0 || digit > 9 || number > 0xffffffff) return
      number = number * 10 + digit
    }
    if (end - at - 1 !== SIGNATURE_LENGTH || number > 0xffffffff) return
    if (!decodeBase64Url(codes, at + 1, this.macBytes, SIGNATURE_BYTES)) return
    this.markAsSignedRequest(number, 0, '')
  }

  /**
   * Parses a signed HTTP request. text[from..end) is the query, which must end in
   * `&k=NUMBER&at=SECONDS&nonce=NONCE&mac=SIGNATURE`. `path` is the part before the query. The query must be
   * ASCII, as RFC 9112 requires of a request target, so that two different strings cannot map to the same
   * signed bytes.
   */
  parseSignedQuery(path: string, text: string, from: number, end: number): void {
    this.kind = MALFORMED_CREDENTIAL
    const query = text.slice(from, end)
    const [tail, number, at, nonce, mac] = SIGNED_QUERY_SUFFIX_PATTERN.exec(query) ?? []
    if (tail === undefined || !VISIBLE_ASCII.test(query) || !this.tryDecodeMac(mac!)) return
    this.markAsSignedRequest(Number(number), Number(at), nonce!)
    this.bytesCoveredBySignature = Buffer.from(
      `${path}?${query.slice(0, -SIGNATURE_LENGTH - '&mac='.length)}`,
      'latin1',
    )
  }

  /** Parses a signed RPC from its raw header values and raw body. */
  parseSignedRpc({ credentialNumber, timestampText, nonce, mac, path, body }: SignedRpcFields): void {
    this.kind = MALFORMED_CREDENTIAL
    if (
      !/^\d{1,10}$/.test(credentialNumber) ||
      !/^\d{1,11}$/.test(timestampText) ||
      !NONCE_PATTERN.test(nonce) ||
      !this.tryDecodeMac(mac)
    )
      return
    this.markAsSignedRequest(Number(credentialNumber), Number(timestampText), nonce)
    this.bytesCoveredBySignature = signedCallData(path, Number(timestampText), nonce, body)
  }

  private tryDecodeMac(text: string): boolean {
    return (
      text.length === SIGNATURE_LENGTH &&
      decodeBase64Url(Buffer.from(text, 'latin1'), 0, this.macBytes, SIGNATURE_BYTES)
    )
  }

  private markAsSignedRequest(number: number, atSeconds: number, nonce: string): void {
    this.kind = CREDENTIAL_KIND_SIGNATURE
    this.credentialNumber = number
    this.signedAtUnixSeconds = atSeconds
    this.nonce = nonce
  }
}

export type SignedRpcFields = {
  readonly credentialNumber: string
  readonly timestampText: string
  readonly nonce: string
  readonly mac: string
  readonly path: string
  readonly body: Uint8Array
}

const NONCE_PATTERN = new RegExp(`^[\\w-]{${NONCE_LENGTH}}$`)
const VISIBLE_ASCII = /^[\x21-\x7e]+$/
const SIGNED_QUERY_SUFFIX_PATTERN = new RegExp(
  `(?:^|&)k=(\\d{1,10})&at=(\\d{1,11})&nonce=([\\w-]{${NONCE_LENGTH}})&mac=([\\w-]{${SIGNATURE_LENGTH}})$`,
)

/**
 * Decodes `count` bytes of unpadded base64url. Returns false if a digit is invalid or the trailing bits are
 * not zero.
 */
function decodeBase64Url(codes: Uint8Array, from: number, to: Uint8Array, count: number): boolean {
  let bits = 0
  let bitCount = 0
  let bad = 0
  for (let i = 0, at = from; i < count; i++) {
    while (bitCount < 8) {
      const digit = BASE64URL_VALUES[codes[at++]!]!
      bad |= digit
      bits = ((bits << 6) | digit) & 0x3fff
      bitCount += 6
    }
    bitCount -= 8
    to[i] = bits >> bitCount
  }
  return bad >= 0 && (bits & ((1 << bitCount) - 1)) === 0
}
