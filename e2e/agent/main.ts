// Entry point of `npm run e2e:agent`. Runs the agent against third-party clients and a real tracker, each in
// its own network namespace. The scenarios run sequentially and cover peer discovery (trackers, DHT, LSD),
// crashes, rate limits and control commands. Clients that are not installed are reported as skipped.

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { parseArgs } from 'node:util'
import { canNamespace, runInNamespaces } from '@skep/testing/harness/namespaces.ts'
import { buildNetwork } from '@skep/testing/harness/network.ts'
import { startTracker, trackerReady } from '@skep/testing/harness/tracker.ts'
import { installClients } from '../clients/drivers/install.ts'
import { detectClients } from '../clients/drivers/programs.ts'
import { HTTP_PORT, Scene, UDP_PORT } from './fixture.ts'
import { type Scenario, scenariosWith } from './scenarios.ts'
import { availableWebTorrent, installWebTorrent } from './webtorrent.ts'

const HOSTS = 5
const HELP = `npm run e2e:agent -- [--only TEXT] [--quick] [--list] [--keep] [--no-install]

The agent downloads from and seeds to aria2, transmission, rtorrent, qBittorrent, libtorrent's binding and WebTorrent;
by torrent files and magnet links, of version 1, 2 and both; without trackers; through a kill -9, a killed leader,
limits and commands. Needs Linux and root: each client has a host of its own. Missing Debian packages are installed,
libtorrent comes from PyPI, WebTorrent from npm.

  --only TEXT   only the scenarios whose name contains it
  --quick       only those that are for each change
  --list        their names
  --keep        keep the folder with logs and files
  --no-install  leave missing clients out

Exit codes: 0 all passed, 1 some failed, 64 usage.`

type Values = { only?: string; quick?: boolean; list?: boolean; keep?: boolean }

const print = (line: string): void => void process.stdout.write(`${line}\n`)

/** Runs a scenario and prints the result. Returns its name if it failed, or undefined if it passed. */
async function runScenario(scenario: Scenario, scene: Scene): Promise<string | undefined> {
  const startMs = performance.now()
  try {
    const summary = await scenario.play(scene)
    print(
      `ok      ${scenario.name}: ${summary} (${((performance.now() - startMs) / 1000).toFixed(0)} s in all)`,
    )
    return undefined
  } catch (error) {
    print(`FAILED  ${scenario.name}\n${(error as Error).message}\n${scene.lastWords()}`)
    print(`again:  npm run e2e:agent -- --only '${scenario.name}'`)
    return scenario.name
  } finally {
    await scene.end()
  }
}

async function runAll({ only = '', quick, keep }: Values): Promise<number> {
  const startMs = performance.now()
  const { here, missing } = detectClients()
  for (const { client, why } of missing) print(`left out: ${client.name} (${why})`)
  const hasLibtorrent = here.some(({ name }) => name === 'libtorrent')
  const scenarios = scenariosWith([...here, ...availableWebTorrent()]).filter(
    (one) =>
      one.name.includes(only) && (quick !== true || one.quick) && (hasLibtorrent || one.libtorrent !== true),
  )
  const folder = mkdtempSync(join(tmpdir(), 'skep-agent-'))
  const hosts = await buildNetwork(Array.from({ length: HOSTS }, (_, i) => `host ${i}`))
  const tracker = startTracker({
    ...{ dataDir: join(folder, 'tracker'), log: join(folder, 'tracker.log') },
    ...{ udpPort: UDP_PORT, httpPort: HTTP_PORT, hosts: ['0.0.0.0', '::'] },
    more: ['--allow-private-ips', 'on', '--interval', '30s', '--interval-max', '60s', '--interval-min', '5s'],
  })
  const failed: string[] = []
  try {
    await trackerReady(tracker)
    for (const [i, scenario] of scenarios.entries()) {
      const scenarioDir = join(folder, String(i))
      const name = await runScenario(scenario, new Scene(scenarioDir, hosts, 1000 * (i + 1)))
      if (name !== undefined) failed.push(name)
      if (keep !== true) rmSync(scenarioDir, { recursive: true, force: true })
    }
  } finally {
    await tracker.program.stop()
    if (keep === true) print(`kept: ${folder}`)
    else rmSync(folder, { recursive: true, force: true })
  }
  const minutes = ((performance.now() - startMs) / 60_000).toFixed(1)
  print(`e2e:agent: ${scenarios.length - failed.length} passed, ${failed.length} failed, ${minutes} min`)
  for (const name of failed) print(`failed: ${name}`)
  return failed.length === 0 && scenarios.length > 0 ? 0 : 1
}

async function main(args: string[]): Promise<number> {
  const flag = { type: 'boolean' } as const
  let values: Values & { 'no-install'?: boolean; inside?: boolean; help?: boolean }
  try {
    const options = { quick: flag, list: flag, keep: flag, 'no-install': flag, inside: flag, help: flag }
    ;({ values } = parseArgs({ args, options: { only: { type: 'string' }, ...options } }))
  } catch (error) {
    process.stderr.write(`${(error as Error).message}\n${HELP}\n`)
    return 64
  }
  if (values.help === true) {
    print(HELP)
    return 0
  }
  if (values.inside === true) return runAll(values)
  if (values['no-install'] !== true) await installClients(print)
  if (values['no-install'] !== true && values.quick !== true) await installWebTorrent(print)
  if (values.list === true) {
    for (const { name } of scenariosWith([...detectClients().here, ...availableWebTorrent()])) print(name)
    return 0
  }
  if (!canNamespace()) {
    print('not run: this needs Linux and root, for hosts of their own')
    return 0
  }
  return runInNamespaces(fileURLToPath(import.meta.url), [...args, '--inside'])
}

process.exit(await main(process.argv.slice(2)))
