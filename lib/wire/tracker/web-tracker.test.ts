// Tests WebTorrent tracker messages as `bittorrent-tracker` 11 sends them, and invalid ones.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  announceReply,
  encodeForwardedSignal,
  failureReply,
  MAX_OFFERS,
  readWebRequest,
  scrapeReply,
} from './web-tracker.ts'

const INFO_HASH = '\xff\0é"\\'.padEnd(20, '\n')
const PEER_ID = '-WW0210-0123456789ab'

function makeOffer(n: number) {
  return { offer: { type: 'offer', sdp: `v=${n}` }, offer_id: String(n).repeat(20) }
}

const announceMessage = { action: 'announce', info_hash: INFO_HASH, peer_id: PEER_ID }

function readAsRequest(message: unknown) {
  return readWebRequest(JSON.stringify(message))
}

test('parses an announce with offers and ignores unknown fields', () => {
  const amounts = { uploaded: 0, downloaded: 5, left: 7, numwant: 2, trackerid: 'x' }
  assert.deepEqual(
    readAsRequest({
      ...announceMessage,
      ...amounts,
      event: 'started',
      offers: [makeOffer(1), makeOffer(2), makeOffer(3)],
    }),
    {
      ignoredOfferCount: 1,
      kind: 'announce',
      infoHash: INFO_HASH,
      peerId: PEER_ID,
      event: 'started',
      seeder: false,
      downloadedBytes: 5,
      uploadedBytes: 0,
      offers: [
        { id: '1'.repeat(20), sdp: 'v=1' },
        { id: '2'.repeat(20), sdp: 'v=2' },
      ],
    },
  )
})

test('treats left=0 as a seeder and an unknown `left` as a leecher', () => {
  const seeds = (left: unknown): unknown =>
    (readAsRequest({ ...announceMessage, left }) as { seeder?: boolean }).seeder
  assert.deepEqual([0, '0', null, undefined, '', 1, 'x'].map(seeds), [
    true,
    true,
    false,
    false,
    false,
    false,
    false,
  ])
})

test('accepts at most ten offers and drops invalid ones', () => {
  const invalid = [
    null,
    {},
    { ...makeOffer(1), offer_id: 5 },
    { ...makeOffer(1), offer: { type: 'answer', sdp: 'x' } },
  ]
  const many = Array.from({ length: 30 }, (_, i) => makeOffer(i))
  const offersOf = (offers: unknown): number =>
    (readAsRequest({ ...announceMessage, offers }) as unknown as { offers: [] }).offers.length
  assert.deepEqual([offersOf(invalid), offersOf(many), offersOf('x')], [0, MAX_OFFERS, 0])
})

test('parses a WebRTC answer and requires its recipient', () => {
  const answer = {
    ...announceMessage,
    answer: { type: 'answer', sdp: 'v=0' },
    to_peer_id: 'p'.repeat(20),
    offer_id: 'o',
  }
  assert.deepEqual(readAsRequest(answer), {
    kind: 'answer',
    infoHash: INFO_HASH,
    peerId: PEER_ID,
    to: 'p'.repeat(20),
    offer: { id: 'o', sdp: 'v=0' },
  })
  const { to_peer_id, ...withoutRecipient } = answer
  assert.equal(readAsRequest(withoutRecipient).kind, 'error')
  assert.equal(readAsRequest({ ...answer, answer: 'x' }).kind, 'error')
})

test('parses a scrape of one or several torrents', () => {
  const other = 'b'.repeat(20)
  assert.deepEqual(readAsRequest({ action: 'scrape', info_hash: INFO_HASH }), {
    kind: 'scrape',
    infoHashes: [INFO_HASH],
  })
  assert.deepEqual(readAsRequest({ action: 'scrape', info_hash: [INFO_HASH, other] }), {
    kind: 'scrape',
    infoHashes: [INFO_HASH, other],
  })
  for (const info_hash of [undefined, [], [INFO_HASH, 5], Array(300).fill(INFO_HASH)])
    assert.equal(readAsRequest({ action: 'scrape', info_hash }).kind, 'error')
})

test('reports an invalid message with its action and infohash where known', () => {
  const invalid = [
    ['{', '', ''],
    ['5', '', ''],
    ['{"action":"connect"}', '', ''],
    [JSON.stringify({ ...announceMessage, info_hash: 'short' }), 'announce', ''],
    [JSON.stringify({ ...announceMessage, info_hash: '€'.repeat(20) }), 'announce', ''],
    [JSON.stringify({ ...announceMessage, peer_id: 7 }), 'announce', INFO_HASH],
  ] as const
  for (const [text, action, infoHash] of invalid) {
    const error = readWebRequest(text)
    assert(error.kind === 'error' && error.reason !== '')
    assert.deepEqual([error.action, error.infoHash], [action, infoHash], text)
  }
})

test('responses have the fields that clients expect', () => {
  const counts = { seeders: 2, leechers: 3, completed: 4 }
  const countFields = { complete: 2, incomplete: 3, downloaded: 4 }
  assert.deepEqual(JSON.parse(announceReply(INFO_HASH, counts, 120)), {
    action: 'announce',
    info_hash: INFO_HASH,
    interval: 120,
    ...countFields,
  })
  assert.deepEqual(JSON.parse(scrapeReply(new Map([[INFO_HASH, counts]]), 120)), {
    action: 'scrape',
    files: { [INFO_HASH]: countFields },
    flags: { min_request_interval: 120 },
  })
  assert.deepEqual(JSON.parse(failureReply('no', 'announce', INFO_HASH)), {
    action: 'announce',
    info_hash: INFO_HASH,
    'failure reason': 'no',
    interval: 120,
  })
  const passed = JSON.parse(encodeForwardedSignal('offer', INFO_HASH, PEER_ID, { id: 'o', sdp: 'v=0' }))
  assert.deepEqual(passed, { ...announceMessage, offer_id: 'o', offer: { type: 'offer', sdp: 'v=0' } })
})
