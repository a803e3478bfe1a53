// Entry point of `npm run bench -- commands`. Runs each feature through the interfaces that users call, at
// several sizes and on several topologies.

// Children inherit the compile cache, as from `bin/skep`.
import '@skep/runtime/startup/compile-cache.ts'
import { rmSync } from 'node:fs'
import { Flag, integerArgumentParser } from '@skep/runtime/command.ts'
import { findChromium } from '@skep/testing/harness/chromium.ts'
import { installPlaywright, openBrowser } from '@skep/testing/harness/playwright.ts'
import { nameListParser, seedOption } from '@skep/testing/harness/suite.ts'
import { type Bench, type Checkout, type Options, runBenchmarks } from '../runner.ts'
import { AGENT_GROUPS } from './agent-rows.ts'
import { type Setup, TOPOLOGIES } from './clients.ts'
import { formatGaps, type Result } from './gaps.ts'
import { measure } from './measure.ts'
import { TRACKER_GROUPS } from './tracker-rows.ts'

const GROUPS = { ...TRACKER_GROUPS, ...AGENT_GROUPS }
/** These stop or saturate the tracker. */
const ROWS_WITHOUT_JOINS = ['restart', 'udp join']

type Selection = Options & {
  groups: string[]
  sizes: number[]
  topologies: string[]
  rows: RegExp
  seed: number
}

async function run(bench: Bench): Promise<void> {
  const { groups, sizes, topologies, rows, seed, quick } = bench.options as Selection
  const results = new Map<string, Result>()
  const ownName = bench.checkouts[0]!.name
  let browserWarmUp: Promise<void> | undefined
  let failures = 0
  const fail = (checkout: string, what: string, error: unknown): void => {
    // The other checkout may lack a feature.
    if (checkout === ownName) failures++
    const note = `no result for ${checkout}, ${what}: ${(error as Error).message}`
    bench.report.notes.add(note)
    console.error(note)
  }

  const runGroup = async (group: string, { name, tree }: Checkout, size: number, topology: string) => {
    const folder = bench.newFolder(group)
    await using cleanup = new AsyncDisposableStack()
    const setup: Setup = { tree, size, topology, seed, folder, cleanup }
    const started = await GROUPS[group]!.start(setup)
    for (const [rowName, action] of Object.entries({ ...started.fill, ...started.rows })) {
      const row = `${group}: ${rowName}`
      if (!(rowName in started.fill || rows.test(row))) continue
      const key = `${row}, ${size} on ${topology}`
      // The first start of a browser blocks this process, which would count as a slow join.
      if (rowName.startsWith('pwa')) await (browserWarmUp ??= openBrowser().then((each) => each.close()))
      try {
        const cost = await measure(started.subject, action, !ROWS_WITHOUT_JOINS.includes(rowName))
        const result = results.getOrInsert(key, { row, topology, size, rounds: [[], []] })
        result.rounds[name === ownName ? 0 : 1].push(cost)
        console.error(`${name}, ${key}: ${JSON.stringify(cost, (_, v) => v?.toFixed?.(2) ?? v)}`)
      } catch (error) {
        fail(name, key, error)
      }
    }
    await cleanup.disposeAsync()
    if (failures === 0) rmSync(folder, { recursive: true })
  }

  for (let round = 0; round < bench.rounds; round++)
    for (const group of groups) {
      const { maxSize = Number.POSITIVE_INFINITY, topologies: possible = TOPOLOGIES } = GROUPS[group]!
      for (const size of new Set((quick ? [100] : sizes).map((each) => Math.min(each, maxSize))))
        for (const topology of topologies.filter((each) => possible.includes(each)))
          for (const checkout of round % 2 === 0 ? bench.checkouts : bench.checkouts.toReversed())
            await runGroup(group, checkout, size, topology).catch((error) =>
              fail(checkout.name, group, error),
            )
    }
  bench.report.notes.add(formatGaps([...results.values()]))
  if (failures > 0) throw new Error(`${failures} rows failed`)
}

function listFlag(flag: string, description: string, names: string[]): Flag {
  return new Flag(flag, description).argParser(nameListParser(names)).default(names, names.join())
}

await runBenchmarks('commands', {
  description: 'Measure what commands, APIs and screens cost, and how long they delay a join.',
  scenarios: [
    {
      name: 'all',
      description: 'Every feature, by the worst gap',
      rounds: 1,
      prepare: async () => [findChromium(), await installPlaywright()],
      run,
    },
  ],
  parameters: [],
  flags: [
    listFlag('--groups <names>', 'Groups of rows, each of which has its own data.', Object.keys(GROUPS)),
    new Flag('--rows <pattern>', 'Regular expression for the rows to run, besides those that fill a group.')
      .argParser((text) => new RegExp(text))
      .default(/./, 'all'),
    new Flag('--sizes <numbers>', 'Amounts of data, smallest first. Some groups have a maximum.')
      .argParser((text) => text.split(',').map(integerArgumentParser(100)))
      .default([100, 100_000, 1_000_000], '100,100000,1000000'),
    listFlag('--topologies <names>', 'One replica, three, or three shards of one replica.', TOPOLOGIES),
    seedOption().default(Date.now() % 1_000_000, 'random'),
  ],
  namespaces: 'preferred',
})
