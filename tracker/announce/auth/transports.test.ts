// Runs the same passkey test cases over HTTP, RPC, UDP and WebSocket.

import assert from 'node:assert/strict'
import { hash } from 'node:crypto'
import { test } from 'node:test'
import {
  addCredentialEntry,
  passkeyImportEntry,
  revokeCredentialEntry,
  rotateSigningKeyEntry,
} from '../../swarm/credentials/credential-entry.ts'
import { findCredentialByName, readSigningKeys } from '../../swarm/credentials/credentials.ts'
import type { Store } from '../../swarm/table/store.ts'
import { encodePasskey } from './passkey.ts'
import {
  AUTH_FAILURE_MESSAGES,
  INVALID_CREDENTIAL,
  MISSING_CREDENTIAL,
  PASSKEY_FOR_OTHER_TORRENT,
  PASSKEY_NOT_SENT_OVER_UDP,
  PASSKEY_PEER_LIMIT_REACHED,
} from './rejections.ts'
import {
  canSendPasskeyInScrape,
  FOREIGN_URL_TRANSPORTS,
  TEST_TRANSPORTS,
  type TransportFixture,
} from './transports.case.ts'

const INFO_HASH = new Uint8Array(20).fill(1)
const OTHER_INFO_HASH = new Uint8Array(20).fill(2)

/** Expected result code for each passkey, when passkeys are optional and when they are required. */
const RESULT_CODES_BY_PASSKEY: { readonly [passkey: string]: { optional: number; required: number } } = {
  none: { optional: 0, required: MISSING_CREDENTIAL },
  'for all torrents': { optional: 0, required: 0 },
  'for this torrent': { optional: 0, required: 0 },
  'for another torrent': { optional: PASSKEY_FOR_OTHER_TORRENT, required: PASSKEY_FOR_OTHER_TORRENT },
  expired: { optional: INVALID_CREDENTIAL, required: INVALID_CREDENTIAL },
  revoked: { optional: INVALID_CREDENTIAL, required: INVALID_CREDENTIAL },
  'revoked, with its slot reused': { optional: INVALID_CREDENTIAL, required: INVALID_CREDENTIAL },
  imported: { optional: 0, required: 0 },
  'imported, in the format of an issued one': { optional: 0, required: 0 },
  'imported and revoked': { optional: INVALID_CREDENTIAL, required: INVALID_CREDENTIAL },
  'staged for import': { optional: INVALID_CREDENTIAL, required: INVALID_CREDENTIAL },
  forged: { optional: INVALID_CREDENTIAL, required: INVALID_CREDENTIAL },
  malformed: { optional: INVALID_CREDENTIAL, required: INVALID_CREDENTIAL },
  'signed with the previous key': { optional: 0, required: 0 },
  'signed with a retired key': { optional: INVALID_CREDENTIAL, required: INVALID_CREDENTIAL },
}

const encodePasskeyNamed = (store: Store, name: string): string => {
  const { number, expirySeconds, infoHash } = findCredentialByName(store, 'passkey', name)!
  const { generation: keyGeneration, signingKey } = readSigningKeys(store)
  return encodePasskey({ signingKey: signingKey!, keyGeneration, number, expirySeconds, infoHash })
}

/** Imports passkeys by name, and returns them. With `isCommitted` false, they are only staged. */
function importPasskeys({ replica }: TransportFixture, passkeys: Record<string, string>, isCommitted = true) {
  const hashes = Buffer.concat(Object.values(passkeys).map((text) => hash('blake2s256', text, 'buffer')))
  const rows = {
    names: Object.keys(passkeys).map((name) => name.slice(0, 32)),
    hashes: hashes.toString('base64'),
  }
  replica.applyEntry(
    passkeyImportEntry({ action: 'stage', id: 1, isFirst: true, createdAtSeconds: 1, ...rows }),
  )
  if (isCommitted) replica.applyEntry(passkeyImportEntry({ action: 'commit', id: 1 }))
  return passkeys
}

/**
 * Issues one passkey for each test case (expired, revoked, forged and so on), and one limited to two peers.
 */
