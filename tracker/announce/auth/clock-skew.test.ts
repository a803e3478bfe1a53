// Tests two authenticators that share one credential table, while the clock of one is an hour behind. The
// slow one expires passkeys an hour late and rejects signed requests. Both reject revoked and forged
// passkeys.

import assert from 'node:assert/strict'
import { createHmac } from 'node:crypto'
import { test } from 'node:test'
import { type Hmac, signedTarget } from '@skep/wire/crypto/signing.ts'
import { LocalReplica } from '../../frontend/http/fixtures/local-replica.ts'
import { addCredentialEntry, revokeCredentialEntry } from '../../swarm/credentials/credential-entry.ts'
import { findCredentialByName, readSigningKeys } from '../../swarm/credentials/credentials.ts'
import { settingsEntry } from '../../swarm/entries/entry.ts'
import { Authenticator } from './authenticator.ts'
import { deriveClientKeySecret, encodePasskey } from './passkey.ts'
import { PresentedCredential } from './presented-credential.ts'

const NOW_UNIX_SECONDS = 1_800_000_000
const HOUR_SECONDS = 3600
const INFO_HASH_WORDS = new Int32Array(5).fill(7)
const nonce = 'n'.repeat(16)
const hmac: Hmac = (key, data) => createHmac('sha256', key).update(data).digest()

test('a clock that is an hour behind delays passkey expiry and rejects signed requests', (t) => {
  const replica = new LocalReplica()
  t.after(() => replica.stop())
  const { store } = replica
  const initialSigningKeyBytes = new Uint8Array(64).map((_, i) => i + 1)
  replica.applyEntry(settingsEntry({ passkeys: 'required' }))
  const add = (name: string, expirySeconds = 0): string => {
    replica.applyEntry(
      addCredentialEntry({
        kind: 'passkey',
        name,
        createdAtSeconds: 1,
        proposalId: 1,
        initialSigningKeyBytes,
        expirySeconds,
      }),
    )
    const passkey = findCredentialByName(store, 'passkey', name)!
    const { generation: keyGeneration, signingKey } = readSigningKeys(store)
    return encodePasskey({ ...passkey, signingKey: signingKey!, keyGeneration })
  }
  const passkeys = {
    good: add('good'),
    endedHalfAnHourAgo: add('half', NOW_UNIX_SECONDS - HOUR_SECONDS / 2),
    endedTwoHoursAgo: add('two', NOW_UNIX_SECONDS - 2 * HOUR_SECONDS),
    revoked: add('revoked'),
    forged: `${add('forged').slice(0, -2)}AA`,
  }
  replica.applyEntry(revokeCredentialEntry({ kind: 'passkey', name: 'revoked' }))
  replica.applyEntry(
    addCredentialEntry({
      kind: 'key',
      name: 'agent',
      createdAtSeconds: 1,
      proposalId: 1,
      initialSigningKeyBytes,
    }),
  )
  const agent = findCredentialByName(store, 'key', 'agent')!
  const key = { ...agent, secret: deriveClientKeySecret(readSigningKeys(store).clientKeySecret!, agent) }

  const resultsAt = (clock: number) => {
    const authenticator = new Authenticator(store, () => clock * 1000)
    const checkPasskey = (text: string) => {
      const credential = new PresentedCredential()
      credential.parsePasskeyText(text, 0, text.length)
      return authenticator.authenticate(credential, INFO_HASH_WORDS, 0)
    }
    const query = signedTarget(key, '/announce?x=1', { hmac, atSeconds: NOW_UNIX_SECONDS, nonce }).slice(10)
    const signed = new PresentedCredential()
    signed.parseSignedQuery('/announce', query, 0, query.length)
    return [
      ...Object.values(passkeys).map(checkPasskey),
      authenticator.authenticate(signed, INFO_HASH_WORDS, 0),
    ]
  }
  assert.deepEqual(resultsAt(NOW_UNIX_SECONDS), [
    'accepted',
    'invalid credential',
    'invalid credential',
    'invalid credential',
    'invalid credential',
    'accepted',
  ])
  assert.deepEqual(resultsAt(NOW_UNIX_SECONDS - HOUR_SECONDS), [
    'accepted',
    'accepted',
    'invalid credential',
    'invalid credential',
    'invalid credential',
    'clock skew',
  ])
})
