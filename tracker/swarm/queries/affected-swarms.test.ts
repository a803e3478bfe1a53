// Tests the count of the peers that a change of settings would reject.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { TestSite } from '../accounting/fixtures/site.ts'
import type { Settings } from '../table/settings.ts'
import { countAffectedSwarms } from './affected-swarms.ts'

test('a preview reads the sessions only if a changed setting needs them', (t) => {
  const site = new TestSite()
  site.announce({}, { user: 'ada' }, { user: null, peerId: 2, address: '10.0.0.2' })
  const { mock } = t.mock.method(site.store.sessions, 'recordsInUse')
  const rejectedPeersOf = (settings: Partial<Settings>): number => {
    const steps = countAffectedSwarms(site.store, { settings })
    for (let step = steps.next(); ; step = steps.next()) if (step.done) return step.value.peers
  }
  assert.equal(rejectedPeersOf({ allowPrivate: 'off', passkeys: 'optional' }), 1)
  assert.equal(mock.callCount(), 0)
  assert.equal(rejectedPeersOf({ passkeys: 'required' }), 1)
})
