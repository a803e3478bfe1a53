// Benchmark: `npm run bench -- log`, or `node load/bench/log.ts [rounds] [directory]`. Measures synced
// appends per second for the log store and for a plain file with fdatasync, interleaved in one run. Absolute
// rates depend on the disk, so compare the ratios of the medians.

import { closeSync, fdatasyncSync, openSync, writeSync } from 'node:fs'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { levelDbDisk } from '@skep/tracker/replica/log/leveldb.ts'
import { openLog } from '@skep/tracker/replica/log/store.ts'
import { median } from '../stats/statistics.ts'

const ENTRY_SIZES_BYTES = [4, 16, 64].map((kib) => kib * 1024)
const ROUND_MS = 400

type Appender = { readonly name: string; append(data: Uint8Array): Promise<void>; close(): Promise<void> }

const openLogAppender = async (name: string, disk: ReturnType<typeof levelDbDisk>): Promise<Appender> => {
  const log = await openLog(disk, { group: 0, allowUnsyncedWrites: false })
  let index = 0
  return {
    name,
    append: (data) => {
      index++
      const hardState = { term: 1, vote: 1, commit: index - 1 }
      return log.append({ hardState, entries: [{ index, term: 1, type: 0, data }], mustSync: true })
    },
    close: () => log.close(),
  }
}

const openPlainFileAppender = (path: string): Appender => {
  const fd = openSync(path, 'a')
  return {
    name: 'bare file',
    append: async (data) => {
      writeSync(fd, data)
      fdatasyncSync(fd)
    },
    close: async () => closeSync(fd),
  }
}

const measureRound = async (
  c: Appender,
  data: Uint8Array,
): Promise<{ appendsPerSecond: number; cpuUsPerAppend: number }> => {
  const cpu = process.cpuUsage()
  const startedAt = performance.now()
  let n = 0
  while (performance.now() - startedAt < ROUND_MS) {
    await c.append(data)
    n++
  }
  const used = process.cpuUsage(cpu)
  return {
    appendsPerSecond: (n * 1000) / (performance.now() - startedAt),
    cpuUsPerAppend: (used.user + used.system) / n,
  }
}

const roundCount = Number(process.argv[2] ?? 7)
const dir = await mkdtemp(join(process.argv[3] ?? tmpdir(), 'skep-bench-log-'))
try {
  for (const size of ENTRY_SIZES_BYTES) {
    const data = Uint8Array.from({ length: size }, (_, i) => (i * 31) & 255)
    const clients = [
      openPlainFileAppender(join(dir, `bare-${size}`)),
      await openLogAppender('classic-level', levelDbDisk(join(dir, `level-${size}`))),
    ]
    const seen = new Map(clients.map((c) => [c.name, { rates: [] as number[], cpu: [] as number[] }]))
    for (const c of clients) await measureRound(c, data)
    for (let i = 0; i < roundCount; i++)
      for (const c of clients) {
        const { appendsPerSecond, cpuUsPerAppend } = await measureRound(c, data)
        seen.get(c.name)!.rates.push(appendsPerSecond)
        seen.get(c.name)!.cpu.push(cpuUsPerAppend)
      }
    const bare = median(seen.get('bare file')!.rates)
    for (const [name, { rates, cpu }] of seen) {
      const rate = median(rates)
      const spread = `${Math.round(rates[0]!)}-${Math.round(rates.at(-1)!)}`
      const line = [
        `${size / 1024} KiB`.padStart(6),
        name.padEnd(14),
        `${Math.round(rate)}/s`.padStart(8),
        `(${spread})`.padEnd(13),
        `${(rate / bare).toFixed(2)} of the bare file`,
        `${Math.round(median(cpu))} us CPU`,
      ]
      console.log(line.join('  '))
    }
    for (const c of clients) await c.close()
  }
} finally {
  await rm(dir, { recursive: true, force: true })
}
