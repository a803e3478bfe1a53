// Builds data directories from the files and pages of different times. No claim that the user has given up
// may return, unless the directory is a consistent state of one time.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { test } from 'node:test'
import { Random } from '@skep/testing/sim/random.ts'
import { deletionOfTorrent } from '../schema/keys.ts'
import { captureState, readStateText } from '../sim/state.ts'
import { type Files, mixFiles, outdatedPages, readFiles, replaceFiles } from '../sim/state-files.ts'
import { createTempDir } from '../sim/torrent.ts'
import { createOrSalvage } from './salvage.ts'
import { type Change, isDamage, PAGE_BYTES } from './table.ts'
import { Writer } from './writer.ts'

/** `SKEP_ROLLBACK_SEEDS=100` takes many minutes. */
const SEED_COUNT = Number(process.env.SKEP_ROLLBACK_SEEDS ?? 1)
const MIXES_PER_SEED = 120
const SNAPSHOT_COUNT = 6
const TORRENT_COUNT = 40

/** A claim is a stored value that grants something: a file's ownership, a secret or a goal that deletes. */
type Snapshot = {
  readonly files: Files
  readonly claims: Set<string>
  /** The claims after the same run's next transaction. A crash during it leaves the same commit file. */
  nextClaims?: Set<string>
}

function claimsIn(path: string): Set<string> {
  const rows = captureState(path, '').map(([key, value]) => `${key} ${Buffer.from(value ?? '')}`)
  return new Set(rows.filter((row) => /"created"|"secret"|"tokenHash"|"remove-data"/.test(row)))
}

function randomChanges(random: Random): Change[] {
  const infoHash = String(random.below(TORRENT_COUNT)).padStart(40, '0')
  const unique = String(random.nextUint32())
  const record = { infoHash, name: unique, folder: '/files', addedAt: 1 }
  const ledger = (role: string): Change => [
    `ledger/${infoHash}/000000`,
    JSON.stringify({ root: '/files', files: [{ path: unique, role }], directories: [] }),
  ]
  const link: Change = [`link/${infoHash}`, `{"secret":"${unique}"}`]
  const torrent: Change[] = [
    [`record/${infoHash}`, JSON.stringify({ ...record, goal: { action: 'remove-data' } })],
    [`metainfo/${infoHash}`, unique.repeat(random.pick([10, 10, 600]))],
  ]
  return random.pick<Change[]>([
    [...torrent, ledger('created'), link],
    [...torrent, ledger('created'), link],
    [...torrent, ledger('adopted'), [link[0], null]],
    deletionOfTorrent(infoHash),
    [['devices', JSON.stringify([{ name: 'phone', tokenHash: unique, pairedAt: 1, seenAt: 1 }])]],
    [
      [
        'settings',
        JSON.stringify({ trackerGoals: { 'a.org': { action: random.pick(['stop', 'remove-data']) } } }),
      ],
    ],
  ])
}

/** Returns the directory at several times, oldest first, as a stop or `kill -9` would have left it. */
async function recordHistory(random: Random): Promise<Snapshot[]> {
  const path = join(createTempDir(), 'state.db')
  const history: Snapshot[] = []
  await createOrSalvage(path)
  let writer = new Writer(path)
  let wasStopped = true
  while (history.length < SNAPSHOT_COUNT) {
    for (let i = random.between(2, 4); i > 0; i--) {
      const length = history.length === 0 ? TORRENT_COUNT : random.between(1, 6)
      writer.commit(Array.from({ length }, () => randomChanges(random)).flat(), {})
      if (!wasStopped) history.at(-1)!.nextClaims ??= claimsIn(path)
      if (random.chance(0.2)) await writer.copy()
    }
    wasStopped = random.chance(0.5)
    if (wasStopped) writer.close()
    history.push({ files: readFiles(dirname(path)), claims: claimsIn(path) })
    if (!wasStopped) continue
    await createOrSalvage(path)
    writer = new Writer(path)
  }
  writer.close()
  return history
}

