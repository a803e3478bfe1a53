// Tests clock skew with two authenticators on one table, one of which is an hour behind. That one expires
// passkeys an hour late and rejects signed requests. Both reject revoked and forged passkeys.

import assert from 'node:assert/strict'
import { createHmac } from 'node:crypto'
import { test } from 'node:test'
import { type Hmac, signedTarget } from '@skep/wire/crypto/signing.ts'
import { addCredentialEntry, revokeCredentialEntry } from '../../swarm/credentials/credential-entry.ts'
import { credentialKeys, findCredentialByName } from '../../swarm/credentials/credentials.ts'
import { settingsEntry } from '../../swarm/entries/entry.ts'
import { LocalReplica } from '../http/local-replica.case.ts'
import { Authenticator } from './authenticator.ts'
import { encodePasskey, keySecret } from './passkey.ts'
import { PresentedCredential } from './presented-credential.ts'
import { ADMITTED, CLOCK_SKEW, INVALID_CREDENTIAL } from './rejections.ts'

const NOW = 1_800_000_000
const HOUR = 3600
const HASH = new Int32Array(5).fill(7)
const nonce = 'n'.repeat(16)
const hmac: Hmac = (key, data) => createHmac('sha256', key).update(data).digest()

test('a clock that is an hour behind delays passkey expiry and rejects signed requests', (t) => {
  const replica = new LocalReplica()
  t.after(() => replica.stop())
  const { store } = replica
  const spare = new Uint8Array(64).map((_, i) => i + 1)
  replica.propose(settingsEntry({ passkeys: 'required' }))
  const add = (name: string, expirySeconds = 0): string => {
    replica.propose(
      addCredentialEntry({ kind: 'passkey', name, madeSeconds: 1, mark: 1, spare, expirySeconds }),
    )
    const { number } = findCredentialByName(store, 'passkey', name)!
    const { generation, passkeyKey } = credentialKeys(store)
    return encodePasskey({ key: passkeyKey!, generation, number, expirySeconds, infoHash: null })
  }
  const passkeys = {
    good: add('good'),
    endedHalfAnHourAgo: add('half', NOW - HOUR / 2),
    endedTwoHoursAgo: add('two', NOW - 2 * HOUR),
    revoked: add('revoked'),
    forged: `${add('forged').slice(0, -2)}AA`,
  }
  replica.propose(revokeCredentialEntry({ kind: 'passkey', name: 'revoked' }))
  replica.propose(addCredentialEntry({ kind: 'key', name: 'agent', madeSeconds: 1, mark: 1, spare }))
  const { number } = findCredentialByName(store, 'key', 'agent')!
  const key = { name: 'agent', number, secret: keySecret(credentialKeys(store).clientSecret!, number) }

  const resultsAt = (clock: number) => {
    const authenticator = new Authenticator(store, () => clock * 1000)
    const checkPasskey = (text: string): number => {
      const credential = new PresentedCredential()
      credential.parsePasskeyText(text, 0, text.length)
      return authenticator.authenticate(credential, HASH, 0)
    }
    const query = signedTarget(key, '/announce?x=1', { hmac, atSeconds: NOW, nonce }).slice(10)
    const signed = new PresentedCredential()
    signed.parseSignedQuery('/announce', query, 0, query.length)
    return [...Object.values(passkeys).map(checkPasskey), authenticator.authenticate(signed, HASH, 0)]
  }
  assert.deepEqual(resultsAt(NOW), [
    ADMITTED,
    INVALID_CREDENTIAL,
    INVALID_CREDENTIAL,
    INVALID_CREDENTIAL,
    INVALID_CREDENTIAL,
    ADMITTED,
  ])
  assert.deepEqual(resultsAt(NOW - HOUR), [
    ADMITTED,
    ADMITTED,
    INVALID_CREDENTIAL,
    INVALID_CREDENTIAL,
    INVALID_CREDENTIAL,
    CLOCK_SKEW,
  ])
})
