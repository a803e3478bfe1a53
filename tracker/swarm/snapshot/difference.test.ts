// Tests the preview of a restore.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { runAtOnce } from '@skep/wire/steps.ts'
import { TestSite } from '../accounting/fixtures/site.ts'
import { restoreDifference } from './difference.ts'

test('counts the peers of both families, and lists the losses of the lowest info_hashes', () => {
  const [current, next] = [new TestSite(), new TestSite()]
  const join = (site: TestSite, torrent: number, address: string, left = 1) =>
    site.announce({ user: null, torrent, address, left, peerId: site.store.peerCount })
  for (let torrent = 200; torrent > 0; torrent--) {
    for (const address of ['8.0.0.1', '2a00::1', '2a00::2']) join(current, torrent, address)
    // A leecher that is a seeder in the backup is kept.
    for (const address of torrent % 2 === 0 ? ['8.0.0.1', '2a00::1', '9.0.0.1'] : [])
      join(next, torrent, address, 0)
  }
  for (let i = 2; i <= 100; i++) join(current, 1, `8.0.0.${i}`)
  join(next, 2, '2a00::2')
  const { examples, ...counts } = runAtOnce(restoreDifference(current.store, next.store))
  assert.deepEqual(counts, { removed: 498, added: 100, kept: 201, torrents: 199 })
  assert.deepEqual(
    examples.map(({ infoHash }) => Number.parseInt(infoHash.slice(0, 2), 16)),
    [1, 3, 4, 5, 6, 7, 8, 9, 10, 11],
  )
  assert.deepEqual([examples[0]!.peers, examples[0]!.addresses.length], [102, 10])
  // The fixture's port is not in network byte order.
  assert.deepEqual(examples[2], { infoHash: '04'.repeat(20), peers: 1, addresses: ['[2a00::2]:57626'] })
})