/** Starts twice with these files, and returns the claims that remain. */
async function claimsAfterStart(path: string, files: Files): Promise<Set<string>> {
  replaceFiles(dirname(path), files)
  await createOrSalvage(path)
  const claims = claimsIn(path)
  assertNoMagnetLinks(path)
  await createOrSalvage(path)
  assert.deepEqual(claimsIn(path), claims, 'the second start has changed the claims')
  return claims
}

/** Returns the directory after a start, `count` transactions, and a stop or `kill -9`. */
async function runFrom(path: string, files: Files, count: number, signal: 'stop' | 'kill'): Promise<Files> {
  replaceFiles(dirname(path), files)
  await createOrSalvage(path)
  const [writer, random] = [new Writer(path), new Random(count)]
  for (let i = 0; i < count; i++) writer.commit(randomChanges(random), {})
  const whenKilled = readFiles(dirname(path))
  writer.close()
  return signal === 'kill' ? whenKilled : readFiles(dirname(path))
}

function metainfoIn(path: string): string {
  return readStateText(path, 'metainfo/')
}

/** A torrent that runs without its .torrent file would look for peers in the DHT, even if it is private. */
function assertNoMagnetLinks(path: string): void {
  const rows = new Map(captureState(path, ''))
  for (const [key, value] of rows)
    if (key.startsWith('record/') && !rows.has(key.replace('record', 'metainfo')))
      assert.match(Buffer.from(value!).toString(), /"paused":true/)
}

function assertCurrent(path: string, claims: Set<string>, current: Set<string>, what: string): void {
  assert.deepEqual([...claims.difference(current)], [], `${what}: claims have returned`)
  if (claims.size < current.size && captureState(path, 'record').length > 1)
    assert.match(readStateText(path, 'restored'), /count as yours/, `${what}: the loss is not reported`)
}

/** True if `claims` are those at the time of the commit file, and no database is from a later time. */
function isConsistentRollback(
  history: Snapshot[],
  times: Record<string, number>,
  claims: Set<string>,
): boolean {
  const time = times['state.db.commit'] ?? -1
  const hasLaterFile = ['state.db', 'state.db.copy'].some((name) => {
    const later = (times[name] ?? -1) > time && history[times[name]!]!.files.get(name)
    return later && !history[time]?.files.get(name)?.equals(later)
  })
  const candidates = [hasLaterFile ? undefined : history[time]?.claims, history[time]?.nextClaims]
  return candidates.some((each) => each?.symmetricDifference(claims).size === 0)
}

