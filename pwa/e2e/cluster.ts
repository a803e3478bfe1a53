// Web UI scenarios for the cluster screens, such as showing the new leader and the failover time after the
// leader is killed.

import { execFile } from 'node:child_process'
import { mkdirSync, readFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { promisify } from 'node:util'
import { environment } from '../../testing/harness/environment.ts'
import { freePorts } from '../../testing/harness/ports.ts'
import { startProgram } from '../../testing/harness/processes.ts'
import { startTracker, trackerReady } from '../../testing/harness/tracker.ts'
import { until } from '../../testing/harness/wait.ts'
import { checkAccessibility } from './heard.ts'
import { type Agent, PHONE, runAgentCommand, type Scenario, type World } from './world.ts'

const SKEP = resolve(import.meta.dirname, '../../skep.ts')
const READY_MS = 170_000
const ANY_PORTS = ['udp', 'http', 'control', 'health', 'proxied-udp'].map((name) => `--${name}-port=0`)

type Started = Pick<Agent, 'address' | 'downloads' | 'peers' | 'tell'> & {
  /** The replicas' process IDs, by name. */
  readonly pids: ReadonlyMap<string, number>
  readonly http: ReadonlyMap<string, number>
}

/** Runs `skep start --replicas 3`. `pids` and `http` map replica names to process IDs and HTTP ports. */
export async function startCluster(world: World, env: Record<string, string> = {}): Promise<Started> {
  const dataDir = join(world.folder, 'cluster')
  mkdirSync(dataDir, { recursive: true })
  const [control, peers, replica] = await freePorts(3)
  const log = join(world.folder, 'cluster-log')
  const program = startProgram(
    [
      ...[process.execPath, SKEP, 'start', '--replicas', '3', ...ANY_PORTS, '--host=127.0.0.1'],
      ...[`--data-dir=${dataDir}`, `--replica-port=${replica}`, '--memory=16MiB', '--prefer-highest=off'],
      ...[`--agent-control-port=${control}`, `--agent-listen-port=${peers}`],
      `--agent-download-dir=${join(dataDir, 'downloads')}`,
    ],
    { log, env: { ...environment(), SKEP_AGENT_DHT: 'off', SKEP_AGENT_LSD: 'off', ...env } },
  )
  world.ends.push(() => program.stop())
  const text = await until('the agent runs beside the cluster', READY_MS, async () => {
    if (program.ended() !== undefined) throw new Error(`skep start ended: ${readFileSync(log, 'utf8')}`)
    const output = readFileSync(log, 'utf8')
    return /\(agent\) is running/.test(output) ? output : undefined
  })
  const rows = [...text.matchAll(/^ +(r\d) +\d +(\d+) +\d+ +(\d+) +\d+ /gm)]
  const token = readFileSync(join(dataDir, 'agent/control-token'), 'utf8').trim()
  return {
    ...{ downloads: join(dataDir, 'downloads'), peers: peers! },
    tell: (...words) => runAgentCommand(join(dataDir, 'agent'), words),
    address: `http://127.0.0.1:${control}/#token=${token}`,
    pids: new Map(rows.map(([, name, pid]) => [name!, Number(pid)])),
    http: new Map(rows.map(([, name, , port]) => [name!, Number(port)])),
  }
}

export const leaderKilled: Scenario = {
  name: 'the leader of three replicas is killed, and the cluster’s screen shows who took over, and when',
  async play(world) {
    const { address, pids } = await startCluster(world)
    const page = await world.page({ address }, PHONE)
    await page.getByRole('link', { name: 'Cluster' }).click()
    const status = page.getByRole('status').filter({ hasText: /leads 3 replicas/ })
    await status.waitFor()
    await page.getByRole('list', { name: 'Replicas' }).getByRole('listitem').nth(2).waitFor()
    const oldLeader = /^r\d/.exec((await status.textContent()) ?? '')![0]
    const from = performance.now()
    process.kill(pids.get(oldLeader)!, 'SIGKILL')
    await page
      .getByRole('status')
      .filter({ hasNotText: new RegExp(`^${oldLeader} `) })
      .filter({ hasText: /leads 3 replicas/ })
      .waitFor()
    const seconds = ((performance.now() - from) / 1000).toFixed(1)
    await page.getByText('Unreachable').waitFor()
    const change = await page
      .getByText(/after .* without a leader/)
      .first()
      .textContent()
    const accessibility = await checkAccessibility(
      world,
      { address },
      async (fresh) => {
        await fresh.getByRole('link', { name: 'Cluster' }).click()
        const names = fresh.getByRole('list', { name: 'Replicas' }).getByRole('link')
        const another = await names.filter({ hasNotText: oldLeader }).first().getAttribute('href')
        return ['#/cluster', '#/cluster/swarms', another!]
      },
      true,
    )
    return `${oldLeader} killed; the page showed another leader ${seconds} s later: "${change}"; ${accessibility}`
  },
}

export const trackerPage: Scenario = {
  name: 'a tracker without an agent shows its cluster at /app to who has a token, and a wrong one nothing',
  async play(world) {
    const [udp, http, control] = await freePorts(3)
    const dataDir = join(world.folder, 'tracker')
    mkdirSync(dataDir, { recursive: true })
    const tracker = startTracker({
      ...{
        dataDir,
        log: join(world.folder, 'tracker-log'),
        udpPort: udp!,
        httpPort: http!,
        hosts: ['127.0.0.1'],
      },
      more: ['--control-port', String(control), '--health-port=0', '--memory=16MiB'],
    })
    world.ends.push(() => tracker.program.stop())
    await trackerReady(tracker)
    const words = ['ctl', 'token', 'add', 'anna', '--role', 'reader', '--json', '--data-dir', dataDir]
    const created = await promisify(execFile)(
      process.execPath,
      [SKEP, ...words, '--control-port', String(control)],
      { env: environment() },
    )
    const { token } = JSON.parse(created.stdout) as { token: string }
    const page = await (await world.context(PHONE)).newPage()
    await page.goto(`http://127.0.0.1:${http}/`)
    await page.getByRole('link', { name: 'Cluster' }).click()
    const enter = async (text: string): Promise<void> => {
      await page.getByLabel('Token').fill(text)
      await page.getByRole('button', { name: 'Connect' }).click()
    }
    await enter('wrong-token-of-nobody')
    await page.getByText('Invalid token.').waitFor()
    await enter(token)
    await page.getByText(/is the only replica/).waitFor()
    // The reader role may only view, so the tracker rejects the action.
    await page.getByRole('list', { name: 'Replicas' }).getByRole('link').click()
    await page.getByRole('button', { name: 'Stop' }).click()
    await page.getByRole('dialog').getByRole('button', { name: 'Stop' }).click()
    // The message disappears after a while, so read it now.
    const refused = await page.getByText(/needs the role admin/).textContent()
    const address = `http://127.0.0.1:${http}/app`
    const accessibility = await checkAccessibility(world, { address }, async (fresh) => {
      await fresh.getByLabel('Token').fill(token)
      await fresh.getByRole('button', { name: 'Connect' }).click()
      await fresh.getByText(/is the only replica/).waitFor()
      return ['#/cluster', '#/cluster/swarms', '#/cluster/replicas/r0']
    })
    return `"${refused}"; ${accessibility}`
  },
}
