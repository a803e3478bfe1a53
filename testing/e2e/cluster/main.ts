// Entry point of `npm run e2e -- cluster`. Runs clusters of real processes under seeded fault injection while
// clients check every response. No acknowledged announce may be lost, and no replica may respond without a
// valid lease. Processes, namespaces and mounts are cleaned up on exit.

import { rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { median } from '@skep/load/bench/statistics.ts'
import { Flag, integerArgumentParser } from '@skep/runtime/command.ts'
import { Libtorrent } from '@skep/testing/harness/libtorrent.ts'
import { setUpTestNetwork } from '@skep/testing/harness/network.ts'
import { toFlags } from '@skep/testing/harness/processes.ts'
import {
  nameListParser,
  numberRangeParser,
  print,
  runSuite,
  type Suite,
  seedOption,
  suiteCommand,
} from '@skep/testing/harness/suite.ts'
import { FAULT_KINDS } from './faults.ts'
import { runPrivateSiteScenarios } from './private-site.ts'
import { type ClusterRunResult, runCluster } from './run.ts'
import { runSeedboxScenarios } from './seedbox.ts'

/** Number of spare hosts for replicas that join later. */
const SPARE_HOST_COUNT = 2
const SOURCE_ADDRESS_COUNT = 4
/** Maximum number of rounds per cluster. A new cluster is bootstrapped after that. */
const ROUNDS_PER_CLUSTER = 12
/** In a timed run, a new cluster is also bootstrapped after this time. */
const MAX_CLUSTER_LIFETIME_MS = 4 * 60_000

const FAULT_NAMES = Object.keys(FAULT_KINDS)

type Options = {
  minutes: number
  replicas?: string
  seed: number
  rounds?: number
  rate: number
  keepalive: number
  seedbox?: true
  privateSite?: true
  only: string[]
  json?: string
  keep?: true
}

const command = suiteCommand(
  'cluster',
  'Test clusters under load and injected faults. Full disks and network partitions need root.',
)
  .option('--minutes <n>', 'Total duration.', numberRangeParser(0.5, 50), 3)
  .addOption(new Flag('--replicas <n>', 'Cluster size. By default, the sizes alternate.').choices(['3', '5']))
  .option(
    '--rounds <n>',
    'Run one cluster for this many rounds, regardless of --minutes.',
    integerArgumentParser(1, 1000),
  )
  .option('--rate <n>', 'Requests per second to each replica.', numberRangeParser(20, 1000), 150)
  .option('--only <faults>', 'Inject only these faults.', nameListParser(FAULT_NAMES), FAULT_NAMES)
  .option('--keepalive <ms>', 'Half the election timeout.', numberRangeParser(100, 5000), 1000)
  .option('--seedbox', 'Instead of injecting faults, start and stop 10,000 torrents with libtorrent.')
  .option('--private-site', 'Check passkey imports, the transfer feed and backups under kills and freezes.')
  .option('--json <file>', 'Write the measurements to this file.')
  .addOption(seedOption())

type ClusterResult = ClusterRunResult & { readonly seed: number; readonly replicas: number }

function reportClusterResult(suite: Suite, result: ClusterResult, { rate, only }: Options): void {
  const { seed, replicas, rounds, faults } = result
  const name = `${replicas} replicas, seed ${seed}`
  print(`  ${result.responses} responses checked, ${result.acknowledged} announces acknowledged`)
  for (const [text, count] of Object.entries(result.errors)) print(`  ${count} error responses "${text}"`)
  if (faults.length > 0) {
    const flags = toFlags({ replicas, seed, rounds: rounds.length + 1, rate, only: only.join() })
    suite.fail(name, `${faults.join('\n')}\nrerun: ${command.name()} ${flags.join(' ')}`)
  } else if (rounds.length > 0) suite.pass(name, `: ${rounds.length} rounds`)
}

await runSuite<Options>(command, {
  namespaces: 'preferred',
  async prepare({ seedbox }) {
    if (seedbox) await Libtorrent.install()
  },
  async run(suite, options) {
    // These scenarios use only the loopback interface, which is down in a new network namespace.
    if (options.seedbox || options.privateSite) await setUpTestNetwork(suite.isolated, 0, 0)
    if (options.seedbox) return runSeedboxScenarios(suite)
    if (options.privateSite) return runPrivateSiteScenarios(suite, options.seed, options.minutes)
    const size = options.replicas === undefined ? undefined : Number(options.replicas)
    const { hosts, sources } = await setUpTestNetwork(
      suite.isolated,
      (size ?? 5) + SPARE_HOST_COUNT,
      SOURCE_ADDRESS_COUNT,
    )
    const end = performance.now() + options.minutes * 60_000
    const timed = options.rounds === undefined
    const results: ClusterResult[] = []
    for (let i = 0; i === 0 || (timed && performance.now() < end - 20_000); i++) {
      const [replicas, seed] = [size ?? (i % 2 === 0 ? 3 : 5), options.seed + i]
      const folder = join(suite.folder, `cluster-${i}`)
      print(`${replicas} replicas, seed ${seed}`)
      // If the sizes alternate, leave half of the time for the second one.
      const budgetMs = (end - performance.now()) / (size === undefined && i === 0 ? 2 : 1)
      const result = await runCluster({
        seed,
        replicas,
        folder,
        sources,
        hosts: hosts.slice(0, replicas + SPARE_HOST_COUNT),
        onLoopback: !suite.isolated,
        rounds: options.rounds ?? ROUNDS_PER_CLUSTER,
        untilMs: timed ? performance.now() + Math.min(MAX_CLUSTER_LIFETIME_MS, budgetMs) : Infinity,
        rate: options.rate,
        only: options.only,
        keepaliveMs: options.keepalive,
        keep: options.keep === true,
        print,
      })
      results.push({ ...result, seed, replicas })
      reportClusterResult(suite, results.at(-1)!, options)
      if (result.faults.length === 0 && !options.keep) rmSync(folder, { recursive: true, force: true })
    }
    const gaps = results.flatMap(({ rounds }) => rounds.map(({ longestGapMs }) => longestGapMs / 1000))
    print(
      `${gaps.length} rounds; longest gap at unaffected replicas: median ${median(gaps).toFixed(2)} s, max ${Math.max(0, ...gaps).toFixed(2)} s`,
    )
    const summary = { seed: options.seed, failed: suite.failed.length, clusters: results }
    if (options.json !== undefined) writeFileSync(options.json, `${JSON.stringify(summary, null, 2)}\n`)
  },
})
