// Tests requests signed with a client key on each transport that accepts them, including the cases that are
// rejected.

import assert from 'node:assert/strict'
import { createHmac } from 'node:crypto'
import { test } from 'node:test'
import {
  type ClientKey,
  type Hmac,
  signedHeaders,
  signedTarget,
  signedUrlData,
} from '@skep/wire/crypto/signing.ts'
import { percentEncode, strictAnnounceReply } from '@skep/wire/tracker/http-tracker.ts'
import { ANNOUNCE_BYTES, decodeUdpResponse, encodeRequest } from '@skep/wire/tracker/udp-tracker.ts'
import { get, setUp } from '../../frontend/http/fixtures/client.ts'
import { LocalReplica } from '../../frontend/http/fixtures/local-replica.ts'
import { createPacketFixture } from '../../frontend/udp/fixtures/packet-bench.ts'
import { addCredentialEntry, revokeCredentialEntry } from '../../swarm/credentials/credential-entry.ts'
import {
  CredentialLookup,
  findCredentialByName,
  readSigningKeys,
} from '../../swarm/credentials/credentials.ts'
import { settingsEntry } from '../../swarm/entries/entry.ts'
import { Authenticator } from './authenticator.ts'
import { deriveClientKeySecret } from './passkey.ts'
import { PresentedCredential } from './presented-credential.ts'
import { AUTH_FAILURE_MESSAGES } from './rejections.ts'
import { SignatureVerifier } from './signatures.ts'

const hmac: Hmac = (key, data) => createHmac('sha256', key).update(data).digest()
const INFO_HASH = new Uint8Array(20).fill(1)
const PEER_ID = new Uint8Array(20).fill(2)

function nonce(n: number): string {
  return String(n).padStart(16, 'n')
}

function addClientKey(replica: LocalReplica, name: string): ClientKey {
  const initialSigningKeyBytes = new Uint8Array(64).map((_, i) => i + 1)
  replica.applyEntry(settingsEntry({ passkeys: 'required' }))
  replica.applyEntry(
    addCredentialEntry({ kind: 'key', name, createdAtSeconds: 1, proposalId: 1, initialSigningKeyBytes }),
  )
  const key = findCredentialByName(replica.store, 'key', name)!
  return { ...key, secret: deriveClientKeySecret(readSigningKeys(replica.store).clientKeySecret!, key) }
}

test('HTTP and RPC: serves a signed request once and rejects replays, tampering and revoked keys', async (t) => {
  const { replica, port } = await setUp(t, { trustedProxies: ['127.0.0.1'] })
  const key = addClientKey(replica, 'agent')
  const headers = { 'x-forwarded-for': '8.8.8.8' }
  const atSeconds = Math.floor(Date.now() / 1000)
  const ids = `info_hash=${percentEncode(INFO_HASH)}&peer_id=${percentEncode(PEER_ID)}`
  const byQuery = async (target: string, more = {}): Promise<string> => {
    const reply = strictAnnounceReply((await get(port, target, { headers: { ...headers, ...more } })).body)
    return reply.kind === 'failure' ? reply.reason : ''
  }
  const target = `/announce?${ids}&port=7001&left=1`
  const signed = signedTarget(key, target, { hmac, atSeconds, nonce: nonce(1) })
  assert.equal(await byQuery(target), AUTH_FAILURE_MESSAGES['missing credential'])
  const refused = strictAnnounceReply((await get(port, target, { headers })).body)
  assert(
    refused.kind === 'failure' && refused.intervalSeconds === 300,
    'a rejection carries a short retry interval',
  )
  assert.equal(
    await byQuery(signed.replace('port=7001', 'port=7002')),
    AUTH_FAILURE_MESSAGES['bad signature'],
  )
  assert.equal(await byQuery(signed), '')
  assert.equal(await byQuery(signed), AUTH_FAILURE_MESSAGES['replayed nonce'])
  const again = signedTarget(key, target, { hmac, atSeconds, nonce: nonce(2) })
  assert.equal(await byQuery(again, { 'odd!name': 'x' }), '')

  const path = '/skep.tracker.v1.Tracker/Announce'
  const fields = {
    infoHash: Buffer.from(INFO_HASH).toString('hex'),
    peerId: Buffer.from(PEER_ID).toString('hex'),
  }
  const body = JSON.stringify({ ...fields, port: 7001 })
  const call = async (signing: Record<string, string>, text = body): Promise<string> => {
    const all = { ...headers, ...signing, 'content-type': 'application/json' }
    const response = await get(port, path, { method: 'POST', headers: all, body: text })
    return response.status === 200 ? '' : JSON.parse(response.body.toString()).message
  }
  const sign = (n: number) =>
    signedHeaders(key, path, Buffer.from(body), { hmac, atSeconds, nonce: nonce(n) })
  assert.equal(await call({}), AUTH_FAILURE_MESSAGES['missing credential'])
  assert.equal(await call(sign(3)), '')
  assert.equal(await call(sign(3)), AUTH_FAILURE_MESSAGES['replayed nonce'])
  assert.equal(await call(sign(4), body.replace('7001', '7002')), AUTH_FAILURE_MESSAGES['bad signature'])
  replica.applyEntry(revokeCredentialEntry({ kind: 'key', name: 'agent' }))
  assert.equal(await call(sign(5)), AUTH_FAILURE_MESSAGES['bad signature'])
})

