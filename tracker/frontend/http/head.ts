// General parser for HTTP/1.x request heads (RFC 9112). It handles what the fast path (fast-path.ts) does
// not: other paths and methods, HTTP/1.0, absolute targets and uncommon headers. Rejects input that two
// parsers could interpret differently, such as a bare line feed, a folded header or two Host headers. It also
// determines the body framing. Only RPCs read a body; any other request with a body closes the connection.

import { MAX_TARGET_BYTES } from './announce/query.ts'

/** Maximum size of a request head, in bytes. */
export const MAX_HEAD_BYTES = 16 * 1024

/** A parsed request line with its headers, or a parse error. */
export type Head = {
  /** HTTP status of the parse error, or 0 if the head is valid. */
  readonly fault: number
  readonly method: string
  /** The percent-decoded path, without the query. */
  readonly path: string
  /** The query, without the question mark. */
  readonly query: string
  /** The authority of an absolute target (RFC 9112, section 3.2.2), otherwise the Host header. */
  readonly host: string
  readonly accept: string
  /** All X-Forwarded-For values joined by commas, or '' if there are none. */
  readonly forwardedFor: string
  /** True if the connection closes after the response. */
  readonly close: boolean
  /** True for a persistent HTTP/1.0 connection, whose response needs `Connection: keep-alive`. */
  readonly keepAlive: boolean
  /** Replaces `close` when the body is read. In that case a body does not force the connection to close. */
  readonly closeAfterBody: boolean
  /**
   * Body length in bytes. -1 means chunked (RFC 9112, section 7.1), and -3 means ambiguous or unsupported
   * framing.
   */
  readonly bodyBytes: number
  /** All header fields, with lowercase names. */
  readonly fields: readonly (readonly [string, string])[]
  /** True if the request arrived over TLS. */
  readonly secure?: boolean
}

const LINE = /^([!#$%&'*+.^_`|~0-9A-Za-z-]+) ([^ ]+) HTTP\/(\d)\.(\d)$/
const HEADER = /^([!#$%&'*+.^_`|~0-9A-Za-z-]+):[ \t]*(.*)$/
const ABSOLUTE = /^https?:\/\/([^/?#]+)(.*)$/i

/** Returns the head that stands for an invalid request, with the given HTTP status. */
export const invalidHead = (fault: number): Head => ({
  ...{ fault, method: 'GET', path: '', query: '', host: '', accept: '', forwardedFor: '' },
  ...{ close: true, keepAlive: false, closeAfterBody: true, bodyBytes: 0, fields: [] },
})

/** The request head is incomplete. */
export const INCOMPLETE_HEAD = -1
/** The input cannot be the start of an HTTP request. */
export const NOT_HTTP = -2
const TOO_LONG = -3

/**
 * Returns the offset after the head that starts at `from`, or a negative code: INCOMPLETE_HEAD, NOT_HTTP or
 * TOO_LONG.
 */
export function endOfHead(text: string, from: number): number {
  const end = text.indexOf('\r\n\r\n', from)
  if (end >= 0) return end - from > MAX_HEAD_BYTES ? TOO_LONG : end + 4
  if (text.length - from > MAX_HEAD_BYTES) return TOO_LONG
  const feed = text.indexOf('\n', from)
  const first = text.charCodeAt(from) | 0x20
  const letter = (first >= 0x61 && first <= 0x7a) || text.charCodeAt(from) === 13
  return !letter || (feed >= 0 && text.charCodeAt(feed - 1) !== 13) ? NOT_HTTP : INCOMPLETE_HEAD
}

/** Parses the head in text[from..end). `end` comes from `endOfHead`. */
export function readHead(text: string, from: number, end: number): Head {
  const [first, ...lines] = text.slice(from, end - 4).split('\r\n')
  const [, method, target, major, minor] = LINE.exec(first!) ?? []
  if (method === undefined || first!.includes('\r') || first!.includes('\n')) return invalidHead(400)
  if (target!.length > MAX_TARGET_BYTES) return invalidHead(414)
  if (major !== '1') return invalidHead(505)
  const fields = fieldsOf(lines)
  if (fields === null) return invalidHead(400)
  const { hosts, connection, body, forwardedFor, accept, bodyBytes, all } = fields
  if (hosts.length > 1 || (hosts.length === 0 && minor !== '0')) return invalidHead(400)
  const absolute = ABSOLUTE.exec(target!)
  const rest = absolute === null ? target! : absolute[2]!
  const local = absolute !== null && !rest.startsWith('/') ? `/${rest}` : rest
  if (!local.startsWith('/') && method !== 'OPTIONS') return invalidHead(400)
  const mark = local.indexOf('?')
  const persistent = minor === '0' ? connection.includes('keep-alive') : !connection.includes('close')
  return {
    fault: 0,
    method,
    path: decodePath(mark < 0 ? local : local.slice(0, mark)),
    query: mark < 0 ? '' : local.slice(mark + 1),
    host: absolute === null ? (hosts[0] ?? '') : absolute[1]!,
    accept,
    forwardedFor,
    close: body || !persistent,
    keepAlive: minor === '0' && persistent && !body,
    closeAfterBody: minor === '0' || !persistent,
    bodyBytes,
    fields: all,
  }
}

type Fields = {
  readonly hosts: readonly string[]
  readonly connection: readonly string[]
  readonly body: boolean
  readonly forwardedFor: string
  readonly accept: string
  readonly bodyBytes: number
  readonly all: readonly (readonly [string, string])[]
}

/** Parses the header lines. Returns null if one is malformed. */
function fieldsOf(lines: readonly string[]): Fields | null {
  const hosts: string[] = []
  const connection: string[] = []
  const forwarded: string[] = []
  const accept: string[] = []
  const all: (readonly [string, string])[] = []
  let body = false
  let bodyBytes = -2
  for (const line of lines) {
    const [, name, value] = HEADER.exec(line) ?? []
    if (name === undefined || line.includes('\r') || line.includes('\n')) return null
    const text = value!.trim()
    const field = name.toLowerCase()
    all.push([field, text])
    switch (field) {
      case 'host':
        hosts.push(text)
        break
      case 'connection':
        for (const token of text.split(',')) connection.push(token.trim().toLowerCase())
        break
      case 'x-forwarded-for':
        forwarded.push(text)
        break
      case 'accept':
        accept.push(text)
        break
      case 'content-length':
        if (!/^\d+$/.test(text)) return null
        body ||= Number(text) !== 0
        // Two different lengths, or a length with chunked encoding, would allow request smuggling.
        if (bodyBytes !== -2 && bodyBytes !== Number(text)) return null
        bodyBytes = Number(text)
        break
      case 'transfer-encoding':
        body = true
        if (bodyBytes !== -2 || text.toLowerCase() !== 'chunked') bodyBytes = -3
        else bodyBytes = -1
        break
    }
  }
  const joined = { forwardedFor: forwarded.join(','), accept: accept.join(',') }
  return { hosts, connection, body, ...joined, bodyBytes: bodyBytes === -2 ? 0 : bodyBytes, all }
}

/**
 * Percent-decodes a path. Encoded unreserved characters are equivalent to plain ones (RFC 3986, section
 * 6.2.2.2).
 */
export const decodePath = (path: string): string =>
  path.includes('%')
    ? path.replace(/%([0-9a-f]{2})/gi, (_, hex: string) => String.fromCharCode(Number.parseInt(hex, 16)))
    : path
