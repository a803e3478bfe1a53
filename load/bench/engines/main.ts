// Entry point of `npm run bench -- engines`. Compares ordinary sockets with AF_XDP over veth pairs between
// network namespaces: CPU cost per response, including the kernel's receive path, and throughput during a
// flood. The results are not comparable with `npm run bench -- rivals`, which uses loopback.

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { InvalidArgumentError, integerArgumentParser, newCommand } from '@skep/cli/command.ts'
import { parseArgsOrExitCode } from '@skep/cli/errors.ts'
import { hasProgram } from '@skep/testing/harness/processes.ts'
import { nameListParser } from '@skep/testing/harness/suite.ts'
import { measureWorkload } from '../../generator/measure.ts'
import { buildModel } from '../../generator/model.ts'
import { formatWithSuffix } from '../../stats/table.ts'
import { isSkepCheckout } from '../common/checkout.ts'
import { describeMachine, saveResult } from '../common/results.ts'
import { baseWorkload } from '../rivals/setup.ts'
import { FLOOD_FACTOR, NUMWANT } from './kernel-load.ts'
import { costTable, floodTable, type Series } from './report.ts'
import { listBuilds, type MeasuredServer, startMeasuredServer } from './trackers.ts'
import { runInClientNamespace, vethPairOf } from './veth.ts'

const MEASUREMENT_NAMES = ['card', 'clients', 'flood']
/** JIT warm-up before the first round, warm-up before each round, and the length of a round. */
const [COMPILE_MS, WARMUP_MS, ROUND_MS] = [1500, 100, 400]
/**
 * The kernel-side generator starts no burst while this many announces are unanswered. It is enough to keep a
 * worker busy.
 */
const MAX_IN_FLIGHT = 512
const HONEST_PER_SECOND = [20_000, 50_000]
/** A flood round lasts much longer than any buffer can absorb. */
const [FLOOD_MS, MAX_FLOOD_ROUNDS] = [1000, 3]

function appendCheckout(tree: string, trees: readonly string[] = []): string[] {
  if (isSkepCheckout(tree)) return [...trees, tree]
  throw new InvalidArgumentError('It must be a Skep checkout with installed packages; run npm ci there')
}

function readEngine(name: string): string {
  if (name === 'xdp') return name
  throw new InvalidArgumentError('Only xdp has its own benchmark')
}

const command = newCommand(
  'npm run bench -- engines',
  'Compare the CPU time per response of sockets and AF_XDP.',
)
  .option('--rounds <n>', 'Number of interleaved rounds.', integerArgumentParser(1), 15)
  .option(
    '--rows <names>',
    `Measure only these rows: ${MEASUREMENT_NAMES.join(',')}.`,
    nameListParser(MEASUREMENT_NAMES),
    MEASUREMENT_NAMES,
  )
  .option('--beside <tree>', 'Also measure another Skep checkout with sockets. Repeatable.', appendCheckout)
  .option('--torrents <n>', 'Number of torrents in the swarm table.', integerArgumentParser(1), 10_000)
  .option('--peers <n>', 'Number of peers in the swarm table.', integerArgumentParser(1), 100_000)
  .option('--save', 'Save the tables and raw data in load/results.')
  .option('--udp-engine <xdp>', 'Ignored. The rivals benchmark passes this option on.', readEngine)
  .option(
    '--inside <pid>',
    "Internal: run in the client namespace of this process's veth pairs.",
    integerArgumentParser(1),
  )
  .addHelpText(
    'after',
    '\nNeeds Linux 6.6, root, ip and ethtool.\nExit codes: 0 measured, 1 a wrong response, 64 usage error, 77 missing prerequisite.',
  )

type Options = {
  rounds: number
  rows: readonly string[]
  beside?: readonly string[]
  torrents: number
  peers: number
  save?: boolean
  inside?: number
}
type Row = { readonly title: string; readonly formattedTable: string; readonly roundsByBuild: Series }

const log = (line: string): void => void process.stderr.write(`${line}\n`)

