// Benchmarks the Raft core's throughput and memory use, with throughput also given relative to the first row.
// Three members run in one instance without I/O, so this measures only Raft and the WebAssembly boundary.
//
// Usage: node load/bench/raft.ts [seconds per row]
import { type Core, type CoreOptions, loadCore } from '@skep/raft'
import type { GroupOptions } from '@skep/raft/types.ts'

const MEASURE_SECONDS = Number(process.argv[2] ?? 2)
const EMPTY_BYTES = new Uint8Array()
const confState = { voters: [1, 2, 3], learners: [], votersOutgoing: [], learnersNext: [], autoLeave: false }

type BenchCase = {
  readonly name: string
  readonly entryBytes: number
  readonly entriesPerBatch: number
  readonly passMessagesByReference?: boolean
  readonly keepBytes?: number
  readonly hasIsolatedFollower?: boolean
  readonly coreOptions?: CoreOptions
}

const MIB = 1024 * 1024
const BENCH_CASES: readonly BenchCase[] = [
  { name: '16 KiB x 4', entryBytes: 16384, entriesPerBatch: 4 },
  { name: 'the same, by reference', entryBytes: 16384, entriesPerBatch: 4, passMessagesByReference: true },
  {
    name: 'the same, no heap reserve',
    entryBytes: 16384,
    entriesPerBatch: 4,
    coreOptions: { reserveBytes: 0 },
  },
  {
    name: 'the same, limit 256 MiB',
    entryBytes: 16384,
    entriesPerBatch: 4,
    coreOptions: { memoryLimitBytes: 256 * MIB },
  },
  { name: 'the same, log kept 1 MiB', entryBytes: 16384, entriesPerBatch: 4, keepBytes: MIB },
  { name: 'the same, log kept 16 MiB', entryBytes: 16384, entriesPerBatch: 4, keepBytes: 16 * MIB },
  { name: 'the same, one follower down', entryBytes: 16384, entriesPerBatch: 4, hasIsolatedFollower: true },
  { name: '256 KiB x 1', entryBytes: 262144, entriesPerBatch: 1 },
  { name: '4 KiB x 1', entryBytes: 4096, entriesPerBatch: 1 },
  { name: '256 B x 1', entryBytes: 256, entriesPerBatch: 1 },
  { name: '256 B x 1, by reference', entryBytes: 256, entriesPerBatch: 1, passMessagesByReference: true },
]

const memberOptions = (id: number, keepBytes: number): GroupOptions => ({
  id,
  electionTicks: 10,
  heartbeatTicks: 1,
  maxSizePerMessageBytes: MIB,
  maxUncommittedBytes: 16 * MIB,
  maxInflightMessages: 256,
  maxInflightBytes: 64 * MIB,
  hardState: null,
  snapshot: { index: 1, term: 1, confState, data: EMPTY_BYTES },
  entries: [],
  applied: 1,
  keepBytes,
})

type Envelope = { readonly to: number; readonly slot: number; readonly data: Uint8Array }

/** Delivers messages until no member has work left. Drops all messages to and from the `isolated` member. */
const deliverMessages = (core: Core, handles: readonly number[], slots: boolean, isolated: number): void => {
  for (let busy = true; busy; ) {
    busy = false
    for (let i = 0; i < handles.length; i++) {
      const handle = handles[i]!
      const r = core.ready(handle, slots)
      if (r === null) continue
      busy = true
      const envelopes: Envelope[] = r.messages.map((m) => ({
        to: m.to,
        slot: m.slot,
        data: slots ? EMPTY_BYTES : m.data.slice(),
      }))
      core.advance(handle)
      for (const p of envelopes) {
        const delivered = p.to !== isolated && i + 1 !== isolated
        if (slots) {
          if (delivered) core.stepSlot(handles[p.to - 1]!, p.slot)
          core.releaseSlot(p.slot)
        } else if (delivered) core.step(handles[p.to - 1]!, p.data)
      }
    }
  }
}

