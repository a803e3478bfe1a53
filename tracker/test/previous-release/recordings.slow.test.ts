// Restores the backups (site.ts) and opens the data directories (scenario.ts) that earlier releases wrote.
// The results must equal those of that release. The tests share a file, because they need the same ports.

import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { createTempDir } from '../fixtures/process.ts'
import { Deployment } from './deployment.ts'
import type { RecordedDataDirs } from './record.ts'
import { RECORDED_RELEASES, unpackRecording } from './recordings.ts'
import { replayLog } from './replay.ts'
import { runCluster, runSingle } from './scenario.ts'
import { FILM_TOTALS, observeRestore } from './site.ts'

for (const release of RECORDED_RELEASES)
  for (const kind of ['standalone', 'sharded'] as const)
    test(`a backup of a ${kind} tracker of ${release} restores with its credentials and totals`, async (t) => {
      const recording = unpackRecording(t, release)
      const { secrets, listed, observed: expected } = recording[kind]
      await using d = await Deployment.open(createTempDir(t))
      const observed = await observeRestore(d, join(recording.folder, `${kind}.skep`), secrets)
      for (const part of Object.keys(expected) as (keyof typeof expected)[])
        assert.deepEqual({ [part]: observed[part] }, { [part]: expected[part] })

      const totalsOf = ({ passkeys }: typeof listed) =>
        new Map(passkeys.map((each) => [each.name, `${each.uploadedBytes} ${each.downloadedBytes}`]))
      assert.deepEqual(totalsOf(observed.restored), totalsOf(listed))
      // The client has repeated its totals, and then uploaded 3 more bytes.
      assert.equal(totalsOf(observed.continued).get('issued'), `${FILM_TOTALS.up + 3} ${FILM_TOTALS.down}`)
    })

for (const release of RECORDED_RELEASES)
  test(`the data directories of ${release} give the same tables and responses`, async (t) => {
    const { folder, dataDirs } = unpackRecording(t, release)
    await assertSameAsRecorded(folder, dataDirs)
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
