// The model-based test of file ownership (`npm run e2e -- crash-agent --model N`): runs random sequences in
// batches against a real agent process, kills that process at random moments, and reports the result.

import { existsSync, mkdirSync, mkdtempSync, readFileSync, realpathSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { print } from '@skep/testing/harness/suite.ts'
import { Random } from '@skep/testing/sim/random.ts'
import { Seeder } from '../../../test/fixtures/seeder.ts'
import { Host } from './host.ts'
import { Sequence, STEPS } from './sequence.ts'

/** Sequences that share one agent. */
const BATCH = 100
const RESTARTS_PER_BATCH = 2
const MAX_REPORTED_FAILURES = 5
const SHM = '/dev/shm'

type Counts = Map<string, number>

/** Runs the sequences with the seeds from `first` on. Returns a report for each failure. */
async function runBatch(first: number, size: number, folder: string, counts: Counts): Promise<string[]> {
  const [disk, memory] = [folder, existsSync(SHM) ? SHM : folder].map((parent) =>
    realpathSync(mkdtempSync(join(parent, 'skep-model-'))),
  ) as [string, string]
  const directories = {
    data: join(memory, 'data'),
    downloads: join(disk, 'downloads'),
    shared: join(memory, 'shared'),
    outside: join(disk, 'outside'),
  }
  for (const path of Object.values(directories)) mkdirSync(path)
  const [random, seeder, host] = [new Random(first), await Seeder.open(), new Host(directories, size)]
  const count = (what: string): void => void counts.set(what, (counts.get(what) ?? 0) + 1)
  const restartAt = Array.from({ length: RESTARTS_PER_BATCH }, () => random.between(size + 1, size * STEPS))
  let [steps, restarts] = [0, Promise.resolve()]
  const onStep = (): void => {
    if (!restartAt.includes(++steps)) return
    const signal = steps === restartAt[0] && random.chance(0.3) ? 'SIGTERM' : 'SIGKILL'
    count(`agent: ${signal}`)
    restarts = restarts.then(async () => {
      await sleep(random.below(20))
      for (const { trace } of running) trace.push(`(${signal})`)
      await host.restart(signal)
    })
  }
  const context = { host, seeder, directories, count, onStep }
  const running = new Set(Array.from({ length: size }, (_, i) => new Sequence(first + i, context)))
  const failures: string[] = []
  const each = (phase: 'run' | 'end'): Promise<unknown> =>
    Promise.all(
      [...running].map((sequence) =>
        sequence[phase]().catch((error: Error) => {
          running.delete(sequence)
          failures.push(describe(sequence, error, `--model ${size} --seed ${first}`))
        }),
      ),
    )
  try {
    await each('run')
    await restarts
    await each('end')
    const log = readFileSync(host.log, 'utf8')
    return log === '' ? failures : [...failures, `FAILED  the agent logged errors:\n${log.slice(0, 4000)}`]
  } finally {
    await host.close()
    seeder.close()
    for (const path of [disk, memory]) rmSync(path, { recursive: true })
  }
}

function describe(sequence: Sequence, error: Error, batch: string): string {
  return [
    `FAILED  seed ${sequence.seed}: ${error.name === 'Error' && !('code' in error) ? error.message : error.stack}`,
    ...sequence.trace.map((line) => `  ${line}`),
    'files:',
    ...sequence.listing().map((line) => `  ${line}`),
    `rerun: npm run e2e -- crash-agent --model 1 --seed ${sequence.seed}   (with its batch: ${batch})`,
  ]
    .join('\n')
    .replace(/[^\s"]*\/skep-model-\w+\/(\w+)\/seed-\d+/g, '$1')
    .replaceAll(`_${sequence.seed}`, '')
}

/** Prints progress and a summary. Stops after the first batch with a failure. Rejects if one fails. */
export async function runModel(sequences: number, seed: number, folder: string): Promise<void> {
  const counts: Counts = new Map()
  const seconds = (): string => (performance.now() / 1000).toFixed(0)
  let [done, failures] = [0, [] as string[]]
  // Also after Ctrl-C, for the batches that have ended.
  process.once('exit', () => {
    for (const what of [...counts.keys()].sort()) print(`${String(counts.get(what)).padStart(8)}  ${what}`)
    print(`${done} sequences of ${STEPS} steps from seed ${seed}, ${seconds()} s: ${failures.length} failed`)
  })
  while (done < sequences && failures.length === 0) {
    const size = Math.min(BATCH, sequences - done)
    const batchCounts: Counts = new Map()
    failures = await runBatch(seed + done, size, folder, batchCounts)
    for (const [what, count] of batchCounts) counts.set(what, (counts.get(what) ?? 0) + count)
    done += size
    if (done % 500 === 0 && done < sequences) print(`${done} sequences, ${seconds()} s`)
  }
  failures.sort((a, b) => a.length - b.length)
  for (const [i, report] of failures.entries())
    print(i < MAX_REPORTED_FAILURES ? `${report}\n` : report.split('\n')[0]!)
  if (failures.length > 0) throw new Error(`${failures.length} sequences failed`)
}
