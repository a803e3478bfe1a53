// Runs the check of check.ts in this process, with a new cluster for each case. Each case prints its row of
// the table of calls.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Cluster } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { backupOf } from '../../swarm/backup/fixtures/backup.ts'
import { Announcer } from '../../swarm/queries/announce.ts'
import { toWords } from '../../swarm/records/record.ts'
import { checkCase } from './check.ts'
import { infoHashOf, LIVE_SWARMS, startFilledCluster } from './filled-cluster.ts'
import { PROCESS_CASES } from './process-cases.ts'
import { TABLE_CASES } from './table-cases.ts'

/** Two passes of the slowest sweep. */
const SETTLE_SECONDS = 120

test('every call of the control API has a case', () => {
  const checked = new Set<string>([...TABLE_CASES, ...PROCESS_CASES].flatMap(({ methods }) => methods))
  const missing = Cluster.methods.filter(({ name }) => !checked.has(name))
  assert.deepEqual(
    missing.map(({ name }) => name),
    [],
  )
})

for (const each of TABLE_CASES)
  test(each.name, async (t) => {
    const { root, site } = await startFilledCluster(t)
    const announcer = new Announcer(site.store, 1)
    const isVisible = (torrent: number): boolean => {
      announcer.scrape(toWords(infoHashOf(torrent)), 0)
      return announcer.seeders > 0
    }
    const cluster = {
      client: root,
      backup: async () => backupOf(site.store, true),
      settle: async () => site.advanceSeconds(SETTLE_SECONDS),
      visibleSwarms: async () =>
        new Set(Array.from({ length: LIVE_SWARMS }, (_, i) => i + 1).filter(isVisible)),
    }
    t.diagnostic(await checkCase(cluster, each, null))
  })
