// Entry point of `npm run e2e -- agent`. Runs the agent against third-party clients and a real tracker, each
// in its own network namespace. The scenarios run sequentially and cover peer discovery (trackers, DHT, LSD),
// crashes, rate limits, control commands, VPNs and proxies. Clients that are not installed are reported as
// skipped.

import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { installClients } from '@skep/testing/harness/clients/install.ts'
import { availableClients } from '@skep/testing/harness/clients/programs.ts'
import { installPrograms } from '@skep/testing/harness/install.ts'
import { setUpTestNetwork } from '@skep/testing/harness/network.ts'
import { onFailure, summarize } from '@skep/testing/harness/scenarios.ts'
import { enterSuite, print, suiteCommand } from '@skep/testing/harness/suite.ts'
import { startClientTracker } from '@skep/tracker/harness/client-pairs.ts'
import { installDante } from './dante.ts'
import { Fixture } from './fixture.ts'
import { availableMoreClients, installMoreClients } from './more-clients.ts'
import { scenariosWith } from './scenarios.ts'

const HOST_COUNT = 5

type Options = { install: boolean }

const command = suiteCommand(
  'agent',
  'Test the agent against third-party clients and a real tracker. Needs Linux and root.',
).option('--no-install', 'Do not install missing clients.')

const { folder, options } = await enterSuite<Options>(command, {
  namespaces: 'required',
  async prepare({ install }) {
    if (!install) return
    await installDante()
    await installClients(print)
    installPrograms('nft')
    await installMoreClients()
  },
})
const clients = [...availableClients(), ...availableMoreClients()]
const hasLibtorrent = clients.some(({ name }) => name === 'libtorrent')
const scenarios = scenariosWith(clients).filter((one) => hasLibtorrent || !one.libtorrent)
const { hosts } = await setUpTestNetwork(true, HOST_COUNT)
await startClientTracker(folder)

for (const [i, { name, run }] of scenarios.entries())
  test(name, async (t) => {
    const fixture = new Fixture(join(folder, String(i)), hosts, 1000 * (i + 1))
    onFailure(t, () => fixture.logTails())
    t.after(async () => {
      await fixture.stopAll()
      if (t.passed && !options.keep) rmSync(fixture.folder, { recursive: true, force: true })
    })
    summarize(t, await run(fixture))
  })