function issuePasskeys(fixture: TransportFixture): { readonly [name: string]: string | null } {
  const { replica } = fixture
  const { store } = replica
  const add = (name: string, more: object = {}): string => {
    const initialSigningKeyBytes = new Uint8Array(64).map((_, i) => i * 7 + 1)
    replica.applyEntry(
      addCredentialEntry({
        kind: 'passkey',
        name,
        createdAtSeconds: 1,
        proposalId: 1,
        initialSigningKeyBytes,
        ...more,
      }),
    )
    return encodePasskeyNamed(store, name)
  }
  const retired = add('gone')
  replica.applyEntry(rotateSigningKeyEntry({ key: new Uint8Array(32).fill(5) }))
  const before = add('before')
  const revoked = [add('revoked'), add('replaced')]
  replica.applyEntry(rotateSigningKeyEntry({ key: new Uint8Array(32).fill(6) }))
  replica.applyEntry(revokeCredentialEntry({ kind: 'passkey', name: 'revoked' }))
  replica.applyEntry(revokeCredentialEntry({ kind: 'passkey', name: 'replaced' }))
  const all = add('all')
  const imported = importPasskeys(fixture, {
    imported: '0123456789abcdef'.repeat(2),
    'imported, in the format of an issued one': 'A'.repeat(27),
    'imported and revoked': 'f'.repeat(32),
  })
  replica.applyEntry(revokeCredentialEntry({ kind: 'passkey', name: 'imported and revoked' }))
  return {
    ...imported,
    ...importPasskeys(fixture, { 'staged for import': 'e'.repeat(32) }, false),
    none: null,
    'for all torrents': all,
    'for this torrent': add('here', { infoHash: INFO_HASH }),
    'for another torrent': add('elsewhere', { infoHash: OTHER_INFO_HASH }),
    expired: add('expired', { expirySeconds: 1_000_000_000 }),
    revoked: revoked[0]!,
    'revoked, with its slot reused': revoked[1]!,
    forged: `${all.slice(0, 10)}${all[10] === 'A' ? 'B' : 'A'}${all.slice(11)}`,
    malformed: 'x',
    'signed with the previous key': before,
    'signed with a retired key': retired,
    two: add('two', { maxPeers: 2 }),
  }
}

const PASSKEY_MODES = ['off', 'optional', 'required'] as const

for (const [transport, open] of Object.entries(TEST_TRANSPORTS)) {
  test(`${transport}: accepts or rejects each kind of passkey when passkeys are optional or required, and stores only accepted peers`, async (t) => {
    let clientNumber = 0
    for (const mode of PASSKEY_MODES) {
      // Start a new tracker for each passkey mode. Switching to a stricter mode would evict the earlier
      // WebSocket peers at an unpredictable time.
      const fixture = await open(t)
      const passkeys = issuePasskeys(fixture)
      let stored = 0
      fixture.applySettings({ passkeys: mode })
      for (const [name, expected] of Object.entries(RESULT_CODES_BY_PASSKEY)) {
        const wanted = AUTH_FAILURE_MESSAGES[mode === 'off' ? 0 : expected[mode]]
        const client = { clientNumber: ++clientNumber, infoHash: INFO_HASH, passkey: passkeys[name]! }
        if (wanted === '') stored++
        assert.equal(await fixture.announce(client), wanted, `${mode}: ${name}`)
        assert.equal(fixture.replica.store.peerCount, stored, `${mode}: ${name}: stored peers`)
        if (canSendPasskeyInScrape(transport))
          assert.equal(await fixture.scrape(client), wanted, `${mode}: ${name}: scrape`)
      }
      if (canSendPasskeyInScrape(transport)) continue
      const wanted = mode === 'required' ? AUTH_FAILURE_MESSAGES[PASSKEY_NOT_SENT_OVER_UDP] : ''
      assert.equal(await fixture.scrape({ clientNumber, infoHash: INFO_HASH, passkey: null }), wanted)
    }
  })

  test(`${transport}: enforces a passkey's peer limit and admits another peer after one stops`, async (t) => {
    const fixture = await open(t)
    fixture.applySettings({ passkeys: 'required' })
    const passkey = issuePasskeys(fixture).two!
    const announce = (clientNumber: number, event?: 'stopped') =>
      fixture.announce({
        clientNumber,
        infoHash: INFO_HASH,
        passkey,
        ...(event === undefined ? {} : { event }),
      })
    assert.deepEqual([await announce(1), await announce(2), await announce(1)], ['', '', ''])
    assert.deepEqual(
      [await announce(3), await announce(3), await announce(2)],
      [
        AUTH_FAILURE_MESSAGES[PASSKEY_PEER_LIMIT_REACHED],
        AUTH_FAILURE_MESSAGES[PASSKEY_PEER_LIMIT_REACHED],
        '',
      ],
    )
    assert.deepEqual(
      [await announce(1, 'stopped'), await announce(3), await announce(1)],
      ['', '', AUTH_FAILURE_MESSAGES[PASSKEY_PEER_LIMIT_REACHED]],
    )
    assert.equal(fixture.replica.store.peerCount, 2)
  })
}