for (let seed = 1; seed <= SEED_COUNT; seed++) {
  const history = await recordHistory(new Random(seed))
  const path = join(createTempDir(), 'state.db')

  test(`each intact directory keeps all claims (seed ${seed})`, async () => {
    for (const { files, claims } of history) {
      assert.deepEqual(await claimsAfterStart(path, files), claims)
      assert.equal(readStateText(path, 'restored'), '')
    }
  })

  test(`a later copy over an earlier one keeps all claims (seed ${seed})`, async () => {
    for (const [time, { files, claims }] of history.entries()) {
      const later = await runFrom(path, files, 0, 'stop')
      const earlier = history.slice(0, time + 1).map((each) => each.files)
      // The user has also tried an earlier copy, so its log has other transactions with the same numbers.
      if (time > 0)
        for (const count of [1, 12]) earlier.push(await runFrom(path, earlier[time - 1]!, count, 'kill'))
      for (const [i, each] of earlier.entries()) {
        const what = `time ${time} over copy ${i}`
        assert.deepEqual(await claimsAfterStart(path, new Map([...each, ...later])), claims, what)
        assert.equal(readStateText(path, 'restored'), '', what)
        const torrents = metainfoIn(path)
        await claimsAfterStart(path, new Map(each).set('state.db', later.get('state.db')!))
        assert.ok(metainfoIn(path) === torrents, `${what}: an interrupted copy changes the torrents`)
      }
    }
  })

  test(`a log that is set aside replaces no earlier one (seed ${seed})`, async () => {
    const log = (await runFrom(path, history[0]!.files, 1, 'kill')).get('state.db-wal')!
    const later = await runFrom(path, history.at(-1)!.files, 0, 'stop')
    const earlier = Buffer.from('an earlier log')
    await claimsAfterStart(path, new Map(later).set('state.db-wal', log).set('state.db.unused-wal', earlier))
    assert.ok(readFileSync(`${path}.unused-wal`).equals(earlier), 'the earlier log is gone')
    assert.ok(readFileSync(`${path}.unused-wal.2`).equals(log))
  })

  test(`a log that continues the database is applied with any commit file (seed ${seed})`, async () => {
    const files = await runFrom(path, history[1]!.files, 3, 'kill')
    const torrents = metainfoIn(path)
    for (const other of history) {
      await claimsAfterStart(path, new Map(files).set('state.db.commit', other.files.get('state.db.commit')!))
      assert.ok(metainfoIn(path) === torrents, 'the torrents have changed')
    }
  })

  test(`a kill at any page of a checkpoint loses nothing (seed ${seed})`, async () => {
    const files = await runFrom(path, history.at(-1)!.files, 8, 'kill')
    const [claims, before, after] = [claimsIn(path), files.get('state.db')!, readFileSync(path)]
    for (let end = PAGE_BYTES; end <= after.length; end += PAGE_BYTES) {
      if (after.subarray(end - PAGE_BYTES, end).equals(before.subarray(end - PAGE_BYTES, end))) continue
      const mainFile = Buffer.concat([after.subarray(0, end), before.subarray(end)])
      assert.deepEqual(await claimsAfterStart(path, new Map(files).set('state.db', mainFile)), claims)
    }
  })

  test(`files that are older or missing revive no claim (seed ${seed})`, async () => {
    const random = new Random(seed)
    for (let i = 0; i < MIXES_PER_SEED; i++) {
      const { files, times } = mixFiles(
        history.map(({ files }) => files),
        random,
      )
      const claims = await claimsAfterStart(path, files)
      if (!isConsistentRollback(history, times, claims))
        assertCurrent(path, claims, history.at(-1)!.claims, JSON.stringify(times))
    }
  })

  test(`an older page revives no claim (seed ${seed})`, async () => {
    const { files, claims } = history.at(-1)!
    for (const [time, earlier] of history.entries())
      if (time % 2 === 0)
        for (const { name, page, mixed } of outdatedPages(files, earlier.files))
          if (name !== 'state.db.copy' && (name === 'state.db' || page % 8 === 0))
            assertCurrent(
              path,
              await claimsAfterStart(path, mixed),
              claims,
              `page ${page} of ${name} at ${time}`,
            )
  })

  test(`no revocation is lost after a page has become older in a running agent (seed ${seed})`, async () => {
    await claimsAfterStart(path, history.at(-1)!.files)
    const files = readFiles(dirname(path))
    const links = captureState(path, 'link/').slice(1)
    for (const { name, page, mixed } of outdatedPages(files, history[0]!.files)) {
      if (name !== 'state.db') continue
      replaceFiles(dirname(path), mixed)
      const [writer, claims] = [new Writer(path), new Set(history.at(-1)!.claims)]
      for (const [key, value] of links)
        try {
          writer.commit([[key, null]], { isDurable: false })
          claims.delete(`${key} ${Buffer.from(value!)}`)
        } catch (error) {
          if (!isDamage(error)) assert.match(String(error), /restart the agent|constraint/)
        }
      writer.close()
      assertCurrent(path, await claimsAfterStart(path, readFiles(dirname(path))), claims, `page ${page}`)
    }
  })
}
