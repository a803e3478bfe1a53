// Tests that an import from qBittorrent 5.3 keeps "all limits", and never shortens seeding by a guess.

import assert from 'node:assert/strict'
import { mkdirSync, mkdtempSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { DatabaseSync } from 'node:sqlite'
import { test } from 'node:test'
import { createInvocation } from '@skep/runtime/subcommand.ts'
import { encode } from '@skep/wire/bittorrent/bencode.ts'
import { makeTempDir, startTestAgent } from '../../test/fixtures/running-agent.ts'
import { runImportCommand } from '../import.ts'
import { toCamelCase } from './qbittorrent-goals.ts'

const ID = 'ab'.repeat(20)
const WEEK_MINUTES = 7 * 24 * 60
const OWN_LIMITS = { ratio: 1, seedingSeconds: WEEK_MINUTES * 60 }
const ALL_LIMITS = { ...OWN_LIMITS, idleSeconds: null, mode: 'all' }
const ANY_LIMIT = { ...OWN_LIMITS, mode: 'any' }
/** An omitted limit would come from the agent's global goal. */
const NO_LIMITS = { ratio: null, seedingSeconds: null, idleSeconds: null }

type Settings = Record<string, string | number>
/** A mode, or settings by their names in the database, in categories.json or in qBittorrent.conf. */
type Level = string | Settings
/** The levels of a torrent in the category `tv/hd`. With `global: null`, qBittorrent.conf is missing. */
type Levels = { torrent?: Level; category?: Level; parent?: Level; global?: Level | null }

const NO_OWN_TIME = { share_limits_mode: 'MatchAll', seeding_time_limit: -2 }
const CASES: readonly (readonly [Levels, goal: object])[] = [
  [{ torrent: 'MatchAll' }, ALL_LIMITS],
  [{ torrent: 'Default', category: 'MatchAll', parent: 'MatchAny' }, ALL_LIMITS],
  [{ torrent: 'Default', category: 'Default', parent: 'MatchAll' }, ALL_LIMITS],
  [{ torrent: 'Default', category: 'Default', parent: 'Default', global: 'MatchAll' }, ALL_LIMITS],
  [{ global: 'MatchAll' }, ALL_LIMITS],
  [{ torrent: NO_OWN_TIME, global: { GlobalMaxSeedingMinutes: WEEK_MINUTES } }, ALL_LIMITS],
  [
    {
      torrent: NO_OWN_TIME,
      category: { seeding_time_limit: -2 },
      parent: { seeding_time_limit: WEEK_MINUTES },
    },
    ALL_LIMITS,
  ],
  [{ torrent: 'MatchAny', category: 'MatchAll', global: 'MatchAll' }, ANY_LIMIT],
  [{ torrent: 'Default', category: 'MatchAny', parent: 'MatchAll' }, ANY_LIMIT],
  [{ torrent: 'Default', global: { GlobalMaxInactiveSeedingMinutes: 5 } }, OWN_LIMITS],
  [
    { torrent: { ratio_limit: -2000 }, category: { ratio_limit: 1.5 } },
    { ...OWN_LIMITS, ratio: 1.5 },
  ],
  [{ global: null }, OWN_LIMITS],
  [{ torrent: 'MatchTwo' }, NO_LIMITS],
  [{ torrent: 'Default', global: null }, NO_LIMITS],
  [{ torrent: NO_OWN_TIME, global: null }, NO_LIMITS],
  [{ torrent: NO_OWN_TIME, global: { GlobalMaxSeedingMinutes: '@Variant(x)' } }, NO_LIMITS],
  [{ torrent: { min_seeding_time: 60 } }, NO_LIMITS],
  [{ parent: { min_seeding_time: 60 } }, NO_LIMITS],
  [{ global: { ShareLimitAction: 'EnableSuperSeeding' } }, NO_LIMITS],
]

test('an import from qBittorrent', async (parent) => {
  const home = await makeTempDir(parent)
  const { client } = await startTestAgent(home)
  for (const storage of ['BT_backup', 'torrents.db'])
    for (const [levels, goal] of CASES)
      await parent.test(
        `${goal === NO_LIMITS ? 'sets no' : 'keeps the'} limits with ${JSON.stringify(levels)} in ${storage}`,
        async (t) => {
          const base = mkdtempSync(join(home, 'profile-'))
          t.after(() => client.request({ command: 'remove', torrents: [ID] }))
          writeProfile(base, storage, levels)
          const runImport = async (): Promise<string> => {
            let warnings = ''
            const writeStderr = (text: string): void => {
              warnings += text
            }
            const invocation = createInvocation({}, { environment: {}, writeStdout() {}, writeStderr })
            assert.equal(
              await runImportCommand({ client, ...invocation, interruptSignal: t.signal }, base),
              0,
            )
            return warnings
          }
          const warnings = await runImport()
          const { torrents } = await client.request({ command: 'list' })
          assert.deepEqual(torrents[0]!.goal, goal)
          assert.match(warnings, goal === NO_LIMITS ? /^skep: episode: it seeds without limits/ : /^$/)
          assert.equal(await runImport(), '', 'a second import changes nothing, so it has nothing to report')
        },
      )
})

/** Writes a profile with one magnet link that has a ratio limit of 1 and a time limit of one week. */
function writeProfile(dir: string, storage: string, { torrent, category, parent, global }: Levels): void {
  const settingsOf = (level: Level = {}, key = 'share_limits_mode') =>
    typeof level === 'string' ? { [key]: level } : level
  if (global !== null) {
    const lines = Object.entries(settingsOf(global, 'ShareLimitsMode')).map(
      (pair) => `Session\\${pair.join('=')}`,
    )
    writeFileSync(join(dir, 'qBittorrent.conf'), ['[BitTorrent]', ...lines].join('\n'))
  }
  writeFileSync(
    join(dir, 'categories.json'),
    JSON.stringify({ tv: settingsOf(parent), 'tv/hd': settingsOf(category) }),
  )
  const resume = { 'info-hash': Uint8Array.fromHex(ID), name: 'episode', save_path: join(dir, '../files') }
  const own: Settings = {
    category: 'tv/hd',
    ratio_limit: 1000,
    seeding_time_limit: WEEK_MINUTES,
    ...settingsOf(torrent),
  }
  if (storage === 'BT_backup') {
    const fields = Object.entries(own).map(([column, value]) => [`qBt-${toCamelCase(column)}`, value])
    mkdirSync(join(dir, storage))
    writeFileSync(
      join(dir, storage, `${ID}.fastresume`),
      encode({ ...resume, ...Object.fromEntries(fields) }),
    )
    return
  }
  using database = new DatabaseSync(join(dir, storage))
  const columns = Object.keys(own).map((column) => `? ${column}`)
  database
    .prepare(
      `CREATE TABLE torrents AS SELECT ? torrent_id, 0 queue_position, ? libtorrent_resume_data, ${columns}`,
    )
    .run(ID, encode(resume), ...Object.values(own))
}
