// Byte-exact tests of request signing, which also serve as a reference for other implementations.

import assert from 'node:assert/strict'
import { createHmac } from 'node:crypto'
import { test } from 'node:test'
import {
  clientKeyLine,
  type Hmac,
  readClientKey,
  signedCallData,
  signedHeaders,
  signedTarget,
  signedUrlData,
} from './signing.ts'

const hmac: Hmac = (key, data) => createHmac('sha256', key).update(data).digest()
const KEY = { name: 'ci.builds', number: 0x1_0002, secret: new Uint8Array(32).fill(7) }

function expectedSignature(data: string | Uint8Array) {
  return createHmac('sha256', KEY.secret).update(data).digest().subarray(0, 16).toString('base64url')
}

test('a client key round-trips through its one-line format, even with dots in its name', () => {
  const line = clientKeyLine(KEY)
  assert.match(line, /^ci\.builds\.65538\.[\w-]{43}$/)
  assert.deepEqual(readClientKey(`${line}\n`), KEY)
  for (const broken of ['', 'a.1', `a.0.${'A'.repeat(43)}`, `a.4294967296.${'A'.repeat(43)}`, `${line}A`])
    assert.equal(readClientKey(broken), null, broken)
})

test("signs a whole UDP announce and preserves the URL's query", () => {
  const announce = new Uint8Array(98).fill(3)
  assert.equal(
    signedUrlData(KEY, announce, '/announce', hmac),
    `/announce?k=65538.${expectedSignature(announce)}`,
  )
  assert.equal(signedUrlData(KEY, announce, '/a?b=c', hmac), `/a?b=c&k=65538.${expectedSignature(announce)}`)
})

test("signs an HTTP request's path and query up to the `mac` parameter", () => {
  const signing = { hmac, atSeconds: 1_700_000_000, nonce: 'abcdefghijklmnop' }
  const signed = '/announce?port=1&k=65538&at=1700000000&nonce=abcdefghijklmnop'
  assert.equal(signedTarget(KEY, '/announce?port=1', signing), `${signed}&mac=${expectedSignature(signed)}`)
})

test("signs an API call's path, time, nonce and body", () => {
  const body = Uint8Array.of(0, 255, 10)
  const path = '/skep.tracker.v1.Tracker/Publish'
  const headers = signedHeaders(KEY, path, body, { hmac, atSeconds: 9, nonce: 'n'.repeat(16) })
  const data = Buffer.concat([Buffer.from(`POST ${path}\n9\n${'n'.repeat(16)}\n`), body])
  assert.deepEqual(Buffer.from(signedCallData(path, 9, 'n'.repeat(16), body)), data)
  const expected = { 'skep-key': '65538', 'skep-time': '9', 'skep-nonce': 'n'.repeat(16) }
  assert.deepEqual(headers, { ...expected, 'skep-signature': expectedSignature(data) })
})
