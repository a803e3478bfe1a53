// Tests which replica accepts a sign-in code, and for how long.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { SIGN_IN_CODE_LIFETIME_MS, SignInCodes } from './sign-in-codes.ts'
import { TokenAuthenticator } from './tokens.ts'

const TOKEN = 'the-token-of-anna'

function replicaWith(keys: readonly string[], validTokens = [TOKEN]): SignInCodes {
  const tokens = new TokenAuthenticator()
  tokens.setRootTokens(validTokens)
  return new SignInCodes({ keys }, tokens)
}

test('a code works once, at the named replica, until it expires', () => {
  const code = replicaWith(['key']).issue(TOKEN, 'r1', 0)
  assert.ok(!Buffer.from(code, 'base64url').includes(TOKEN))
  const other = replicaWith(['key'])
  assert.equal(other.redeem(code, 'r2', 0), null)
  assert.equal(other.redeem(code, 'r1', SIGN_IN_CODE_LIFETIME_MS), null)
  assert.equal(other.redeem(code, 'r1', SIGN_IN_CODE_LIFETIME_MS - 1), TOKEN)
  for (const spelling of [code, `${code}=`]) assert.equal(other.redeem(spelling, 'r1', 0), null)
})

test('a code survives a key rotation, but not the removal of its key or token', () => {
  const code = replicaWith(['old']).issue(TOKEN, 'r1', 0)
  assert.equal(replicaWith(['new', 'old']).redeem(code, 'r1', 0), TOKEN)
  assert.equal(replicaWith(['new']).redeem(code, 'r1', 0), null)
  assert.equal(replicaWith(['old'], []).redeem(code, 'r1', 0), null)
})

test('rejects changed, truncated and arbitrary codes', async () => {
  const replica = replicaWith(['key'])
  const bytes = Buffer.from(replica.issue(TOKEN, 'r1', 0), 'base64url')
  for (const [i, byte] of bytes.entries())
    for (const damaged of [bytes.with(i, byte ^ 1), bytes.subarray(0, i)])
      assert.equal(replica.redeem(Buffer.from(damaged).toString('base64url'), 'r1', 0), null)
  await fc.assert(
    fc.property(fc.string({ maxLength: 200 }), (text) => replica.redeem(text, 'r1', 0) === null),
  )
})
