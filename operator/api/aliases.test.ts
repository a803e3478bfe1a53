// Tests that deprecated spec fields, and a status written by an older operator, are still understood.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { linesOf, observedOf, START_MS } from '../plan/case-format.case.ts'
import { plan } from '../plan/plan.ts'
import { upgradeStatus } from './aliases.ts'
import { withDefaults } from './defaults.ts'
import type { TrackerClusterSpec, TrackerClusterStatus } from './types.ts'

function reconcile(spec: TrackerClusterSpec, status: TrackerClusterStatus | null) {
  const seen = observedOf(linesOf('spec replicas=3\npods 0:ready\nraft 0:voter,leader'), START_MS, status)
  const resource = { ...seen.resource, spec: { ...seen.resource.spec, ...spec } }
  const planned = plan({ ...seen, resource }, START_MS)
  const warnings = planned.events.filter((e) => e.reason === 'DeprecatedField').map((e) => e.message)
  return { status: planned.status, warnings }
}

test('spec.tickets sets the passkey mode unless spec.passkeys is set', () => {
  assert.equal(withDefaults({ tickets: 'required' }, '').passkeys, 'required')
  assert.equal(withDefaults({ tickets: 'required', passkeys: 'off' }, '').passkeys, 'off')
  assert.equal(withDefaults({}, '').passkeys, undefined)
})

test('a deprecated spec field causes one warning event per spec change, and one after an operator upgrade', () => {
  const spec = { tickets: 'required' } as const
  const first = reconcile(spec, null)
  assert.match(first.warnings.join(), /^spec.tickets is deprecated.*use spec.passkeys$/)
  assert.deepEqual(reconcile(spec, first.status).warnings, [])
  const { desiredReplicas: _, ...older } = first.status
  assert.deepEqual(reconcile(spec, older).warnings, first.warnings)
  assert.deepEqual(reconcile({ passkeys: 'required' }, null).warnings, [])
})

test('a Ready condition written by an older operator stays True while one replica is missing', () => {
  const { status } = reconcile({}, null)
  const ready = (from: TrackerClusterStatus) => from.conditions!.find((c) => c.type === 'Ready')!
  const after = (reason: string) =>
    ready(reconcile({}, { ...status, conditions: [{ ...ready(status), reason }] }).status).reason
  assert.equal(after('CannotAsk'), 'Serving')
  assert.equal(after('Birth'), 'Forming')
})

test('upgrading an old status copies wishedReplicas to desiredReplicas and translates waiting.reason', () => {
  const since = '2026-01-01T00:00:00Z'
  const status = upgradeStatus({ wishedReplicas: 7, waiting: { reason: 'Growing', since } })
  assert.equal(status.desiredReplicas, 7)
  assert.deepEqual(status.waiting, { reason: 'ScalingUp', since })
})
