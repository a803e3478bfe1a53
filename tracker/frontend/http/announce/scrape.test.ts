// Tests the full scrape of a table that has many torrents without peers.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { runAtOnce } from '@skep/wire/steps.ts'
import { bootstrappedStore, SMALL_LIMITS, TestSite } from '../../../swarm/accounting/fixtures/site.ts'
import { Announcer } from '../../../swarm/queries/announce.ts'
import { MAX_FULL_SCRAPE_TORRENTS, scrapeAllTorrents } from './scrape.ts'

test('leaves out the torrents without peers only if there would be too many', () => {
  const site = new TestSite(bootstrappedStore({ ...SMALL_LIMITS, torrents: 3 * MAX_FULL_SCRAPE_TORRENTS }))
  const importCounts = (count: number): void => {
    for (let i = 0; i < count; i++)
      site.applier.tableWriter.importCompletions(Int32Array.of(i, 1, 2, 3, 4), 1)
  }
  const sizeOfScrape = () => runAtOnce(scrapeAllTorrents(new Announcer(site.store, 1), site.store))?.size
  site.announce({ user: null, torrent: 1 })
  importCounts(10)
  assert.equal(sizeOfScrape(), 11)
  importCounts(MAX_FULL_SCRAPE_TORRENTS)
  assert.equal(sizeOfScrape(), 1)
  site.announce({ user: null, torrent: 2 })
  site.advanceSeconds(2)
  assert.equal(sizeOfScrape(), 2)
})
