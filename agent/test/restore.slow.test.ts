// Runs the steps that docs/agent/usage.md gives for restoring a backup.

import assert from 'node:assert/strict'
import { execSync } from 'node:child_process'
import * as fs from 'node:fs'
import { dirname, join } from 'node:path'
import { describe, test } from 'node:test'
import { readStateText } from '../storage/sim/state.ts'
import {
  assertReportedKeptFiles,
  CONCURRENT_TEST_OPTIONS,
  Fixture,
  fileContentsByPath,
  singleFileTorrent,
} from './fixtures/ownership.ts'
import { PIECE_BYTES } from './fixtures/seeder.ts'

const USAGE = fs.readFileSync(new URL('../../docs/agent/usage.md', import.meta.url), 'utf8')
const STEPS = /### Restore a backup\n.*?```sh\n(.*?)```/s.exec(USAGE)![1]!
const EMPTY_DIRECTORY = 'rm -r DATA_DIR; mkdir DATA_DIR'

const RESTORES = {
  'into the data directory': STEPS,
  'into an empty directory': `${EMPTY_DIRECTORY}; ${STEPS}`,
  'of the database and its copy': `${EMPTY_DIRECTORY}; ${STEPS} cp BACKUP/state.db.copy DATA_DIR`,
  'of a snapshot': `${EMPTY_DIRECTORY}; cp -R BACKUP/. DATA_DIR; rm DATA_DIR/state.db.commit`,
}

/** Stops the agent, and runs a shell script. */
async function run(f: Fixture, script: string): Promise<void> {
  await f.stopAgent()
  execSync(
    script.replaceAll('DATA_DIR', dirname(f.statePath)).replaceAll('BACKUP', join(f.baseDir, 'backup')),
  )
}

describe('a restore', CONCURRENT_TEST_OPTIONS, () => {
  for (const [name, script] of Object.entries(RESTORES))
    test(`${name} revives no link, and no goal deletes a file that the user has kept`, async (t) => {
      const [f, shared, kept] = [
        await Fixture.startWithFiles(t),
        singleFileTorrent(),
        singleFileTorrent('kept'),
      ]
      for (const torrent of [shared, kept]) await f.addAndDownload(torrent)
      const { url } = await f.client.request({ command: 'link', torrent: shared.infoHash, enabled: true })
      await f.runAndWaitForCheck('pause', kept)
      await run(f, 'true')
      f.editStoredRecord(kept, { goal: { ratio: 0, action: 'remove-data' } })
      await run(f, 'cp -R DATA_DIR BACKUP')
      await f.restartAgent()
      await f.client.request({ command: 'link', torrent: shared.infoHash, enabled: false })
      await f.client.request({ command: 'remove', torrents: [kept.infoHash], data: false })
      await run(f, script)
      await f.restartAgent()
      await f.waitForState(shared, 'seeding')
      const response = await fetch(`http://${f.addresses.peer}${new URL(url!).pathname}`).catch(() => null)
      assert.notEqual(response?.status, 200, 'the revoked link works again')
      assert.match((await f.client.request({ command: 'list' })).agent.warning!, /files now count as yours/)
      assert.doesNotMatch(readStateText(f.statePath, 'record'), /remove-data/)
      assertReportedKeptFiles(await f.removeWithData(kept), { kept: 'adopted' })
      f.assertExactFiles({ ...fileContentsByPath(shared), ...fileContentsByPath(kept) })
    })

  test('makes a download with a half-written piece ask, and a repair continues it', async (t) => {
    const [f, torrent] = [await Fixture.startWithFiles(t), singleFileTorrent()]
    await f.addAndCheck(torrent)
    await f.fetchFromSeeder(torrent, 1)
    await run(f, `cp -R DATA_DIR BACKUP; ${RESTORES['into an empty directory']}`)
    f.writeFiles({ [torrent.name]: torrent.data.subarray(0, 1.5 * PIECE_BYTES) })
    await f.restartAgent()
    await f.resolveConflict(torrent, 'overwrite')
    await f.fetchFromSeeder(torrent)
    f.assertExactFiles(fileContentsByPath(torrent))
  })
})
