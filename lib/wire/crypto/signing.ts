// Request signing with a client key (docs/operations/private-tracker.md), shared by the agent and the
// tracker. The caller supplies HMAC-SHA-256.
//
// Over UDP the signature is in the URL data (BEP 41) and covers the announce. That includes the connection
// ID, which is bound to the client's address and the time and thus prevents replay elsewhere. Over HTTP each
// request has its own timestamp and nonce.

/** HMAC-SHA-256, returning all 32 bytes. */
export type Hmac = (key: Uint8Array, data: Uint8Array) => Uint8Array

/** A signature is the HMAC truncated to this many bytes. */
export const SIGNATURE_BYTES = 16
/** Length of a signature in base64url. */
export const SIGNATURE_LENGTH = 22
export const NONCE_LENGTH = 16
/** Maximum clock skew between signer and tracker, in seconds. */
export const SIGNED_WINDOW_SECONDS = 120

export type ClientKey = {
  readonly name: string
  /** ID of the key's record at the tracker. */
  readonly number: number
  readonly secret: Uint8Array
}

/** Per-request signing parameters. */
export type SigningParams = {
  readonly hmac: Hmac
  /** Unix time in seconds. */
  readonly atSeconds: number
  /** `NONCE_LENGTH` random base64url characters, new for each request. */
  readonly nonce: string
}

/** Headers of a signed API call. */
export const KEY_HEADER = 'skep-key'
export const TIME_HEADER = 'skep-time'
export const NONCE_HEADER = 'skep-nonce'
export const SIGNATURE_HEADER = 'skep-signature'

/** Formats a key as `skep ctl keys add` prints it: `NAME.NUMBER.SECRET`, with the secret in base64url. */
export function clientKeyLine({ name, number, secret }: ClientKey): string {
  return `${name}.${number >>> 0}.${toBase64Url(secret)}`
}

/** Parses the contents of a key file. Returns null if they are invalid. */
export function readClientKey(text: string): ClientKey | null {
  const [, name, number, secret] = /^(.+)\.([1-9]\d{0,9})\.([A-Za-z0-9_-]{43})$/.exec(text.trim()) ?? []
  if (name === undefined || Number(number) > 0xffffffff) return null
  return { name, number: Number(number), secret: fromBase64Url(secret!) }
}

/**
 * Returns the URL data of a signed UDP announce. `announce` is the packet without its options, and `target`
 * is the path and query of the tracker URL.
 */
export function signedUrlData(key: ClientKey, announce: Uint8Array, target: string, hmac: Hmac): string {
  const mark = target.includes('?') ? '&' : '?'
  return `${target}${mark}k=${key.number}.${computeSignature(key.secret, announce, hmac)}`
}

/** Returns an HTTP request's path and query with the signature appended. */
export function signedTarget(
  key: ClientKey,
  target: string,
  { hmac, atSeconds, nonce }: SigningParams,
): string {
  const mark = target.includes('?') ? '&' : '?'
  const signed = `${target}${mark}k=${key.number}&at=${atSeconds}&nonce=${nonce}`
  return `${signed}&mac=${computeSignature(key.secret, encodeLatin1(signed), hmac)}`
}

/**
 * Returns the signature headers of a gRPC/Connect API call. `path` is like
 * `/skep.tracker.v1.Tracker/Announce`, and `body` is the exact bytes sent.
 */
export function signedHeaders(
  key: ClientKey,
  path: string,
  body: Uint8Array,
  { hmac, atSeconds, nonce }: SigningParams,
): Record<string, string> {
  return {
    [KEY_HEADER]: String(key.number),
    [TIME_HEADER]: String(atSeconds),
    [NONCE_HEADER]: nonce,
    [SIGNATURE_HEADER]: computeSignature(key.secret, signedCallData(path, atSeconds, nonce, body), hmac),
  }
}

/**
 * Returns the signed data of an API call: one line each for `POST PATH`, the time and the nonce, followed by
 * the body.
 */
export function signedCallData(path: string, atSeconds: number, nonce: string, body: Uint8Array): Uint8Array {
  const head = encodeLatin1(`POST ${path}\n${atSeconds}\n${nonce}\n`)
  const data = new Uint8Array(head.length + body.length)
  data.set(head)
  data.set(body, head.length)
  return data
}

function computeSignature(secret: Uint8Array, data: Uint8Array, hmac: Hmac): string {
  return toBase64Url(hmac(secret, data).subarray(0, SIGNATURE_BYTES))
}

/** Encodes text as Latin-1. */
function encodeLatin1(text: string): Uint8Array {
  return Uint8Array.from(text, (character) => character.charCodeAt(0))
}

function toBase64Url(bytes: Uint8Array): string {
  return bytes.toBase64({ alphabet: 'base64url', omitPadding: true })
}

function fromBase64Url(text: string): Uint8Array {
  return Uint8Array.fromBase64(text, { alphabet: 'base64url' })
}
