// Tests that an import from qBittorrent 5.3 never turns "all limits" into "any limit".

import assert from 'node:assert/strict'
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { DatabaseSync } from 'node:sqlite'
import { test } from 'node:test'
import { createInvocation } from '@skep/runtime/subcommand.ts'
import { encode } from '@skep/wire/bittorrent/bencode.ts'
import { makeTempDir, startTestAgent } from '../../test/running-agent.case.ts'
import { runImportCommand } from '../import.ts'

const ID = 'ab'.repeat(20)
const WEEK_MINUTES = 7 * 24 * 60
const OWN_LIMITS = { ratio: 1, seedingSeconds: WEEK_MINUTES * 60 }
/** An omitted limit would come from the agent's global goal. */
const NO_LIMITS = { ratio: null, seedingSeconds: null, idleSeconds: null }

/** The modes of a torrent in the category `tv/hd`. With `global: null`, qBittorrent.conf is missing. */
type Modes = { torrent?: string; category?: string; parent?: string; global?: string | null }

const CASES: readonly (readonly [Modes, keepsLimits: boolean])[] = [
  [{ torrent: 'MatchAll' }, false],
  [{ torrent: 'MatchTwo' }, false],
  [{ torrent: 'Default', category: 'MatchAll', parent: 'MatchAny' }, false],
  [{ torrent: 'Default', category: 'Default', parent: 'MatchAll' }, false],
  [{ torrent: 'Default', category: 'Default', parent: 'Default', global: 'MatchAll' }, false],
  [{ torrent: 'Default', global: null }, false],
  [{ global: 'MatchAll' }, false],
  [{ torrent: 'MatchAny', category: 'MatchAll', global: 'MatchAll' }, true],
  [{ torrent: 'Default', category: 'MatchAny', parent: 'MatchAll' }, true],
  [{ torrent: 'Default' }, true],
  [{ global: null }, true],
]

for (const storage of ['BT_backup', 'torrents.db'])
  for (const [modes, keepsLimits] of CASES)
    test(`${keepsLimits ? 'keeps the' : 'sets no'} limits with ${JSON.stringify(modes)} in ${storage}`, async (t) => {
      const base = await makeTempDir(t)
      const { client } = await startTestAgent(base)
      writeProfile(base, storage, modes)
      const runImport = async (): Promise<string> => {
        let warnings = ''
        const writeStderr = (text: string): void => {
          warnings += text
        }
        const invocation = createInvocation({}, { environment: {}, writeStdout() {}, writeStderr })
        assert.equal(await runImportCommand({ client, ...invocation, interruptSignal: t.signal }, base), 0)
        return warnings
      }
      const warnings = await runImport()
      const { torrents } = await client.request({ command: 'list' })
      assert.deepEqual(torrents[0]!.goal, keepsLimits ? OWN_LIMITS : NO_LIMITS)
      assert.match(warnings, keepsLimits ? /^$/ : /^skep: episode: it seeds without limits/)
      assert.equal(await runImport(), '', 'a second import changes nothing, so it has nothing to report')
    })

/** Writes a profile with one magnet link that has a ratio limit of 1 and a time limit of one week. */
function writeProfile(dir: string, storage: string, { torrent, category, parent, global }: Modes): void {
  if (global !== null)
    writeFileSync(
      join(dir, 'qBittorrent.conf'),
      `[BitTorrent]\n${global ? `Session\\ShareLimitsMode=${global}\n` : ''}`,
    )
  const categories = { tv: { share_limits_mode: parent }, 'tv/hd': { share_limits_mode: category } }
  writeFileSync(join(dir, 'categories.json'), JSON.stringify(categories))
  const resume = { 'info-hash': Uint8Array.fromHex(ID), name: 'episode', save_path: join(dir, 'files') }
  if (storage === 'BT_backup') {
    const limits = { 'qBt-ratioLimit': 1000, 'qBt-seedingTimeLimit': WEEK_MINUTES }
    mkdirSync(join(dir, storage))
    writeFileSync(
      join(dir, storage, `${ID}.fastresume`),
      encode({ ...resume, ...limits, 'qBt-category': 'tv/hd', 'qBt-shareLimitsMode': torrent }),
    )
    return
  }
  using database = new DatabaseSync(join(dir, storage))
  database
    .prepare(
      `CREATE TABLE torrents AS SELECT ? torrent_id, 0 queue_position, ? libtorrent_resume_data,
       'tv/hd' category, 1000 ratio_limit, ? seeding_time_limit, ? share_limits_mode`,
    )
    .run(ID, encode(resume), WEEK_MINUTES, torrent ?? null)
}
