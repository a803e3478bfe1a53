// Reads the body of an HTTP/1.1 request, framed by Content-Length or by chunked encoding (RFC 9112, section
// 7.1). Rejects oversized bodies, malformed chunks, and framing that two parsers could interpret differently.

import type { Head } from './head.ts'

/** A chunked body, with its framing, may be at most this many times the body size limit. */
const MAX_FRAMING_FACTOR = 8

export type Body =
  | { readonly kind: 'body'; readonly text: string; readonly next: number }
  | { readonly kind: 'partial' | 'broken' | 'long' }

const PARTIAL: Body = { kind: 'partial' }
const MALFORMED: Body = { kind: 'broken' }
const TOO_LONG: Body = { kind: 'long' }

/**
 * Reads the body that starts at text[at], with one character per byte. In the result, `next` is the offset of
 * the next request.
 */
export function bodyOf(text: string, at: number, { bodyBytes }: Head, maxBytes: number): Body {
  if (bodyBytes === -1) return chunked(text, at, maxBytes)
  if (bodyBytes < 0) return MALFORMED
  if (bodyBytes > maxBytes) return TOO_LONG
  const next = at + bodyBytes
  return text.length < next ? PARTIAL : { kind: 'body', text: text.slice(at, next), next }
}

function chunked(text: string, from: number, maxBytes: number): Body {
  let body = ''
  let at = from
  for (;;) {
    if (at - from > maxBytes * MAX_FRAMING_FACTOR) return TOO_LONG
    const end = text.indexOf('\r\n', at)
    if (end < 0) return text.length - at > 256 ? MALFORMED : PARTIAL
    const line = /^([0-9a-f]{1,8})[ \t]*(?:;[^\n\r]{0,200})?$/i.exec(text.slice(at, end))
    if (line === null) return MALFORMED
    const bytes = Number.parseInt(line[1]!, 16)
    at = end + 2
    if (bytes === 0) return skipTrailers(text, at, body)
    if (body.length + bytes > maxBytes) return TOO_LONG
    if (text.length < at + bytes + 2) return PARTIAL
    if (!text.startsWith('\r\n', at + bytes)) return MALFORMED
    body += text.slice(at, at + bytes)
    at += bytes + 2
  }
}

/** Skips the trailer fields after the last chunk. They may take up to 1 KiB. */
function skipTrailers(text: string, from: number, body: string): Body {
  for (let at = from; ; ) {
    const end = text.indexOf('\r\n', at)
    if (end < 0) return text.length - from > 1024 ? MALFORMED : PARTIAL
    if (end === at) return { kind: 'body', text: body, next: end + 2 }
    at = end + 2
    if (at - from > 1024) return MALFORMED
  }
}
