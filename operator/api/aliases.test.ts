// Tests that deprecated spec fields, and a status written by an older operator, are still understood.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  CASE_START_EPOCH_MS,
  observedClusterFromCase,
  parseCaseLinesByKeyword,
} from '../plan/case-format.case.ts'
import { planReconcile } from '../plan/plan.ts'
import { migrateOldStatusNames } from './aliases.ts'
import { withSpecDefaults } from './defaults.ts'
import type { TrackerClusterSpec, TrackerClusterStatus } from './types.ts'

function planStatusAndWarnings(spec: TrackerClusterSpec, status: TrackerClusterStatus | null) {
  const seen = observedClusterFromCase(
    parseCaseLinesByKeyword('spec replicas=3\npods 0:ready\nraft 0:voter,leader'),
    CASE_START_EPOCH_MS,
    status,
  )
  const trackerCluster = { ...seen.trackerCluster, spec: { ...seen.trackerCluster.spec, ...spec } }
  const planned = planReconcile({ ...seen, trackerCluster }, CASE_START_EPOCH_MS)
  const warnings = planned.events.filter((e) => e.reason === 'DeprecatedField').map((e) => e.message)
  return { status: planned.status, warnings }
}

test('spec.tickets sets the passkey mode unless spec.passkeys is set', () => {
  assert.equal(withSpecDefaults({ tickets: 'required' }, '').passkeys, 'required')
  assert.equal(withSpecDefaults({ tickets: 'required', passkeys: 'off' }, '').passkeys, 'off')
  assert.equal(withSpecDefaults({}, '').passkeys, undefined)
})

test('a deprecated spec field causes one warning event per spec change, and one after an operator upgrade', () => {
  const spec = { tickets: 'required' } as const
  const first = planStatusAndWarnings(spec, null)
  assert.match(first.warnings.join(), /^spec.tickets is deprecated.*use spec.passkeys$/)
  assert.deepEqual(planStatusAndWarnings(spec, first.status).warnings, [])
  const { desiredReplicas: _, ...older } = first.status
  assert.deepEqual(planStatusAndWarnings(spec, older).warnings, first.warnings)
  assert.deepEqual(planStatusAndWarnings({ passkeys: 'required' }, null).warnings, [])
})

test('with a replica missing, the old Ready reason CannotAsk becomes Serving, and the old reason Birth becomes Forming', () => {
  const { status } = planStatusAndWarnings({}, null)
  const ready = (from: TrackerClusterStatus) => from.conditions!.find((c) => c.type === 'Ready')!
  const after = (reason: string) =>
    ready(planStatusAndWarnings({}, { ...status, conditions: [{ ...ready(status), reason }] }).status).reason
  assert.equal(after('CannotAsk'), 'Serving')
  assert.equal(after('Birth'), 'Forming')
})

test('upgrading an old status copies wishedReplicas to desiredReplicas and translates waiting.reason', () => {
  const since = '2026-01-01T00:00:00Z'
  const status = migrateOldStatusNames({ wishedReplicas: 7, waiting: { reason: 'Growing', since } })
  assert.equal(status.desiredReplicas, 7)
  assert.deepEqual(status.waiting, { reason: 'ScalingUp', since })
})
