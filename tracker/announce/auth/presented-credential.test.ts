// Tests the parsing of credentials from every supported position in a request, and of malformed ones.

import assert from 'node:assert/strict'
import { createHmac } from 'node:crypto'
import { test } from 'node:test'
import { type ClientKey, type Hmac, signedTarget, signedUrlData } from '@skep/wire/crypto/signing.ts'
import { deriveClientKeySecret, encodePasskey, passkeyMac } from './passkey.ts'
import {
  CREDENTIAL_KIND_PASSKEY,
  CREDENTIAL_KIND_SIGNATURE,
  MALFORMED_CREDENTIAL,
  NO_CREDENTIAL,
  PresentedCredential,
} from './presented-credential.ts'

const PASSKEY_FIELDS = {
  signingKey: new Uint8Array(32).fill(1),
  keyGeneration: 3,
  number: 0xfffe_0007,
  salt: 0,
  expirySeconds: 0xffff_ffff,
  infoHash: new Uint8Array(20).fill(9),
}
const PASSKEY_TEXT = encodePasskey(PASSKEY_FIELDS)
const hmac: Hmac = (key, data) => createHmac('sha256', key).update(data).digest()
const CLIENT_KEY: ClientKey = {
  name: 'a',
  number: 65_541,
  secret: deriveClientKeySecret(PASSKEY_FIELDS.signingKey, { number: 65_541, salt: 0 }),
}

function credentialFromUrlData(url: string, announce = new Uint8Array(98)): PresentedCredential {
  const credential = new PresentedCredential()
  const bytes = Buffer.from(`${url}behind it`, 'latin1')
  credential.parseBep41UrlData(bytes, url.length, announce, 0, announce.length)
  return credential
}

test('a passkey has a stable encoding that depends on key generation, record number, salt, expiry and info_hash', () => {
  assert.equal(PASSKEY_TEXT, '__4AB12HehRdzKVdNRDM5YZwr7Q')
  const all = new Set([PASSKEY_TEXT])
  for (const other of [
    { keyGeneration: 4 },
    { number: 7 },
    { salt: -1 },
    { expirySeconds: 0 },
    { infoHash: null },
  ])
    all.add(encodePasskey({ ...PASSKEY_FIELDS, ...other }))
  assert.equal(all.size, 6)
})

test('the secret of a client key depends on the salt, and an unsalted secret stays the same', () => {
  const { signingKey } = PASSKEY_FIELDS
  assert.deepEqual(CLIENT_KEY.secret, hmac(signingKey, Buffer.from('skep key\x00\x01\x00\x05')))
  assert.notDeepEqual(CLIENT_KEY.secret, deriveClientKeySecret(signingKey, { number: 65_541, salt: 1 }))
})

test('parses a passkey from the path or query in UDP URL data', () => {
  for (const url of [
    `/announce?t=${PASSKEY_TEXT}`,
    `/t/${PASSKEY_TEXT}/announce`,
    `/t/${PASSKEY_TEXT}`,
    `/announce?x=1&t=${PASSKEY_TEXT}&key=5`,
    `?t=${PASSKEY_TEXT}`,
    `/announce?tt=1&t=${PASSKEY_TEXT}`,
    `/${PASSKEY_TEXT}/announce`,
    `/${PASSKEY_TEXT}/announce.php?x=1`,
    `/announce/${PASSKEY_TEXT}`,

    `/${PASSKEY_TEXT}`,
    `/${PASSKEY_TEXT}/`,
    `/${PASSKEY_TEXT}?x=1`,
    `/${'x'.repeat(20)}?t=${PASSKEY_TEXT}`,
    `/announce.php?passkey=${PASSKEY_TEXT}`,
    `/x/announce?passkey=${PASSKEY_TEXT}`,
  ]) {
    const credential = credentialFromUrlData(url)
    assert.deepEqual(
      [credential.kind, credential.credentialNumber],
      [CREDENTIAL_KIND_PASSKEY, PASSKEY_FIELDS.number],
      url,
    )
    assert.deepEqual(Buffer.from(credential.mac.buffer), Buffer.from(passkeyMac(PASSKEY_FIELDS)), url)
  }
  for (const url of [
    '',
    '/',
    '/announce',
    '/announce?x=y',
    '/announce?',
    '/announce?key=5',
    '/announces',
    '/tracker.example.announce',
    '/t',
    '/announce/',
    '/short/announce',
    `/${PASSKEY_TEXT}/announced`,
  ])
    assert.equal(credentialFromUrlData(url).kind, NO_CREDENTIAL, url)
  for (const url of [
    '/announce?t=',
    `/announce?t=${'A'.repeat(65)}`,
    '/announce?passkey=1234567',
    '/t//announce',
    `/announce?t=${PASSKEY_TEXT.slice(0, 26)}+`,
    `/announce?t=é${PASSKEY_TEXT.slice(1)}`,
  ])
    assert.equal(credentialFromUrlData(url).kind, MALFORMED_CREDENTIAL, url)
})

test('a passkey whose two padding bits are not zero does not count as issued', () => {
  const digits = 'ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_'
  const last = digits.indexOf(PASSKEY_TEXT.at(-1)!)
  for (const spare of [1, 2, 3])
    assert.equal(
      credentialFromUrlData(`/announce?t=${PASSKEY_TEXT.slice(0, 26)}${digits[last + spare]}`)
        .hasIssuedFormat,
      false,
    )
})

test('parses signatures and the signed data from UDP URL data and HTTP queries', () => {
  const announce = new Uint8Array(98).fill(4)
  const udp = credentialFromUrlData(signedUrlData(CLIENT_KEY, announce, '/announce', hmac), announce)
  assert.deepEqual(
    [udp.kind, udp.credentialNumber, udp.nonce],
    [CREDENTIAL_KIND_SIGNATURE, CLIENT_KEY.number, ''],
  )
  assert.deepEqual(
    Buffer.from(udp.mac.buffer),
    Buffer.from(hmac(CLIENT_KEY.secret, udp.signedBytes)).subarray(0, 16),
  )
  const signing = { hmac, atSeconds: 1_800_000_000, nonce: 'abcdefghij_-mnop' }
  const query = signedTarget(CLIENT_KEY, '/announce?port=1', signing).slice('/announce?'.length)
  const http = new PresentedCredential()
  http.parseSignedQuery('/announce', query, 0, query.length)
  assert.deepEqual(
    [http.kind, http.credentialNumber, http.signedAtUnixSeconds],
    [CREDENTIAL_KIND_SIGNATURE, CLIENT_KEY.number, signing.atSeconds],
  )
  assert.deepEqual(
    Buffer.from(http.mac.buffer),
    Buffer.from(hmac(CLIENT_KEY.secret, http.signedBytes)).subarray(0, 16),
  )
  // The last malformed query replaces `p` (U+0070) with U+0170, which has the same low byte.
  const others = [
    `${query}&x=1`,
    query.replace('&at=', '&et='),
    query.slice(0, -1),
    'mac=',
    `\u0170${query.slice(1)}`,
  ]
  for (const broken of others)
    http.parseSignedQuery('/announce', broken, 0, broken.length) ??
      assert.equal(http.kind, MALFORMED_CREDENTIAL, broken)
  for (const url of ['?k=', '?k=1', '?k=1.', `?k=99999999999.${'A'.repeat(22)}`, `?k=x.${'A'.repeat(22)}`])
    assert.equal(credentialFromUrlData(url).kind, MALFORMED_CREDENTIAL, url)
})
