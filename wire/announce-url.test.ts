// What of an announce URL is somebody's own, and what is left for everybody.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { publicUrl, shareableUrl, ticketOf, withTickets } from './announce-url.ts'

const TICKET = '__4AB12HehRdzKVdNRDM5YZwr7Q'
const PASSKEY = '0123456789abcdef0123456789ABCDEF'

test('tickets and passkeys are taken out wherever they stand, and nothing else changes', () => {
  for (const [personal, open, ticket] of [
    [`https://t.example/t/${TICKET}/announce`, 'https://t.example/announce', TICKET],
    [`udp://t.example:6969/announce?t=${TICKET}`, 'udp://t.example:6969/announce', TICKET],
    [`http://[2001:db8::1]:80/a?x=1&t=${TICKET}&y=%zz`, 'http://[2001:db8::1]:80/a?x=1&y=%zz', TICKET],
    [`https://t.example/t/${TICKET}`, 'https://t.example', TICKET],
    [`https://t.example/${PASSKEY}/announce`, 'https://t.example/announce', null],
    [`https://t.example/announce.php?passkey=${PASSKEY}&a`, 'https://t.example/announce.php?a', null],
    ['http://me:secret@t.example/announce', 'http://t.example/announce', null],
  ] as const) {
    assert.equal(publicUrl(personal), open, personal)
    assert.equal(ticketOf(personal), ticket, personal)
  }
  for (const url of [
    ...['udp://t.example:6969/announce', 'https://t.example/announce?t=5', 'http://t.example/t/x/announce'],
    ...['wss://t.example/#t', 'no URL', '', 'http://t.example/announce?', `http://t.example/x${PASSKEY}/a`],
  ])
    assert.deepEqual([publicUrl(url), ticketOf(url)], [url, null])
})

test('who has a ticket for a tracker of a torrent uses it there', () => {
  const mine = [`https://t.example/t/${TICKET}/announce`, 'udp://other.example:1/announce']
  const tiers = [['https://t.example/announce', 'udp://t.example:6969/announce'], ['udp://b.example:1']]
  assert.deepEqual(withTickets(tiers, mine), [[mine[0], 'udp://t.example:6969/announce'], tiers[1]])
})

test('a URL is shareable if nothing but a Skep ticket can be personal in it', () => {
  for (const url of ['udp://t.example:1', 'wss://t.example/', 'http://[::1]:80/announce.php'])
    assert.equal(shareableUrl(url), url)
  assert.equal(shareableUrl(`https://t.example/t/${TICKET}/announce`), 'https://t.example/announce')
  for (const rest of ['/k/announce', '/announce/k', '/announce?pid=k', `/announce?t=${TICKET}&pid=k`, '/k'])
    assert.equal(shareableUrl(`https://t.example${rest}`), null)
})