async function compareEngines(options: Options, commandLine: string): Promise<number> {
  const { torrents, peers } = options
  const model = buildModel({ torrents, peers, skew: 1, seeders: 0.5, seed: 1 })
  const folder = mkdtempSync(join(tmpdir(), 'skep-engines-'))
  const all: MeasuredServer[] = []
  try {
    for (const [i, build] of listBuilds(options.beside ?? []).entries()) {
      all.push(await startMeasuredServer(build, vethPairOf(options.inside!, i), model, folder))
      log(`${build.name}: ready`)
    }
    process.stdout.write(`\n${describeMachine()}\n`)
    const rows: Row[] = []
    for await (const row of measureRows(all, options)) {
      process.stdout.write(`\n${row.title}\n${row.formattedTable}\n`)
      rows.push(row)
    }
    const reportText = rows.map(({ title, formattedTable }) => `${title}\n${formattedTable}`).join('\n\n')
    const rawData = rows.map(({ title, roundsByBuild }) => ({ title, roundsByBuild }))
    if (options.save === true)
      log(
        `saved in ${saveResult('engines', { title: 'Sockets and AF_XDP', commandLine, reportText, rawData })}`,
      )
    const rounds = rows.flatMap(({ roundsByBuild }) => roundsByBuild.flatMap((server) => server.rounds))
    return rounds.some(({ faults }) => faults > 0) ? 1 : 0
  } finally {
    await Promise.all(all.map(({ server }) => server.stop()))
    rmSync(folder, { recursive: true, force: true })
  }
}

async function* measureRows(all: readonly MeasuredServer[], { rows, rounds }: Options): AsyncGenerator<Row> {
  for (const { kernelLoadGenerator } of all)
    await kernelLoadGenerator.measureSaturated(MAX_IN_FLIGHT, COMPILE_MS, [])
  if (rows.includes('card')) {
    const roundsByBuild = await runInterleavedRounds(all, rounds, async ({ kernelLoadGenerator, pids }) => {
      await kernelLoadGenerator.measureSaturated(MAX_IN_FLIGHT, WARMUP_MS, [])
      return await kernelLoadGenerator.measureSaturated(MAX_IN_FLIGHT, ROUND_MS, pids)
    })
    yield {
      title: `Raw frames, as from a network card, ${rounds} rounds`,
      formattedTable: costTable(roundsByBuild),
      roundsByBuild,
    }
  }
  if (rows.includes('clients')) {
    const work = baseWorkload(NUMWANT)
    // Warm up again, because scrapes and connects trigger recompilation.
    for (const { generator } of all) {
      await generator.connect(work.timeoutMs)
      await generator.run(work, COMPILE_MS)
      await generator.drain(work, 200)
    }
    const roundsByBuild = await runInterleavedRounds(all, rounds, async ({ generator, pids }) => {
      await generator.connect(work.timeoutMs)
      const round = await measureWorkload(generator, work, {
        warmUpMs: WARMUP_MS,
        durationMs: ROUND_MS,
        pids,
      })
      await generator.drain(work, 200)
      return { ...round, verifiedResponseCount: round.responses }
    })
    yield {
      title: `Clients with ordinary sockets, ${rounds} rounds`,
      formattedTable: costTable(roundsByBuild),
      roundsByBuild,
    }
  }
  for (const honest of rows.includes('flood') ? HONEST_PER_SECOND : []) {
    const count = Math.min(rounds, MAX_FLOOD_ROUNDS)
    const roundsByBuild = await runInterleavedRounds(all, count, ({ kernelLoadGenerator, pids }) =>
      kernelLoadGenerator.measureUnderFlood(honest, FLOOD_MS, pids),
    )
    const title = `${formatWithSuffix(honest)} honest announces per second among ${formatWithSuffix(honest * FLOOD_FACTOR)} forged ones`
    yield { title: `${title}, ${count} rounds`, formattedTable: floodTable(roundsByBuild), roundsByBuild }
  }
}

/**
 * Runs `count` rounds, reversing the order each time so that drift in the machine's speed favors no build.
 */
async function runInterleavedRounds<R>(
  all: readonly MeasuredServer[],
  count: number,
  round: (server: MeasuredServer) => Promise<R>,
): Promise<Series<R>> {
  const series = all.map(({ name }) => ({ name, rounds: [] as R[] }))
  const order = [...all.keys()]
  for (let n = 0; n < count; n++, order.reverse())
    for (const i of order) series[i]!.rounds.push(await round(all[i]!))
  return series
}

async function main(args: string[]): Promise<number> {
  const exitCode = parseArgsOrExitCode(command, args)
  if (exitCode !== null) return exitCode
  const options = command.opts<Options>()
  if (options.inside !== undefined)
    return await compareEngines(options, ['npm run bench -- engines', ...args.slice(2)].join(' '))
  if (process.getuid?.() !== 0 || !hasProgram('ip') || !hasProgram('ethtool')) {
    log('this benchmark needs Linux, root, ip (iproute2) and ethtool')
    return 77
  }
  const again = [process.execPath, fileURLToPath(import.meta.url), '--inside', String(process.pid), ...args]
  return runInClientNamespace(listBuilds(options.beside ?? []).length, again)
}

process.exit(await main(process.argv.slice(2)))
