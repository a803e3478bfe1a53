// Tests the detection and removal of passkeys in announce URLs.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { publicUrl, shareableUrl, skepPasskeyOf, withPersonalUrls } from './announce-url.ts'

const SKEP_PASSKEY = '__4AB12HehRdzKVdNRDM5YZwr7Q'
const PASSKEY = '0123456789abcdef0123456789ABCDEF'

test('removes passkeys from the path, query and user info, and changes nothing else', () => {
  for (const [personal, open, passkey] of [
    [`https://t.example/t/${SKEP_PASSKEY}/announce`, 'https://t.example/announce', SKEP_PASSKEY],
    [`udp://t.example:6969/announce?t=${SKEP_PASSKEY}`, 'udp://t.example:6969/announce', SKEP_PASSKEY],
    [
      `http://[2001:db8::1]:80/a?x=1&t=${SKEP_PASSKEY}&y=%zz`,
      'http://[2001:db8::1]:80/a?x=1&y=%zz',
      SKEP_PASSKEY,
    ],
    [`https://t.example/t/${SKEP_PASSKEY}`, 'https://t.example', SKEP_PASSKEY],
    [`https://t.example/${PASSKEY}/announce`, 'https://t.example/announce', null],
    [`https://t.example/announce.php?passkey=${PASSKEY}&a`, 'https://t.example/announce.php?a', null],
    ['http://me:secret@t.example/announce', 'http://t.example/announce', null],
  ] as const) {
    assert.equal(publicUrl(personal), open, personal)
    assert.equal(skepPasskeyOf(personal), passkey, personal)
  }
  for (const url of [
    'udp://t.example:6969/announce',
    'https://t.example/announce?t=5',
    'http://t.example/t/x/announce',
    'wss://t.example/#t',
    'no URL',
    '',
    'http://t.example/announce?',
    `http://t.example/x${PASSKEY}/a`,
  ])
    assert.deepEqual([publicUrl(url), skepPasskeyOf(url)], [url, null])
})

test('substitutes the personal URL for a tracker that has one', () => {
  const personalUrls = [`https://t.example/t/${SKEP_PASSKEY}/announce`, 'udp://other.example:1/announce']
  const tiers = [['https://t.example/announce', 'udp://t.example:6969/announce'], ['udp://b.example:1']]
  assert.deepEqual(withPersonalUrls(tiers, personalUrls), [
    [personalUrls[0], 'udp://t.example:6969/announce'],
    tiers[1],
  ])
})

test('a URL is shareable only if nothing but a Skep passkey can be personal in it', () => {
  for (const url of ['udp://t.example:1', 'wss://t.example/', 'http://[::1]:80/announce.php'])
    assert.equal(shareableUrl(url), url)
  assert.equal(shareableUrl(`https://t.example/t/${SKEP_PASSKEY}/announce`), 'https://t.example/announce')
  for (const rest of [
    '/k/announce',
    '/announce/k',
    '/announce?pid=k',
    `/announce?t=${SKEP_PASSKEY}&pid=k`,
    '/k',
  ])
    assert.equal(shareableUrl(`https://t.example${rest}`), null)
})
