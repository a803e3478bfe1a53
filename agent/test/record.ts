// Records the data directories that this tree's agent writes, as testdata/VERSION.tar.gz:
//
//   npx node agent/test/record.ts
//
// The agent downloads SONG, creates its short link, pairs a phone and fetches one piece of FILM. `killed` is
// its data directory as a crash would leave it then, and `stopped` follows a clean stop. `files` has the
// downloads. Never record a release again to make a test pass.

import { execFileSync } from 'node:child_process'
import * as fs from 'node:fs'
import { dirname, join } from 'node:path'
import { test } from 'node:test'
import { THIS_TREE } from '@skep/testing/harness/release.ts'
import { PAIRING_PATH } from '@skep/wire/agent/pairing.ts'
import { copyDatabase } from '../storage/sim/state.ts'
import { Fixture } from './fixtures/ownership.ts'
import { testTorrent } from './fixtures/seeder.ts'

export const SONG = testTorrent('song.ogg', Buffer.alloc(50_000, 'song'))
export const FILM = testTorrent('film.mkv', Buffer.alloc(40_000, 'frame'))

/** The archive's `recording.json`. The agent's paths start with `baseDir`. */
export type Recording = { baseDir: string; linkPath: string }

async function record(f: Fixture, output: string): Promise<void> {
  await f.restartAgent({ name: 'recorded' })
  await f.addAndDownload(SONG)
  const { url } = await f.client.request({ command: 'link', torrent: SONG.infoHash, enabled: true })
  const { code } = await f.client.request({ command: 'pair' })
  const body = JSON.stringify({ code, name: 'Phone' })
  await fetch(`http://${f.addresses.control}${PAIRING_PATH}`, { method: 'POST', body })
  // A restart saves the counters.
  await f.restartAgent({ name: 'recorded' })
  await f.addAndCheck(FILM)
  await f.fetchFromSeeder(FILM, 1)

  for (const name of ['killed', 'stopped']) fs.mkdirSync(join(f.baseDir, name))
  copyDatabase(f.statePath, join(f.baseDir, 'killed/state.db'))
  await f.stopAgent()
  for (const name of fs.globSync('state.db{,.commit,.copy}', { cwd: dirname(f.statePath) }))
    fs.copyFileSync(join(dirname(f.statePath), name), join(f.baseDir, 'stopped', name))
  const recording: Recording = { baseDir: f.baseDir, linkPath: new URL(url!).pathname }
  fs.writeFileSync(join(f.baseDir, 'recording.json'), JSON.stringify(recording))
  // The POSIX format keeps the exact mtimes, by which the agent recognizes its files.
  const flags = ['--format=posix', '--owner=0', '--group=0', '--numeric-owner']
  const members = ['recording.json', 'killed', 'stopped', 'files']
  execFileSync('tar', ['-czf', output, ...flags, '-C', f.baseDir, ...members])
}

if (import.meta.main)
  test(`record release ${THIS_TREE.version}`, async (t) => {
    const output = join(import.meta.dirname, `testdata/${THIS_TREE.version}.tar.gz`)
    if (fs.existsSync(output)) throw new Error(`cannot record release ${THIS_TREE.version}: ${output} exists`)
    await record(await Fixture.createWithoutAgent(t), output)
  })
