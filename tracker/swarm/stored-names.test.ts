// Log entries are a stored format. Their JSON must keep the names that older releases read and write.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { addCredentialEntry, revokeCredentialEntry } from './credentials/credential-entry.ts'
import { bootstrapEntry, readBootstrapRecord, settingsEntry } from './entries/entry.ts'
import { tableLimitsForMemory } from './table/layout.ts'
import { DEFAULT_SETTINGS } from './table/settings.ts'

const jsonPayloadOf = (entry: Uint8Array): string => /\{".*\}/.exec(Buffer.from(entry).toString('latin1'))![0]

test('settings and bootstrap entries store the passkey mode as `tickets`', () => {
  assert.equal(jsonPayloadOf(settingsEntry({ passkeys: 'required' })), '{"tickets":"required"}')
  const record = {
    clusterId: 'c'.repeat(32),
    hashSeed: 5,
    idKey: [1, 2],
    hashKey: [1, 2, 3, 4],
    limits: tableLimitsForMemory(16 * 1024 * 1024, false),
    settings: { ...DEFAULT_SETTINGS, passkeys: 'required' },
    level: 4,
  } as const
  assert.deepEqual(JSON.parse(jsonPayloadOf(bootstrapEntry(record))).settings, {
    intervalSeconds: 1800,
    intervalMaxSeconds: 3600,
    numwantDefault: 50,
    numwantMax: 200,
    allowPrivate: 'auto',
    publish: 'anyone',
    lsd: false,
    tickets: 'required',
  })
  assert.deepEqual(readBootstrapRecord(bootstrapEntry(record)), record)
})

test('credential entries store a passkey as a `ticket` with `peersMost`', () => {
  const initialSigningKeyBytes = Uint8Array.of(9)
  assert.equal(
    jsonPayloadOf(
      addCredentialEntry({
        kind: 'passkey',
        name: 'ada',
        maxPeers: 3,
        createdAtSeconds: 1,
        proposalId: 2,
        initialSigningKeyBytes,
      }),
    ),
    '{"do":"add","kind":"ticket","name":"ada","infoHash":"","role":"","tokenHash":"","expirySeconds":0,' +
      '"peersMost":3,"madeSeconds":1,"mark":2,"spare":"09"}',
  )
  assert.equal(
    jsonPayloadOf(revokeCredentialEntry({ kind: 'passkey', name: 'ada' })),
    '{"do":"revoke","kind":"ticket","name":"ada"}',
  )
})
