// Runs one table of passkey cases against every transport.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  addCredentialEntry,
  revokeCredentialEntry,
  rotateKeyEntry,
} from '../../swarm/credentials/credential-entry.ts'
import { credentialKeys, findCredentialByName } from '../../swarm/credentials/credentials.ts'
import type { Store } from '../../swarm/table/store.ts'
import { encodePasskey } from './passkey.ts'
import {
  AUTH_FAILURE_MESSAGES,
  INVALID_CREDENTIAL,
  MISSING_CREDENTIAL,
  MISSING_OVER_UDP,
  PASSKEY_PEER_LIMIT,
  WRONG_TORRENT,
} from './rejections.ts'
import { scrapesWithPasskeys, TEST_TRANSPORTS, type TransportFixture } from './transports.case.ts'

const TORRENT = new Uint8Array(20).fill(1)
const OTHER_TORRENT = new Uint8Array(20).fill(2)

/** Expected result code for each passkey, when passkeys are optional and when they are required. */
const CASES: { readonly [passkey: string]: { optional: number; required: number } } = {
  none: { optional: 0, required: MISSING_CREDENTIAL },
  'for all torrents': { optional: 0, required: 0 },
  'for this torrent': { optional: 0, required: 0 },
  'for another torrent': { optional: WRONG_TORRENT, required: WRONG_TORRENT },
  expired: { optional: INVALID_CREDENTIAL, required: INVALID_CREDENTIAL },
  revoked: { optional: INVALID_CREDENTIAL, required: INVALID_CREDENTIAL },
  'revoked, with its slot reused': { optional: INVALID_CREDENTIAL, required: INVALID_CREDENTIAL },
  forged: { optional: INVALID_CREDENTIAL, required: INVALID_CREDENTIAL },
  malformed: { optional: INVALID_CREDENTIAL, required: INVALID_CREDENTIAL },
  'signed with the previous key': { optional: 0, required: 0 },
  'signed with a retired key': { optional: INVALID_CREDENTIAL, required: INVALID_CREDENTIAL },
}

const passkeyOf = (store: Store, name: string): string => {
  const { number, expirySeconds, infoHash } = findCredentialByName(store, 'passkey', name)!
  const { generation, passkeyKey } = credentialKeys(store)
  return encodePasskey({ key: passkeyKey!, generation, number, expirySeconds, infoHash })
}

/** Issues the passkeys named in `CASES`, and one that is limited to two peers. */
function issuePasskeys({ replica }: TransportFixture): { readonly [name: string]: string | null } {
  const { store } = replica
  const add = (name: string, more: object = {}): string => {
    const spare = new Uint8Array(64).map((_, i) => i * 7 + 1)
    replica.propose(addCredentialEntry({ kind: 'passkey', name, madeSeconds: 1, mark: 1, spare, ...more }))
    return passkeyOf(store, name)
  }
  const retired = add('gone')
  replica.propose(rotateKeyEntry({ key: new Uint8Array(32).fill(5) }))
  const before = add('before')
  const revoked = [add('revoked'), add('replaced')]
  replica.propose(rotateKeyEntry({ key: new Uint8Array(32).fill(6) }))
  replica.propose(revokeCredentialEntry({ kind: 'passkey', name: 'revoked' }))
  replica.propose(revokeCredentialEntry({ kind: 'passkey', name: 'replaced' }))
  const all = add('all')
  return {
    none: null,
    'for all torrents': all,
    'for this torrent': add('here', { infoHash: TORRENT }),
    'for another torrent': add('elsewhere', { infoHash: OTHER_TORRENT }),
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

const MODES = ['off', 'optional', 'required'] as const

for (const [transport, open] of Object.entries(TEST_TRANSPORTS)) {
  test(`${transport}: accepts or rejects each kind of passkey when passkeys are optional or required, and stores only accepted peers`, async (t) => {
    let n = 0
    for (const mode of MODES) {
      // Use a new tracker per mode. A stricter mode would evict WebSocket peers of the previous mode at an
      // unpredictable time.
      const fixture = await open(t)
      const passkeys = issuePasskeys(fixture)
      let stored = 0
      fixture.set({ passkeys: mode })
      for (const [name, expected] of Object.entries(CASES)) {
        const wanted = AUTH_FAILURE_MESSAGES[mode === 'off' ? 0 : expected[mode]]
        const client = { n: ++n, infoHash: TORRENT, passkey: passkeys[name]! }
        if (wanted === '') stored++
        assert.equal(await fixture.announce(client), wanted, `${mode}: ${name}`)
        assert.equal(fixture.replica.store.peerCount, stored, `${mode}: ${name}: stored peers`)
        if (scrapesWithPasskeys(transport))
          assert.equal(await fixture.scrape(client), wanted, `${mode}: ${name}: scrape`)
      }
      if (scrapesWithPasskeys(transport)) continue
      const wanted = mode === 'required' ? AUTH_FAILURE_MESSAGES[MISSING_OVER_UDP] : ''
      assert.equal(await fixture.scrape({ n, infoHash: TORRENT, passkey: null }), wanted)
    }
  })

  test(`${transport}: enforces a passkey's peer limit and admits another peer after one stops`, async (t) => {
    const fixture = await open(t)
    fixture.set({ passkeys: 'required' })
    const passkey = issuePasskeys(fixture).two!
    const announce = (n: number, event?: 'stopped') =>
      fixture.announce({ n, infoHash: TORRENT, passkey, ...(event === undefined ? {} : { event }) })
    assert.deepEqual([await announce(1), await announce(2), await announce(1)], ['', '', ''])
    assert.deepEqual(
      [await announce(3), await announce(3), await announce(2)],
      [AUTH_FAILURE_MESSAGES[PASSKEY_PEER_LIMIT], AUTH_FAILURE_MESSAGES[PASSKEY_PEER_LIMIT], ''],
    )
    assert.deepEqual(
      [await announce(1, 'stopped'), await announce(3), await announce(1)],
      ['', '', AUTH_FAILURE_MESSAGES[PASSKEY_PEER_LIMIT]],
    )
    assert.equal(fixture.replica.store.peerCount, 2)
  })
}
