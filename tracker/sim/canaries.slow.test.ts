// Verifies that the simulator detects bugs. Each canary (a deliberately injected bug) must be found within a
// bounded number of seeds, by the intended check.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { CANARIES, type Canary } from './host.ts'
import type { Fault } from './runner/faults.ts'
import { runSeed } from './runner/run.ts'

const MAX_SEEDS = 100

/**
 * For each canary, the expected violation. Where random runs would take too long, also the faults, length,
 * cluster size and first seed to use.
 */
const EXPECTED_VIOLATIONS: Record<
  Canary,
  readonly [
    check: RegExp,
    faults?: readonly Fault[],
    run?: { ticks?: number; members?: number; from?: number },
  ]
> = {
  'acks-before-commit': [/its change is not in the history/],
  'lease-not-checked': [/in term \d+, after a response in term \d+|stale/, ['isolateLeader'], { ticks: 300 }],
  'follower-needs-no-lease': [/as follower: stale/],
  'sends-old-changes': [/a stale proposal overwrites a newer change/],
  'keeps-incarnation': [/share incarnation/],
  'repeats-ids': [/are both member|member \d+ .*(is named|was removed)/, ['members']],
  'skip-fsync': [/LogDamaged/],
  'apply-out-of-order': [
    /applied entry \d+, expected|stale, an earlier response reflected entry/,
    ['kill', 'isolate'],
  ],
  'snapshot-not-isolated': [/tables differ|is not in the reference model|is missing|counted/],
  'votes-after-restart': [/after a response in term|stale|two leaders/, ['earlyVote']],
  'forgets-votes': [/has two leaders/, ['doubleElection']],
  'skips-entries': [/counted \d+ seeders|is missing|is not in the reference model/],
  'sends-no-snapshots': [/no progress/, ['isolate', 'members']],
  // 'no progress' occurs if the leader never resends entries that it considers replicated.
  'admits-copies': [/older copy of its disk|copy of m\d|runs from a copied disk|no progress/, ['rollBack']],
  'records-copy-address': [/at the address of a copy/, ['duplicate'], { members: 5, from: 41 }],
  'rejects-members': [/was notified of its removal but is still a member/],
  'skips-event-commit': [/lost update/],
}

for (const canary of Object.keys(CANARIES) as Canary[])
  test(`the simulator detects an injected bug: ${CANARIES[canary]}`, async () => {
    const [check, faults = null, { from = 1, ...run } = {}] = EXPECTED_VIOLATIONS[canary]
    for (let seed = from; seed < from + MAX_SEEDS; seed++) {
      const { violation } = await runSeed({
        seed,
        members: 3,
        ticks: 80,
        ...run,
        canary,
        faults,
        print: null,
      })
      if (violation === null) continue
      assert.match(violation, check)
      return
    }
    assert.fail(`${canary} was not found in ${MAX_SEEDS} seeds`)
  })
