// Parses the credential that a request presents: a passkey, a client key signature, or none. Each front end
// reuses one object, so parsing a passkey allocates nothing. authenticator.ts verifies the result.

import { NONCE_LENGTH, SIGNATURE_BYTES, SIGNATURE_LENGTH, signedCallData } from '@skep/wire/crypto/signing.ts'
import { MAX_PASSKEY_CHARS, MIN_PASSKEY_CHARS } from '../../swarm/credentials/passkey-hash.ts'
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

function asciiBytes(text: string): Uint8Array {
  return new TextEncoder().encode(text)
}

const ANNOUNCE_SEGMENT = asciiBytes('announce')
const ANNOUNCE_PHP_SEGMENT = asciiBytes('announce.php')
const SHORT_PASSKEY_PARAMETER = asciiBytes('t=')
const PASSKEY_PARAMETER = asciiBytes('passkey=')
const SIGNATURE_PARAMETER = asciiBytes('k=')
/** A whole path is a passkey only from this length, because `/announce` and its misspellings are not. */
const MIN_WHOLE_PATH_CHARS = 16
const LETTER_T = 0x74
const AMPERSAND = 0x26
const QUESTION_MARK = 0x3f
const SLASH = 0x2f
const DOT = 0x2e

/** The credential of the current request. The next request overwrites it. */
export class PresentedCredential {
  kind = NO_CREDENTIAL
  /** The record number that a signature or a passkey in Skep's format (passkey.ts) claims. */
  credentialNumber = 0
  /** True if the passkey has Skep's format. Otherwise it can only be an imported passkey. */
  hasIssuedFormat = false
  /** The characters of the passkey, one per byte and padded with zeros, and their number. */
  readonly passkeyWords = new Int32Array(MAX_PASSKEY_CHARS / 4)
  passkeyLength = 0
  /** The 16-byte MAC of the passkey or signature, viewed as four 32-bit words. */
  readonly mac = new Int32Array(MAC_LENGTH_BYTES / 4)
  /** The bytes that a signature covers. */
  signedBytes: Uint8Array = new Uint8Array(0)
  /**
   * Unix time at which the request was signed. It is 0 for UDP, whose signatures have no timestamp.
   */
  signedAtUnixSeconds = 0
  /** Single-use value that prevents replay of a signed request. It is '' for UDP, which has no nonce. */
  nonce = ''
  /** The decoded passkey: a 4-byte number followed by the MAC. */
  private readonly decodedPasskey = new Uint8Array(4 + MAC_LENGTH_BYTES)
  private readonly passkeyCharCodes = new Uint8Array(this.passkeyWords.buffer)
  private readonly macBytes = new Uint8Array(this.mac.buffer)

  clear(): void {
    this.kind = NO_CREDENTIAL
  }

  /** Parses the passkey in text[from..end). */
  parsePasskeyText(text: string, from: number, end: number): void {
    this.kind = MALFORMED_CREDENTIAL
    if (!isPasskeyLength(end - from)) return
    for (let i = 0; i < end - from; i++) this.passkeyCharCodes[i] = Math.min(255, text.charCodeAt(from + i))
    this.parsePasskey(this.passkeyCharCodes, 0, end - from)
  }

  private parsePasskey(codes: Uint8Array, from: number, end: number): void {
    this.kind = MALFORMED_CREDENTIAL
    const { decodedPasskey, passkeyCharCodes, passkeyWords } = this
    const length = end - from
    if (!isPasskeyLength(length)) return
    let allDigits = 0
    for (let i = 0; i < length; i++) {
      const code = codes[from + i]!
      passkeyCharCodes[i] = code
      allDigits |= BASE64URL_VALUES[code]!
    }
    if (allDigits < 0) return
    for (let i = length; (i & 3) !== 0; i++) passkeyCharCodes[i] = 0
    for (let i = (length + 3) >> 2; i < passkeyWords.length; i++) passkeyWords[i] = 0
    this.kind = CREDENTIAL_KIND_PASSKEY
    this.passkeyLength = length
    this.hasIssuedFormat =
      length === PASSKEY_CHARS && decodeBase64Url(codes, from, decodedPasskey, decodedPasskey.length)
    if (!this.hasIssuedFormat) return
    this.credentialNumber =
      ((decodedPasskey[0]! << 24) |
        (decodedPasskey[1]! << 16) |
        (decodedPasskey[2]! << 8) |
        decodedPasskey[3]!) >>>
      0
    for (let i = 0; i < MAC_LENGTH_BYTES; i++) this.macBytes[i] = decodedPasskey[4 + i]!
  }

