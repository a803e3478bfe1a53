// Tests the log on the simulated disk: the shared cases, and crashes at random points.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { VirtualClock } from '@skep/testing/sim/clock.ts'
import { Random } from '@skep/testing/sim/random.ts'
import { makeEntries, registerLogTests, SINGLE_VOTER_CONF_STATE } from '../../consensus/log/fixtures/log.ts'
import type { LogStore } from '../../consensus/log/log.ts'
import { openLog } from '../../consensus/log/store.ts'
import { simulatedLogDisk } from './disk.ts'
import { type Crash, VirtualDisk } from './virtual-disk.ts'

const DISK_LATENCY = { syncMs: 5, syncJitterMs: 5 }

registerLogTests('simulated', async () => {
  const disk = simulatedLogDisk(new VirtualDisk(null, new Random(1), DISK_LATENCY), 'simulated')
  return { openDisk: () => disk, remove: async () => {} }
})

/** Runs all pending work that takes no virtual time. */
function flushMicrotasks(): Promise<void> {
  return new Promise((resolve) => setImmediate(resolve))
}

/**
 * Appends and snapshots for a random number of steps. Returns the last synced index (`promised`) and the last
 * index whose write has started (`written`).
 */
async function runRandomLogWrites(log: LogStore, clock: VirtualClock, random: Random) {
  let promised = log.lastIndex
  let written = promised
  const work = async (): Promise<void> => {
    for (let term = 1; ; term++) {
      const from = written + 1
      written += random.below(4)
      const hardState = { term: Math.max(term, log.hardState?.term ?? 0), vote: 1, commit: promised }
      await log.append({
        hardState,
        entries: makeEntries(from, written, 1, random.below(2000)),
      })
      promised = written
      if (!random.chance(0.2) || promised <= (log.snapshot?.index ?? 0)) continue
      const writer = await log.createSnapshot(
        { index: promised, term: 1, confState: SINGLE_VOTER_CONF_STATE },
        true,
      )
      for (let n = random.below(5); n > 0; n--) await writer.write(random.bytes(1000))
      await writer.commit()
      await log.compactTo(promised - random.below(3))
    }
  }
  void work()
  for (let steps = random.below(40); steps > 0; steps--) {
    clock.runNextEvent()
    await flushMicrotasks()
  }
  return { promised, written }
}

test('after a crash at any point, the log opens with all synced entries', async () => {
  const lost = { process: 0, power: 0 }
  for (let seed = 1; seed <= 100; seed++) {
    const random = new Random(seed)
    const clock = new VirtualClock()
    let disk = new VirtualDisk(clock, random, DISK_LATENCY)
    let promised = 0
    let written = 0
    let how: Crash = 'process'
    for (let startCount = 1; startCount <= 4; startCount++) {
      const opening = openLog(simulatedLogDisk(disk, 'm1'))
      let log: LogStore | null = null
      opening.then((l) => (log = l)).catch(() => {})
      while (clock.runNextEvent()) await flushMicrotasks()
      log = await Promise.race([opening, flushMicrotasks().then(() => null)])
      assert.ok(log !== null, `seed ${seed} start ${startCount}: the log does not open`)
      assert.ok(log.lastIndex >= promised && log.lastIndex <= written, `seed ${seed} start ${startCount}`)
      if (log.lastIndex < written) lost[how]++
      const all = log.readEntries(log.firstIndex, log.lastIndex + 1, 1e9) ?? []
      assert.equal(all.length, log.lastIndex - log.firstIndex + 1)
      if (log.snapshot !== null) for await (const chunk of log.readSnapshot(log.snapshot)) void chunk
      ;({ promised, written } = await runRandomLogWrites(log, clock, random))
      how = random.pick(['process', 'power'])
      disk = disk.crash(how)
    }
  }
  assert.equal(lost.process, 0)
  assert.ok(lost.power > 10, `${lost.power}`)
})

test("the log's format file, left unsynced by a killed process, is synced by the next process", async () => {
  const random = new Random(3)
  const clock = new VirtualClock()
  const first = new VirtualDisk(clock, random, DISK_LATENCY)
  void openLog(simulatedLogDisk(first, 'm1')).catch(() => {})
  await flushMicrotasks()
  // The process is killed before the format file is synced. The next one still sees it in the page cache.
  const second = first.crash('process')
  const opening = openLog(simulatedLogDisk(second, 'm1'))
  while (clock.runNextEvent()) await flushMicrotasks()
  const log = await opening
  const appending = log.append({
    hardState: { term: 1, vote: 1, commit: 0 },
    entries: makeEntries(1, 2, 1, 10),
  })
  while (clock.runNextEvent()) await flushMicrotasks()
  await appending
  let openError: unknown = null
  const opened = openLog(simulatedLogDisk(second.crash('power'), 'm1')).catch((error: unknown) => {
    openError = error
    return null
  })
  while (clock.runNextEvent()) await flushMicrotasks()
  assert.equal((await opened)?.lastIndex, 2, String(openError))
})
