// Entry point of `npm run e2e -- links`. Runs each scenario on a cluster of its own.

import { describe, test } from 'node:test'
import { integerArgumentParser } from '@skep/runtime/command.ts'
import { setUpTestNetwork } from '@skep/testing/harness/network.ts'
import { THIS_TREE, treeAt } from '@skep/testing/harness/release.ts'
import { NO_TIMEOUT } from '@skep/testing/harness/scenarios.ts'
import { enterSuite, suiteCommand } from '@skep/testing/harness/suite.ts'
import { Cluster, REPLICA_COUNT } from './cluster.ts'
import { type Durations, SCENARIOS } from './scenarios.ts'

type Options = Durations & { jobs: number; tree?: string }

const names = Object.keys(SCENARIOS)
const parseSeconds = integerArgumentParser(1, 1200)
const command = suiteCommand(
  'links',
  `Test how soon replicas serve when the links between them fail. Scenarios: ${names.join(', ')}.`,
)
  .option('--large-packet-seconds <n>', 'Time for which all links lose large packets.', parseSeconds, 200)
  .option('--storm-seconds <n>', 'Time for which all links lose 25 % of their packets.', parseSeconds, 60)
  .option('--jobs <n>', 'Number of clusters that run at once.', integerArgumentParser(1, names.length), 3)
  .option('--tree <directory>', 'Installed checkout whose tracker is tested. Default: this one.')

const { folder, options } = await enterSuite<Options>(command, { namespaces: 'required' })
const { hosts, sources } = await setUpTestNetwork(true, names.length * REPLICA_COUNT, 1)
const tree = options.tree === undefined ? THIS_TREE : treeAt(options.tree)

describe('links', { ...NO_TIMEOUT, concurrency: options.jobs }, () => {
  for (const [name, scenario] of Object.entries(SCENARIOS))
    test(name, NO_TIMEOUT, async () => {
      const ownHosts = hosts.splice(0, REPLICA_COUNT)
      const cluster = new Cluster({ name, folder, hosts: ownHosts, source: sources[0]!, tree })
      await cluster.run(() => scenario(cluster, options))
    })
})