test('UDP: a signature is valid only for the announce that it covers', async (t) => {
  const replica = new LocalReplica()
  t.after(() => replica.stop())
  const key = addClientKey(replica, 'agent')
  const bench = createPacketFixture(replica.storeBuffers, { changeRingBuffers: replica.changeRingBuffers })
  const address = Uint8Array.of(8, 8, 8, 8)
  const connect = bench.handle(encodeRequest({ kind: 'connect', transactionId: 1 }), address, 1)!
  const connectionId = new DataView(connect.slice().buffer).getBigUint64(8)
  const ids = { kind: 'announce', connectionId, infoHash: INFO_HASH, peerId: PEER_ID, port: 0 } as const
  const rest = { downloaded: 0n, left: 1n, uploaded: 0n, event: 0, ip: 0, key: 0, numWant: -1 }
  const announce = (transactionId: number, urlData = new Uint8Array(0)) =>
    encodeRequest({ ...ids, ...rest, transactionId, urlData })
  const url = (transactionId: number) =>
    Buffer.from(signedUrlData(key, announce(transactionId).subarray(0, ANNOUNCE_BYTES), '/announce', hmac))
  const send = (datagram: Uint8Array): string => {
    const response = decodeUdpResponse(bench.handle(datagram, address, 1)!, 4)
    return response.kind === 'error' ? response.message : ''
  }
  assert.equal(
    send(announce(1)),
    AUTH_FAILURE_MESSAGES['no passkey over UDP'],
    'the announce has no URL data',
  )
  assert.equal(send(announce(1, url(1))), '')
  assert.equal(send(announce(1, url(1))), '', 'a retransmission is accepted')
  assert.equal(send(announce(2, url(1))), AUTH_FAILURE_MESSAGES['bad signature'])
})

test('accepts two minutes of clock skew and remembers a nonce for as long as it could be replayed', async (t) => {
  const replica = new LocalReplica()
  t.after(() => replica.stop())
  const key = addClientKey(replica, 'agent')
  const hour = 3600
  let now = 1_800_000_000
  const authenticator = new Authenticator(replica.store, () => now * 1000)
  const words = new Int32Array(INFO_HASH.buffer)
  const authenticate = (n: number, atSeconds: number) => {
    const credential = new PresentedCredential()
    const query = signedTarget(key, '/announce?x=1', { hmac, atSeconds, nonce: nonce(n) }).slice(10)
    credential.parseSignedQuery('/announce', query, 0, query.length)
    authenticator.refreshClock()
    return authenticator.authenticate(credential, words, 0)
  }
  assert.deepEqual([authenticate(1, now - 120), authenticate(2, now + 120)], ['accepted', 'accepted'])
  assert.deepEqual([authenticate(3, now - 121), authenticate(4, now + hour)], ['clock skew', 'clock skew'])
  now += 239
  assert.equal(
    authenticate(2, now - 119),
    'replayed nonce',
    'the nonce is remembered while its timestamp is valid',
  )
  now += 2
  assert.equal(authenticate(2, now), 'accepted')
})

test('one client key cannot fill the nonce cache and lock out other keys', (t) => {
  const replica = new LocalReplica()
  t.after(() => replica.stop())
  const keys = ['greedy', 'modest'].map((name) => addClientKey(replica, name))
  const signatures = new SignatureVerifier(replica.store, new CredentialLookup(replica.store), 8)
  const now = 1_800_000_000
  let n = 0
  const authenticate = (key: ClientKey, atSeconds: number) => {
    const credential = new PresentedCredential()
    const query = signedTarget(key, '/announce?x=1', { hmac, atSeconds, nonce: nonce(n++) }).slice(10)
    credential.parseSignedQuery('/announce', query, 0, query.length)
    return signatures.verify(credential, atSeconds)
  }
  const [greedy, modest] = keys as [ClientKey, ClientKey]
  assert.deepEqual(
    [greedy, greedy, greedy, modest, modest].map((key) => authenticate(key, now)),
    ['accepted', 'accepted', 'too many nonces', 'accepted', 'accepted'],
  )
  assert.equal(
    authenticate(greedy, now + 241),
    'accepted',
    'the key is accepted again once its nonces expire',
  )
})
