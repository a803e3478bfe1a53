// Tests WebTorrent tracker messages as `bittorrent-tracker` 11 sends them, and invalid ones.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  announceReply,
  failureReply,
  forwardedSignal,
  MAX_OFFERS,
  readWebRequest,
  scrapeReply,
} from './web-tracker.ts'

const HASH = '\xff\0é"\\'.padEnd(20, '\n')
const PEER = '-WW0210-0123456789ab'
const offer = (n: number) => ({ offer: { type: 'offer', sdp: `v=${n}` }, offer_id: String(n).repeat(20) })
const announce = { action: 'announce', info_hash: HASH, peer_id: PEER }
const read = (message: unknown) => readWebRequest(JSON.stringify(message))

test('parses an announce with offers and ignores unknown fields', () => {
  const amounts = { uploaded: 0, downloaded: 5, left: 7, numwant: 2, trackerid: 'x' }
  assert.deepEqual(
    read({ ...announce, ...amounts, event: 'started', offers: [offer(1), offer(2), offer(3)] }),
    {
      kind: 'announce',
      infoHash: HASH,
      peerId: PEER,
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
  const seeds = (left: unknown): unknown => (read({ ...announce, left }) as { seeder?: boolean }).seeder
  assert.deepEqual([0, '0', null, undefined, '', 1, 'x'].map(seeds), [
    ...[true, true, false, false, false, false, false],
  ])
})

test('accepts at most ten offers and drops invalid ones', () => {
  const invalid = [
    null,
    {},
    { ...offer(1), offer_id: 5 },
    { ...offer(1), offer: { type: 'answer', sdp: 'x' } },
  ]
  const many = Array.from({ length: 30 }, (_, i) => offer(i))
  const offersOf = (offers: unknown): number =>
    (read({ ...announce, offers }) as unknown as { offers: [] }).offers.length
  assert.deepEqual([offersOf(invalid), offersOf(many), offersOf('x')], [0, MAX_OFFERS, 0])
})

test('parses a WebRTC answer and requires its recipient', () => {
  const answer = {
    ...announce,
    answer: { type: 'answer', sdp: 'v=0' },
    to_peer_id: 'p'.repeat(20),
    offer_id: 'o',
  }
  assert.deepEqual(read(answer), {
    kind: 'answer',
    infoHash: HASH,
    peerId: PEER,
    to: 'p'.repeat(20),
    offer: { id: 'o', sdp: 'v=0' },
  })
  const { to_peer_id, ...withoutRecipient } = answer
  assert.equal(read(withoutRecipient).kind, 'error')
  assert.equal(read({ ...answer, answer: 'x' }).kind, 'error')
})

test('parses a scrape of one or several torrents', () => {
  const other = 'b'.repeat(20)
  assert.deepEqual(read({ action: 'scrape', info_hash: HASH }), { kind: 'scrape', infoHashes: [HASH] })
  assert.deepEqual(read({ action: 'scrape', info_hash: [HASH, other] }), {
    kind: 'scrape',
    infoHashes: [HASH, other],
  })
  for (const info_hash of [undefined, [], [HASH, 5], Array(300).fill(HASH)])
    assert.equal(read({ action: 'scrape', info_hash }).kind, 'error')
})

test('reports an invalid message with its action and infohash where known', () => {
  const invalid = [
    ['{', '', ''],
    ['5', '', ''],
    ['{"action":"connect"}', '', ''],
    [JSON.stringify({ ...announce, info_hash: 'short' }), 'announce', ''],
    [JSON.stringify({ ...announce, info_hash: '€'.repeat(20) }), 'announce', ''],
    [JSON.stringify({ ...announce, peer_id: 7 }), 'announce', HASH],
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
  assert.deepEqual(JSON.parse(announceReply(HASH, counts, 120)), {
    action: 'announce',
    info_hash: HASH,
    interval: 120,
    ...countFields,
  })
  assert.deepEqual(JSON.parse(scrapeReply(new Map([[HASH, counts]]), 120)), {
    action: 'scrape',
    files: { [HASH]: countFields },
    flags: { min_request_interval: 120 },
  })
  assert.deepEqual(JSON.parse(failureReply('no', 'announce', HASH)), {
    action: 'announce',
    info_hash: HASH,
    'failure reason': 'no',
  })
  const passed = JSON.parse(forwardedSignal('offer', HASH, PEER, { id: 'o', sdp: 'v=0' }))
  assert.deepEqual(passed, { ...announce, offer_id: 'o', offer: { type: 'offer', sdp: 'v=0' } })
})