const measureCase = async (
  row: BenchCase,
): Promise<{ entriesPerSecond: number; linear: number; collections: number; longestRoundMs: number }> => {
  const core = await loadCore(row.coreOptions)
  const handles = [1, 2, 3].map((id) => core.create(memberOptions(id, row.keepBytes ?? 4 * MIB)))
  const slots = row.passMessagesByReference === true
  core.campaign(handles[0]!)
  deliverMessages(core, handles, slots, 0)
  const data = new Uint8Array(row.entryBytes).fill(7)
  const isolated = row.hasIsolatedFollower === true ? 3 : 0
  const round = (): void => {
    for (let k = 0; k < row.entriesPerBatch; k++) core.propose(handles[0]!, data)
    deliverMessages(core, handles, slots, isolated)
  }
  for (let k = 0; k < 500; k++) round()
  const first = core.memory()
  let entries = 0
  let longestRoundMs = 0
  const start = performance.now()
  let last = start
  while (last - start < MEASURE_SECONDS * 1000) {
    round()
    entries += row.entriesPerBatch
    const now = performance.now()
    longestRoundMs = Math.max(longestRoundMs, now - last)
    last = now
  }
  const memory = core.memory()
  const entriesPerSecond = (entries * 1000) / (last - start)
  return {
    entriesPerSecond,
    linear: memory.linear,
    collections: memory.collections - first.collections,
    longestRoundMs,
  }
}

const SIMULATION_TICKS = 2000

/**
 * Simulates three members with delays of 1-3 ticks, 5 % loss and a proposal every third tick. Returns the
 * number of entries applied.
 */
const simulateCluster = (core: Core, random: () => number, slots: boolean): number => {
  const handles = [1, 2, 3].map((id) => core.create(memberOptions(id, MIB)))
  let waiting: (Envelope & { readonly dueTick: number })[] = []
  let applied = 0
  for (let t = 0; t < SIMULATION_TICKS; t++) {
    for (const h of handles) core.tick(h)
    const due = waiting.filter((p) => p.dueTick <= t)
    waiting = waiting.filter((p) => p.dueTick > t)
    for (const p of due) {
      const h = handles[p.to - 1]!
      if (slots) {
        core.stepSlot(h, p.slot)
        core.releaseSlot(p.slot)
      } else core.step(h, p.data)
    }
    if (t % 3 === 0) for (const h of handles) core.propose(h, new Uint8Array(16))
    for (const h of handles) {
      for (let r = core.ready(h, slots); r !== null; r = core.ready(h, slots)) {
        applied += r.committed.length
        const sent = r.messages.map((m) => ({
          to: m.to,
          slot: m.slot,
          data: slots ? EMPTY_BYTES : m.data.slice(),
        }))
        core.advance(h)
        for (const p of sent) {
          if (random() >= 0.05) waiting.push({ ...p, dueTick: t + 1 + Math.floor(random() * 3) })
          else if (slots) core.releaseSlot(p.slot)
        }
      }
    }
  }
  for (const p of waiting) if (slots) core.releaseSlot(p.slot)
  for (const h of handles) core.destroy(h)
  return applied
}

const simulateAll = async (slots: boolean): Promise<void> => {
  let state = 1
  const random = (): number => {
    state ^= state << 13
    state ^= state >>> 17
    state ^= state << 5
    return (state >>> 0) / 2 ** 32
  }
  const core = await loadCore({ random })
  let runs = 0
  let applied = 0
  const start = performance.now()
  for (; performance.now() - start < MEASURE_SECONDS * 1000; runs++)
    applied += simulateCluster(core, random, slots)
  const rate = (runs * 1000) / (performance.now() - start)
  const how = slots ? 'by reference' : 'bytes'
  console.log(`${how}: ${rate.toFixed(1)} runs/s, ${(applied / runs).toFixed(0)} entries applied in each`)
}

const main = async (): Promise<void> => {
  console.log(`three members in one instance, ${MEASURE_SECONDS} s per row, no I/O`)
  console.log(
    'row                            entries/s  ratio   MB/s  memory MB  collections  longest round ms',
  )
  let base = 0
  for (const row of BENCH_CASES) {
    const { entriesPerSecond, linear, collections, longestRoundMs } = await measureCase(row)
    base ||= entriesPerSecond
    const columns = [
      row.name.padEnd(30),
      entriesPerSecond.toFixed(0).padStart(9),
      (entriesPerSecond / base).toFixed(2).padStart(6),
      ((entriesPerSecond * row.entryBytes) / 1e6).toFixed(0).padStart(6),
      (linear / 1e6).toFixed(0).padStart(10),
      String(collections).padStart(12),
      longestRoundMs.toFixed(1).padStart(17),
    ]
    console.log(columns.join(' '))
  }
  console.log(`simulated runs of three members, ${SIMULATION_TICKS} ticks, delay and loss; messages as`)
  await simulateAll(false)
  await simulateAll(true)
}

await main()
