// Tests which requests the fast-path parser accepts, and which it must leave to node:http.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { MAX_TARGET_BYTES } from './announce/query.ts'
import { ANNOUNCE, SCRAPE } from './announce/tracker.ts'
import { FastPathParser } from './fast-path.ts'

const parser = new FastPathParser()
const GET = 'GET /announce?a=b HTTP/1.1\r\nHost: t\r\n'

test('parses a pipelined announce and scrape', () => {
  const text = `${GET}User-Agent: Transmission/4.0\r\nAccept-Encoding: gzip\r\n\r\nGET /scrape?c HTTP/1.1\r\nhost: t\r\nConnection: Close\r\n\r\n`
  assert(parser.read(text, 0))
  assert.deepEqual(
    [parser.kind, text.slice(parser.queryFrom, parser.queryEnd), parser.close],
    [ANNOUNCE, 'a=b', false],
  )
  assert(parser.read(text, parser.next))
  assert.deepEqual(
    [parser.kind, text.slice(parser.queryFrom, parser.queryEnd), parser.close],
    [SCRAPE, 'c', true],
  )
  assert.equal(parser.next, text.length)
})

test('parses an HTTP/1.0 announce without Host, which closes the connection', () => {
  assert(parser.read('GET /announce?a HTTP/1.0\r\n\r\n', 0))
  assert(parser.close)
})

test('the fast path accepts a GET with Content-Length: 0', () => {
  assert(parser.read(`${GET}Content-Length: 0\r\n\r\n`, 0))
})

test('joins multiple X-Forwarded-For headers and resets the value for the next request', () => {
  assert(parser.read(`${GET}X-Forwarded-For: 1.1.1.1\r\nx-forwarded-FOR:  2.2.2.2 \r\n\r\n`, 0))
  assert.equal(parser.forwardedFor, '1.1.1.1,2.2.2.2')
  assert(parser.read(`${GET}\r\n`, 0))
  assert.equal(parser.forwardedFor, '')
})

const slowPathRequests: readonly (readonly [string, string])[] = [
  ['an incomplete request', GET],
  ['an incomplete line ending', `${GET}\r`],
  ['another path', 'GET /announcement?a HTTP/1.1\r\nHost: t\r\n\r\n'],
  ['no query', 'GET /announce HTTP/1.1\r\nHost: t\r\n\r\n'],
  ['another method', 'POST /announce?a HTTP/1.1\r\nHost: t\r\n\r\n'],
  ['persistent HTTP/1.0', 'GET /announce?a HTTP/1.0\r\nConnection: keep-alive\r\n\r\n'],
  ['no Host', 'GET /announce?a HTTP/1.1\r\n\r\n'],
  ['two Host headers', `${GET}Host: u\r\n\r\n`],
  ['a body with Content-Length', `${GET}Content-Length: 5\r\n\r\nhello`],
  ['a chunked body', `${GET}transfer-encoding: chunked\r\n\r\n0\r\n\r\n`],
  ['an upgrade', `${GET}Upgrade: websocket\r\nConnection: Upgrade\r\n\r\n`],
  ['an Expect header', `${GET}Expect: 100-continue\r\n\r\n`],
  ['a folded header', `${GET}A: b\r\n c\r\n\r\n`],
  ['a space before the colon', `${GET}Content-Length : 5\r\n\r\n`],
  ['a bare line feed', `${GET}A: b\nTransfer-Encoding: chunked\r\n\r\n`],
  ['a bare carriage return', `${GET}A: b\rTransfer-Encoding: chunked\r\n\r\n`],
  ['a line feed in the target', 'GET /announce?a\nb HTTP/1.1\r\nHost: t\r\n\r\n'],
  ['a header without colon', `${GET}nonsense\r\n\r\n`],
  ['a header without name', `${GET}: b\r\n\r\n`],
  ['a target that is too long', `GET /announce?${'a'.repeat(MAX_TARGET_BYTES)} HTTP/1.1\r\nHost: t\r\n\r\n`],
  ['headers that are too long', `${GET}A: ${'a'.repeat(17_000)}\r\n\r\n`],
]
for (const [name, text] of slowPathRequests)
  test(`the fast path declines a GET, so that node:http parses it: ${name}`, () => {
    assert.equal(parser.read(text, 0), false)
  })
