// How an agent that has a client key signs what it asks of a tracker (docs/operations/private-tracker.md),
// and what the tracker looks at again. HMAC-SHA-256 is an argument: node:crypto's. Refuses: to read key
// files; to know who may do what.
//
// Over UDP the signature is in the URL data (BEP 41) and covers the announce itself: its connection_id is
// bound to the asker's address and to the time, so it is good nowhere else. Over HTTP each request has a time
// and a nonce of its own.

/** The whole code: 32 bytes. */
export type Hmac = (key: Uint8Array, data: Uint8Array) => Uint8Array

/** Bytes of a signature: the first of the code. */
export const SIGNATURE_BYTES = 16
/** And its characters in base64url. */
export const SIGNATURE_LENGTH = 22
export const NONCE_LENGTH = 16
/** How far the clocks of signer and tracker may differ, seconds. */
export const SIGNED_WINDOW_SECONDS = 120

export type ClientKey = {
  readonly name: string
  /** Of its record at the tracker. */
  readonly number: number
  readonly secret: Uint8Array
}

/** When and with what a request is signed. */
export type Signing = {
  readonly hmac: Hmac
  /** Unix time. */
  readonly atSeconds: number
  /** NONCE_LENGTH characters of base64url, drawn for this request. */
  readonly nonce: string
}

/** Headers of a signed call. */
export const KEY_HEADER = 'skep-key'
export const TIME_HEADER = 'skep-time'
export const NONCE_HEADER = 'skep-nonce'
export const SIGNATURE_HEADER = 'skep-signature'

/** As `skep ctl keys add` prints it: `NAME.NUMBER.SECRET`, the secret in base64url. */
export const clientKeyLine = ({ name, number, secret }: ClientKey): string =>
  `${name}.${number >>> 0}.${toBase64Url(secret)}`

/** The key in the text of a key file; null: it is none. */
export function readClientKey(text: string): ClientKey | null {
  const [, name, number, secret] = /^(.+)\.([1-9]\d{0,9})\.([A-Za-z0-9_-]{43})$/.exec(text.trim()) ?? []
  if (name === undefined || Number(number) > 0xffffffff) return null
  return { name, number: Number(number), secret: fromBase64Url(secret!) }
}

/**
 * URL data of a signed UDP announce. `announce`: its bytes up to the options, as they will be sent.
 * `target`: path and query of the tracker's URL.
 */
export function signedUrlData(key: ClientKey, announce: Uint8Array, target: string, hmac: Hmac): string {
  const mark = target.includes('?') ? '&' : '?'
  return `${target}${mark}k=${key.number}.${signature(key.secret, announce, hmac)}`
}

/** Path and query of an HTTP request, with its signature at the end. */
export function signedTarget(key: ClientKey, target: string, { hmac, atSeconds, nonce }: Signing): string {
  const mark = target.includes('?') ? '&' : '?'
  const signed = `${target}${mark}k=${key.number}&at=${atSeconds}&nonce=${nonce}`
  return `${signed}&mac=${signature(key.secret, latin1(signed), hmac)}`
}

/** Headers of a typed call. `path`: `/skep.tracker.v1.Tracker/Announce`; `body`: as it is sent. */
export function signedHeaders(
  key: ClientKey,
  path: string,
  body: Uint8Array,
  { hmac, atSeconds, nonce }: Signing,
): Record<string, string> {
  return {
    [KEY_HEADER]: String(key.number),
    [TIME_HEADER]: String(atSeconds),
    [NONCE_HEADER]: nonce,
    [SIGNATURE_HEADER]: signature(key.secret, callData(path, atSeconds, nonce, body), hmac),
  }
}

/** What the signature of a call covers: `POST PATH`, time and nonce, a line each, then the body. */
export function callData(path: string, atSeconds: number, nonce: string, body: Uint8Array): Uint8Array {
  const head = latin1(`POST ${path}\n${atSeconds}\n${nonce}\n`)
  const data = new Uint8Array(head.length + body.length)
  data.set(head)
  data.set(body, head.length)
  return data
}

const signature = (secret: Uint8Array, data: Uint8Array, hmac: Hmac): string =>
  toBase64Url(hmac(secret, data).subarray(0, SIGNATURE_BYTES))

/** A character a byte. */
const latin1 = (text: string): Uint8Array => Uint8Array.from(text, (character) => character.charCodeAt(0))

const toBase64Url = (bytes: Uint8Array): string =>
  bytes.toBase64({ alphabet: 'base64url', omitPadding: true })

const fromBase64Url = (text: string): Uint8Array => Uint8Array.fromBase64(text, { alphabet: 'base64url' })
