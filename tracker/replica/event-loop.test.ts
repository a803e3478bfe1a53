// Tests that the loop takes no Ready from the core while the log is failing.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { newEventLoopStats, runEventLoop } from './event-loop.ts'
import { makeEntries, OPTIONS } from './log/log.case.ts'
import { LogWriteFailed } from './log/log.ts'
import { memoryDisk } from './log/memory.ts'
import { openLog } from './log/store.ts'
import { DONE, IDLE, WRITING } from './ready-loop/replica.ts'

test('after a failed write outside the loop, the log recovers before the next Ready is taken', async () => {
  const disk = memoryDisk()
  const log = await openLog(disk, OPTIONS)
  await log.append({ hardState: null, entries: makeEntries(1, 3, 1), sync: true })
  disk.fault = 'fails'
  // This write is not the loop's own. It stands in for a snapshot or a compaction.
  await assert.rejects(log.nextIncarnation(), LogWriteFailed)
  const calls: string[] = []
  let writing = Promise.resolve()
  let turns = 0
  await runEventLoop(
    {
      log,
      member: {
        runOnce: () => {
          turns++
          calls.push(`iteration with a log that ${log.failed === null ? 'works' : 'fails'}`)
          if (turns > 1) return turns === 2 ? DONE : IDLE
          writing = log.append({ hardState: null, entries: makeEntries(4, 5, 1), sync: true })
          return WRITING
        },
        get writing() {
          return writing
        },
        finish: () => calls.push('written'),
        nextDueMs: () => 0,
        onDiskStalled: () => calls.push('stalled'),
        onDiskRecovered: () => calls.push('recovered'),
        replica: { resume: async () => {} },
      } as unknown as Parameters<typeof runEventLoop>[0]['member'],
      now: () => calls.length * 100,
      beforeIteration: () => {},
      publishState: () => {},
      sleep: async () => {},
      pause: async () => {
        disk.fault = 'none'
      },
      onWriteError: () => {},
      shouldExit: () => turns >= 3,
    },
    newEventLoopStats(),
  )
  assert.deepEqual(calls.slice(0, 4), ['stalled', 'recovered', 'iteration with a log that works', 'written'])
  assert.equal(log.lastIndex, 5)
  assert.equal(log.readEntries(4, 6, 1e9)?.length, 2)
  await log.close()
})
