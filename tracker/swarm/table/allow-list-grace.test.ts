// Tests when the grace period of an allow list begins and ends. test/allow-list-grace.slow.test.ts tests what
// clients get.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { TestSite } from '../accounting/fixtures/site.ts'
import { accessListChangeEntry, settingsEntry } from '../entries/entry.ts'
import { shardEntry } from '../slots/commands.ts'
import { ALLOW_LIST, DENY_LIST } from './access.ts'
import { allowListGraceHoursOf } from './allow-list-grace.ts'

const HASH = new Uint8Array(20).fill(1)
const RECOVERY_ENTRY = shardEntry({ action: 'new epoch', epoch: 1 })

function recoveredSite(): TestSite {
  const site = new TestSite()
  site.applier.apply(accessListChangeEntry(ALLOW_LIST, 'add', 1, HASH))
  site.applier.apply(RECOVERY_ENTRY)
  return site
}

test('the grace period ends after 24 hours, and other shards are told of each hour', () => {
  const site = recoveredSite()
  const { control } = site.store
  control.isSharded = 1
  for (let hours = 24; hours > 0; hours--) {
    control.timeMs += 3598_000
    site.advanceSeconds(1)
    assert.deepEqual([allowListGraceHoursOf(site.store), control.configVersion], [hours, 24 - hours])
    site.advanceSeconds(1)
  }
  assert.equal(allowListGraceHoursOf(site.store), 0)
})

test('only an applied replacement of the allow list ends the grace period', () => {
  const { applier, store } = recoveredSite()
  applier.apply(accessListChangeEntry(DENY_LIST, 'replace', 1, HASH))
  applier.apply(accessListChangeEntry(ALLOW_LIST, 'replace', 1, HASH))
  assert.equal(allowListGraceHoursOf(store), 24)
  applier.apply(accessListChangeEntry(ALLOW_LIST, 'replace', 2, HASH))
  assert.equal(allowListGraceHoursOf(store), 0)
})

test('there is no grace period without passkeys, or for a list that is newer than the recovery', () => {
  const open = recoveredSite()
  open.applier.apply(settingsEntry({ passkeys: 'off' }))
  const later = new TestSite()
  later.applier.apply(RECOVERY_ENTRY)
  later.applier.apply(accessListChangeEntry(ALLOW_LIST, 'add', 1, HASH))
  assert.deepEqual([allowListGraceHoursOf(open.store), allowListGraceHoursOf(later.store)], [0, 0])
})
