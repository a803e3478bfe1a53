// Restores the backups of a private site (site.ts) that earlier releases saved.

import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { createTempDir } from '../fixtures/process.ts'
import { Deployment } from './deployment.ts'
import { RECORDED_RELEASES, unpackRecording } from './recordings.ts'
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