for (const [transport, open] of Object.entries(FOREIGN_URL_TRANSPORTS))
  test(`${transport}: accepts imported passkeys and counts their peers, and rejects other passkeys`, async (t) => {
    const fixture = await open(t)
    fixture.applySettings({ passkeys: 'required' })
    const passkeys = importPasskeys(fixture, {
      long: 'Zz-_'.repeat(16),
      hex: 'ab12'.repeat(8),
      short: 't1234567',
    })
    let clientNumber = 0
    for (const [name, passkey] of [...Object.entries(passkeys), ['unknown', 'AB12'.repeat(8)] as const]) {
      const client = { clientNumber: ++clientNumber, infoHash: INFO_HASH, passkey }
      const wanted = name === 'unknown' ? AUTH_FAILURE_MESSAGES[INVALID_CREDENTIAL] : ''
      assert.equal(await fixture.announce(client), wanted, name)
      if (canSendPasskeyInScrape(transport)) assert.equal(await fixture.scrape(client), wanted, name)
      if (wanted === '') assert.equal(findCredentialByName(fixture.replica.store, 'passkey', name)?.peers, 1)
    }
  })

test('a stored peer may leave over UDP without its passkey, as BiglyBT does', async (t) => {
  const [, open] = Object.entries(TEST_TRANSPORTS).find(([name]) => /udp/i.test(name))!
  const fixture = await open(t)
  fixture.applySettings({ passkeys: 'required' })
  const join = { clientNumber: 1, infoHash: INFO_HASH, passkey: issuePasskeys(fixture).two! }
  const leave = { ...join, passkey: null, event: 'stopped' } as const
  const rejection = AUTH_FAILURE_MESSAGES[MISSING_CREDENTIAL]
  assert.equal(await fixture.announce(join), '')
  assert.equal(await fixture.announce({ ...join, passkey: null }), rejection)
  assert.equal(await fixture.announce({ ...leave, clientNumber: 2 }), rejection)
  assert.equal(await fixture.announce(leave), '')
  assert.equal(fixture.replica.store.peerCount, 0)
})

test("credits a passkey's bytes from announces with port 0 over HTTP and UDP, even at its peer limit", async (t) => {
  for (const pattern of [/http/i, /udp/i]) {
    const fixture = await Object.entries(TEST_TRANSPORTS).find(([name]) => pattern.test(name))![1](t)
    const { store } = fixture.replica
    fixture.applySettings({ passkeys: 'required' })
    const client = { infoHash: INFO_HASH, passkey: issuePasskeys(fixture).two! }
    for (const clientNumber of [1, 2]) await fixture.announce({ ...client, clientNumber })
    for (const uploadedWithoutPort of [100, 600])
      assert.equal(await fixture.announce({ ...client, clientNumber: 3, uploadedWithoutPort }), '')
    // The first announce is not `started`, so it only sets the baseline.
    assert.deepEqual(
      [findCredentialByName(store, 'passkey', 'two')?.uploadedBytes, store.peerCount],
      [500, 2],
    )
  }
})
