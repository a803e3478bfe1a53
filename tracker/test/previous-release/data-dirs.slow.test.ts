// Opens the data directories that earlier releases wrote (scenario.ts), and compares the tables and the
// responses with those of that release.

import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { Deployment } from './deployment.ts'
import type { RecordedDataDirs } from './record.ts'
import { RECORDED_RELEASES, unpackRecording } from './recordings.ts'
import { replayLog } from './replay.ts'
import { runCluster, runSingle } from './scenario.ts'

/** Only the backups of 0.8.0 are supported. */
const RELEASES = RECORDED_RELEASES.filter((release) => release !== '0.8.0')

for (const release of RELEASES)
  test(`the data directories of ${release} give the same tables and responses`, async (t) => {
    const { folder, dataDirs } = unpackRecording(t, release)
    await assertSameAsRecorded(folder, dataDirs!)
  })

async function assertSameAsRecorded(folder: string, { secrets, observed, digests }: RecordedDataDirs) {
  for (const [name, expected] of Object.entries(digests)) {
    const found = await replayLog(join(folder, name))
    for (const [i, line] of expected.entries())
      assert.equal(
        found[i],
        line,
        `the table of ${name} differs at ${line}: a changed rule needs a new cluster version`,
      )
  }
  await using d = await Deployment.open(folder)
  assert.deepEqual(await runSingle(d, secrets.single), observed.single)
  assert.deepEqual(await runCluster(d, secrets.cluster), observed.cluster)
}
