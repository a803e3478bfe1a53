// Entry point of `npm run e2e -- shards`. One deployment of real processes grows from one shard to four and
// shrinks to two, under checked load and with killed leaders. In between, every front end is checked across
// shards, also while a shard has no quorum.

import { integerArgumentParser } from '@skep/runtime/command.ts'
import { ShardedCluster } from '@skep/testing/harness/cluster/sharded.ts'
import { nameListParser, print, runSuite, seedOption, suiteCommand } from '@skep/testing/harness/suite.ts'
import { installClients } from '../../clients/drivers/install.ts'
import { availableClients } from '../../clients/drivers/programs.ts'
import * as frontEnds from './front-ends.ts'
import { Resharding } from './resharding.ts'
import { DOWNLOAD_CLIENTS, downloadDuringMigration, runK6 } from './third-party.ts'

type Options = { full?: true; only?: string[]; seed: number; rate: number }
type Context = { readonly cluster: ShardedCluster; readonly resharding: Resharding; readonly folder: string }
type Scenario = { readonly title: string; readonly isFull?: true; run(context: Context): Promise<unknown> }

/** The scenarios that follow the growth to four shards, in order. */
const SCENARIOS: Readonly<Record<string, Scenario>> = {
  announces: {
    title: 'UDP, HTTP and gRPC announces and scrapes span the shards',
    run: ({ cluster }) => frontEnds.checkAnnouncesAndScrapes(cluster),
  },
  websockets: {
    title: 'browsers at different shards exchange offers',
    run: ({ cluster }) => frontEnds.checkWebSockets(cluster),
  },
  listings: {
    title: 'publications, lists and watches span the shards',
    run: ({ cluster }) => frontEnds.checkListings(cluster),
  },
  multicast: {
    title: 'each multicast request gets exactly one response',
    run: ({ cluster }) => frontEnds.checkMulticast(cluster),
  },
  passkeys: {
    title: 'passkeys, their totals and their revocation span the shards',
    run: ({ cluster }) => frontEnds.checkPasskeys(cluster),
  },
  'shard-0-outage': {
    title: 'without a quorum in shard 0, only its own torrents are affected',
    run: ({ cluster }) => frontEnds.checkShardWithoutQuorum(cluster, 0),
  },
  'shard-1-outage': {
    title: 'without a quorum in shard 1, only its own torrents are affected',
    isFull: true,
    run: ({ cluster }) => frontEnds.checkShardWithoutQuorum(cluster, 1),
  },
  shrink: {
    title: '4 to 2 shards under load with kill -9',
    run: ({ resharding }) => resharding.remove([2, 3]),
  },
  downloads: {
    title: 'aria2 and libtorrent download during a migration',
    isFull: true,
    run: ({ cluster, resharding, folder }) =>
      resharding.withBusyLeaders(() => downloadDuringMigration(cluster, folder, 4)),
  },
  k6: { title: 'k6', isFull: true, run: ({ cluster, folder }) => runK6(cluster, folder) },
}

const command = suiteCommand(
  'shards',
  'Test adding and removing shards under load, and every front end across shards.',
)
  .option('--full', 'Give every shard three replicas, and also run real clients and k6.')
  .option(
    '--only <names>',
    `After growing, run only these scenarios: ${Object.keys(SCENARIOS)}.`,
    nameListParser(Object.keys(SCENARIOS)),
  )
  .option('--rate <n>', 'Requests per second to the whole deployment.', integerArgumentParser(20, 5000), 300)
  .addOption(seedOption())

function selectedScenarios({ full, only }: Options): string[] {
  return Object.keys(SCENARIOS).filter((name) => only?.includes(name) ?? (full || !SCENARIOS[name]!.isFull))
}

await runSuite<Options>(command, {
  async prepare(options) {
    if (selectedScenarios(options).includes('downloads')) await installClients(print)
  },
  async run(suite, options) {
    const { folder } = suite
    const flags = [
      '--allow-private-ips=on',
      '--allow-faults=on',
      '--full-scrape=on',
      '--udp-max-response-size=1472B',
      '--memory=64MiB',
    ]
    const cluster = new ShardedCluster(folder, { extraFlags: flags }).watchHealth()
    const resharding = new Resharding(cluster, options.seed, options.rate)
    const small = options.full ? 3 : 1
    try {
      await Promise.all([cluster.startShard(0, 3), resharding.open()])
      const grow = () =>
        resharding.add(
          new Map([
            [1, 3],
            [2, small],
            [3, small],
          ]),
        )
      if (!(await suite.scenario('1 to 4 shards under load with kill -9', grow))) return
      for (const name of selectedScenarios(options)) {
        const { title, run } = SCENARIOS[name]!
        if (name === 'downloads' && !DOWNLOAD_CLIENTS.every((client) => availableClients().includes(client)))
          continue
        await suite.scenario(title, () => run({ cluster, resharding, folder }))
      }
    } finally {
      resharding.close(folder)
      await cluster.stop()
    }
  },
})