  /**
   * Parses BEP 41 URL data (path and query) in url[start..end). Accepts a passkey in the same places as the
   * HTTP routes (../../frontend/http/routes.ts), or as the whole path, and `?k=NUMBER.SIGNATURE`. A signature
   * covers `length` bytes of `announce`, starting at `from`.
   */
  parseBep41UrlData(
    url: Uint8Array,
    end: number,
    announce: Uint8Array,
    from: number,
    length: number,
    start = 0,
  ): void {
    this.kind = NO_CREDENTIAL
    let firstSegmentEnd = start < end && url[start] === SLASH ? start + 1 : start
    while (firstSegmentEnd < end && url[firstSegmentEnd] !== SLASH && url[firstSegmentEnd] !== QUESTION_MARK)
      firstSegmentEnd++
    let at = indexOfByte(url, QUESTION_MARK, firstSegmentEnd, end)
    const pathEnd = at
    if (firstSegmentEnd < at && url[start] === SLASH)
      this.parsePasskeyInPath(url, start + 1, firstSegmentEnd, at)
    while (at < end && this.kind === NO_CREDENTIAL) {
      const first = at + 1
      at = indexOfByte(url, AMPERSAND, first, end)
      if (startsWith(url, first, at, SHORT_PASSKEY_PARAMETER))
        this.parsePasskey(url, first + SHORT_PASSKEY_PARAMETER.length, at)
      else if (startsWith(url, first, at, PASSKEY_PARAMETER))
        this.parsePasskey(url, first + PASSKEY_PARAMETER.length, at)
      else if (startsWith(url, first, at, SIGNATURE_PARAMETER)) {
        this.parseSignature(url, first + SIGNATURE_PARAMETER.length, at)
        this.coverWithSignature(announce, from, length)
      }
    }
    const isOneSegment = url[start] === SLASH && pathEnd <= firstSegmentEnd + 1
    if (this.kind === NO_CREDENTIAL && isOneSegment && firstSegmentEnd - start > MIN_WHOLE_PATH_CHARS)
      this.parsePathSegment(url, start + 1, firstSegmentEnd)
  }

  private coverWithSignature(bytes: Uint8Array, from: number, length: number): void {
    if (this.kind === CREDENTIAL_KIND_SIGNATURE) this.signedBytes = bytes.subarray(from, from + length)
  }

  /**
   * Parses `t/PASSKEY/...`, `PASSKEY/announce` and `announce/PASSKEY` in url[from..end). `slash` is the first
   * slash.
   */
  private parsePasskeyInPath(url: Uint8Array, from: number, slash: number, end: number): void {
    if (slash === from + 1 && url[from] === LETTER_T && end > slash + 1) {
      this.parsePasskey(url, slash + 1, indexOfByte(url, SLASH, slash + 1, end))
      return
    }
    if (isAnnounceSegment(url, slash + 1, end)) this.parsePathSegment(url, from, slash)
    else if (isAnnounceSegment(url, from, slash)) this.parsePathSegment(url, slash + 1, end)
  }

  /** Without the `/t/` prefix, a segment that cannot be a passkey is only part of the path. */
  private parsePathSegment(url: Uint8Array, from: number, end: number): void {
    this.parsePasskey(url, from, end)
    if (this.kind === MALFORMED_CREDENTIAL) this.kind = NO_CREDENTIAL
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
    this.signedBytes = Buffer.from(`${path}?${query.slice(0, -SIGNATURE_LENGTH - '&mac='.length)}`, 'latin1')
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
    this.signedBytes = signedCallData(path, Number(timestampText), nonce, body)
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

function isPasskeyLength(length: number): boolean {
  return length >= MIN_PASSKEY_CHARS && length <= MAX_PASSKEY_CHARS
}

/**
 * Returns the offset of the first `byte` in bytes[from..end). The result is at least `end` if there is none.
 */
function indexOfByte(bytes: Uint8Array, byte: number, from: number, end: number): number {
  let at = from
  while (at < end && bytes[at] !== byte) at++
  return at
}

function startsWith(bytes: Uint8Array, from: number, end: number, prefix: Uint8Array): boolean {
  if (end - from < prefix.length) return false
  for (let i = 0; i < prefix.length; i++) if (bytes[from + i] !== prefix[i]) return false
  return true
}

function isAnnounceSegment(url: Uint8Array, from: number, end: number): boolean {
  return end - from === ANNOUNCE_SEGMENT.length
    ? startsWith(url, from, end, ANNOUNCE_SEGMENT)
    : end - from === ANNOUNCE_PHP_SEGMENT.length && startsWith(url, from, end, ANNOUNCE_PHP_SEGMENT)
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
