// The memory that pods get after a raise to 1Gi is taken back, while the status still shows 512Mi.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ObservedPod } from '../api/observed.ts'
import {
  CASE_START_EPOCH_MS,
  observedClusterFromCase,
  parseCaseLinesByKeyword,
} from './fixtures/case-format.ts'
import { memoryOverrides } from './overrides.ts'

/** Returns the overridden fields for a case whose template and pods have 1Gi. */
function overriddenFields(text: string, podFields: Partial<ObservedPod> = {}) {
  const lines = parseCaseLinesByKeyword(`status memory=512Mi\nsts replicas=3\n${text}`)
  const observed = observedClusterFromCase(lines, CASE_START_EPOCH_MS, null)
  const memoryBytes = 2 ** 30
  return memoryOverrides({
    ...observed,
    statefulSet: { ...observed.statefulSet!, memoryBytes },
    pods: observed.pods.map((pod) => ({ ...pod, memoryBytes, ...podFields })),
  })[0]?.fields
}

const CRASHING = '2:waiting=CrashLoopBackOff,exit=137'
const LEADER_REPORT = 'raft 0:voter,leader 1:voter 2:voter\ntableMiB 512'

for (const [when, text, memory] of [
  ['a pod crashes and none reports', `pods 0:lost(1s) 1:lost(1s) ${CRASHING}`, '1024Mi'],
  [
    "a pod crashes and the leader's report is old",
    `pods 0:ready 1:ready ${CRASHING}\n${LEADER_REPORT}\nreports 0:age=1m`,
    '1024Mi',
  ],
  ['pods are rejected for another reason', 'rejected serviceaccount "own" not found', '1024Mi'],
  ['the leader reports the small table', `pods 0:ready 1:ready ${CRASHING}\n${LEADER_REPORT}`, undefined],
  ['a pod never ran', 'pods 0:lost(1s) 1:lost(1s) 2:pending,waiting=Unschedulable', undefined],
  ['pods are rejected for their size', 'rejected exceeded quota: requests.memory=1280Mi', undefined],
] as const)
  test(`the raise ${memory ? 'stays' : 'is taken back'} if ${when}`, () => {
    assert.equal(overriddenFields(text)?.memory, memory)
  })

test('the raise is taken back if the tracker rejects its options', () => {
  const text = 'pods 0:lost(1s) 1:lost(1s) 2:waiting=CrashLoopBackOff,exit=64'
  assert.equal(overriddenFields(text, { usageError: '--memory is too large' }), undefined)
})

test('requests and limits are raised only as far as the table needs', () => {
  const text =
    'pods 0:ready 1:ready 2:ready\nspec resources.requests.memory=768Mi resources.limits.memory=2Gi'
  assert.deepEqual(overriddenFields(text)?.resources, {
    requests: { memory: '1280Mi' },
    limits: { memory: '2Gi' },
  })
})
