// Tests which requests the fast-path parser accepts, and which it must leave to node:http.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ANNOUNCE_REQUEST, SCRAPE_REQUEST } from '../../announce/counts.ts'
import { MAX_REQUEST_TARGET_BYTES } from './announce/query.ts'
import { FastPathParser } from './fast-path.ts'

const parser = new FastPathParser()
const UNTERMINATED_ANNOUNCE_HEAD = 'GET /announce?a=b HTTP/1.1\r\nHost: t\r\n'

test('parses a pipelined announce and scrape', () => {
  const text = `${UNTERMINATED_ANNOUNCE_HEAD}User-Agent: Transmission/4.0\r\nAccept-Encoding: gzip\r\n\r\nGET /scrape?c HTTP/1.1\r\nhost: t\r\nConnection: Close\r\n\r\n`
  assert(parser.tryParseRequest(text, 0))
  assert.deepEqual(
    [
      parser.announceOrScrape,
      text.slice(parser.queryStartOffset, parser.queryEndOffset),
      parser.closeAfterResponse,
    ],
    [ANNOUNCE_REQUEST, 'a=b', false],
  )
  assert(parser.tryParseRequest(text, parser.nextRequestOffset))
  assert.deepEqual(
    [
      parser.announceOrScrape,
      text.slice(parser.queryStartOffset, parser.queryEndOffset),
      parser.closeAfterResponse,
    ],
    [SCRAPE_REQUEST, 'c', true],
  )
  assert.equal(parser.nextRequestOffset, text.length)
})

test('parses an HTTP/1.0 announce without Host, which closes the connection', () => {
  assert(parser.tryParseRequest('GET /announce?a HTTP/1.0\r\n\r\n', 0))
  assert(parser.closeAfterResponse)
})

test('the fast path accepts a GET with Content-Length: 0', () => {
  assert(parser.tryParseRequest(`${UNTERMINATED_ANNOUNCE_HEAD}Content-Length: 0\r\n\r\n`, 0))
})

test('joins multiple X-Forwarded-For headers and resets the value for the next request', () => {
  assert(
    parser.tryParseRequest(
      `${UNTERMINATED_ANNOUNCE_HEAD}X-Forwarded-For: 1.1.1.1\r\nx-forwarded-FOR:  2.2.2.2 \r\n\r\n`,
      0,
    ),
  )
  assert.equal(parser.forwardedFor, '1.1.1.1,2.2.2.2')
  assert(parser.tryParseRequest(`${UNTERMINATED_ANNOUNCE_HEAD}\r\n`, 0))
  assert.equal(parser.forwardedFor, '')
})

const slowPathRequests: readonly (readonly [string, string])[] = [
  ['an incomplete request', UNTERMINATED_ANNOUNCE_HEAD],
  ['an incomplete line ending', `${UNTERMINATED_ANNOUNCE_HEAD}\r`],
  ['another path', 'GET /announcement?a HTTP/1.1\r\nHost: t\r\n\r\n'],
  ['no query', 'GET /announce HTTP/1.1\r\nHost: t\r\n\r\n'],
  ['another method', 'POST /announce?a HTTP/1.1\r\nHost: t\r\n\r\n'],
  ['persistent HTTP/1.0', 'GET /announce?a HTTP/1.0\r\nConnection: keep-alive\r\n\r\n'],
  ['no Host', 'GET /announce?a HTTP/1.1\r\n\r\n'],
  ['two Host headers', `${UNTERMINATED_ANNOUNCE_HEAD}Host: u\r\n\r\n`],
  ['a body with Content-Length', `${UNTERMINATED_ANNOUNCE_HEAD}Content-Length: 5\r\n\r\nhello`],
  ['a chunked body', `${UNTERMINATED_ANNOUNCE_HEAD}transfer-encoding: chunked\r\n\r\n0\r\n\r\n`],
  ['an upgrade', `${UNTERMINATED_ANNOUNCE_HEAD}Upgrade: websocket\r\nConnection: Upgrade\r\n\r\n`],
  ['an Expect header', `${UNTERMINATED_ANNOUNCE_HEAD}Expect: 100-continue\r\n\r\n`],
  ['a folded header', `${UNTERMINATED_ANNOUNCE_HEAD}A: b\r\n c\r\n\r\n`],
  ['a space before the colon', `${UNTERMINATED_ANNOUNCE_HEAD}Content-Length : 5\r\n\r\n`],
  ['a bare line feed', `${UNTERMINATED_ANNOUNCE_HEAD}A: b\nTransfer-Encoding: chunked\r\n\r\n`],
  ['a bare carriage return', `${UNTERMINATED_ANNOUNCE_HEAD}A: b\rTransfer-Encoding: chunked\r\n\r\n`],
  ['a line feed in the target', 'GET /announce?a\nb HTTP/1.1\r\nHost: t\r\n\r\n'],
  ['a header without colon', `${UNTERMINATED_ANNOUNCE_HEAD}nonsense\r\n\r\n`],
  ['a header without name', `${UNTERMINATED_ANNOUNCE_HEAD}: b\r\n\r\n`],
  [
    'a target that is too long',
    `GET /announce?${'a'.repeat(MAX_REQUEST_TARGET_BYTES)} HTTP/1.1\r\nHost: t\r\n\r\n`,
  ],
  ['headers that are too long', `${UNTERMINATED_ANNOUNCE_HEAD}A: ${'a'.repeat(17_000)}\r\n\r\n`],
]
for (const [name, text] of slowPathRequests)
  test(`the fast path declines a GET, so that node:http parses it: ${name}`, () => {
    assert.equal(parser.tryParseRequest(text, 0), false)
  })
