// Scenario for agents in the cluster. One agent publishes a file from its volume, and another downloads it by
// info hash alone. The first agent must still seed after its pod is replaced. Both agents find the tracker
// through its Service.

import type { TrackerRow } from '@skep/wire/agent/control.ts'
import { ctl } from './certificates.ts'
import {
  NAMESPACE,
  RELEASE,
  type Scenario,
  type ScenarioContext,
  waitFor,
  waitUntilHealthy,
} from './context.ts'
import { CHART, values } from './lifecycle.ts'
import { helm } from './upgrade.ts'
import { browse } from './web-ui.ts'

const PODS = [`${RELEASE}-agents-0`, `${RELEASE}-agents-1`] as const
/** Path of the file in each pod. */
const FILES: Readonly<Record<string, string>> = {
  [PODS[0]]: '/data/publish/film.mkv',
  [PODS[1]]: '/data/files/film.mkv',
}
const BYTES = 32 << 20

async function execNode(world: ScenarioContext, pod: string, ...command: string[]): Promise<string> {
  const done = await world.target.kubectl(['-n', NAMESPACE, 'exec', pod, '--', 'node', ...command])
  if (done.code !== 0) throw new Error(`${pod}: ${command.join(' ')}: ${done.err.trim()}`)
  return done.out
}

const agent = async <T>(world: ScenarioContext, pod: string, ...args: string[]): Promise<T> =>
  JSON.parse(await execNode(world, pod, '/app/skep.ts', 'agent', ...args, '--json')) as T

const ready = (world: ScenarioContext): Promise<void> =>
  waitFor('both agents are ready', 120, async () => {
    const pods = await world.target.api.list('pods', NAMESPACE, 'app.kubernetes.io/name=skep-agent')
    const waiting = PODS.filter((name) => {
      const pod = pods.find(({ metadata }) => metadata.name === name)
      const { conditions = [] } = (pod?.status ?? {}) as { conditions?: { type: string; status: string }[] }
      return !conditions.some(({ type, status }) => type === 'Ready' && status === 'True')
    })
    return waiting.length === 0 ? undefined : `${waiting.join(', ')} not ready`
  })

const seeds = (world: ScenarioContext, pod: string): Promise<void> =>
  waitFor(`${pod} seeds`, 120, async () => {
    const [torrent] = await agent<{ state: string; progress: number; peers: number }[]>(world, pod, 'list')
    return torrent?.state === 'seeding' ? undefined : JSON.stringify(torrent ?? 'no torrent')
  })

const fileHash = (world: ScenarioContext, pod: string): Promise<string> =>
  execNode(world, pod, '-p', `crypto.hash('sha256', fs.readFileSync('${FILES[pod]}'))`)

const setAgentReplicas = async (
  world: ScenarioContext,
  replicas: number,
  others: Readonly<Record<string, string>> = {},
): Promise<void> => {
  const more = {
    ...others,
    'agents.replicas': String(replicas),
    'agents.storage.size': '256Mi',
    'agents.storage.retention': 'Delete',
  }
  await helm(world, 'upgrade', RELEASE, CHART, ...values(world, more))
}

const KEY = 'agents-key'

/** Switches the agents to HTTPS and signed announces, with the CA and client key mounted from Secrets. */
async function enableTlsAndSigning(world: ScenarioContext, torrent: string): Promise<void> {
  const { key } = await ctl<{ key: string }>(world, 'keys', 'add', 'agents')
  await world.target.api.create('secrets', NAMESPACE, {
    apiVersion: 'v1',
    kind: 'Secret',
    metadata: { name: KEY },
    stringData: { 'client.key': key },
  })
  await setAgentReplicas(world, PODS.length, {
    'cluster.tls.mode': 'required',
    'cluster.passkeys': 'optional',
    'agents.clientKeySecret': KEY,
  })
  await waitFor('an agent announces over HTTPS', 240, async () => {
    const { trackers } = await agent<{ trackers: TrackerRow[] }>(world, PODS[1], 'show', torrent)
    const working = trackers.find(({ url, state }) => url.startsWith('https:') && state === 'working')
    return working === undefined ? JSON.stringify(trackers) : undefined
  })
  await waitFor('the tracker accepts a signed announce', 60, async () => {
    const [one] = await ctl<{ seenSecondsAgo: number | null }[]>(world, 'keys')
    return one?.seenSecondsAgo == null ? 'the client key has not been used' : undefined
  })
}

export const agents: Scenario = {
  name: 'agents',
  what: 'agents find the tracker through its Service: one seeds a file from its volume, and another downloads it',
  usual: false,
  minutes: 12,
  async run(world) {
    await setAgentReplicas(world, PODS.length)
    await ready(world)
    const [first, second] = PODS
    await execNode(world, first, '-e', `fs.writeFileSync('${FILES[first]}', crypto.randomBytes(${BYTES}))`)
    await seeds(world, first)
    const [{ infoHash }] = await agent<[{ infoHash: string }]>(world, first, 'list')
    await agent(world, second, 'add', infoHash)
    await seeds(world, second)
    const wanted = await fileHash(world, first)
    if ((await fileHash(world, second)) !== wanted) throw new Error('the downloaded file differs from the published one')
    await world.target.kubectl(['-n', NAMESPACE, 'delete', 'pod', first, '--wait=true'])
    await ready(world)
    await seeds(world, first)
    if ((await fileHash(world, first)) !== wanted) throw new Error('the file differs after the pod was recreated')
    world.say(`  ${BYTES >> 20} MiB transferred between pods by info-hash, and seeded again after the pod was recreated`)
    if (world.target.lab === undefined) return
    await enableTlsAndSigning(world, infoHash)
    world.say('  the same agents announce over HTTPS and sign with a client key')
    const { code } = await agent<{ code: string }>(world, second, 'pair')
    world.say(
      `  a browser that is paired through the cluster sees ${await browse(world, '/agents', 'Code', code, 'film')}`,
    )
  },
  async end(world) {
    await setAgentReplicas(world, 0)
    await world.target.api.remove('secrets', NAMESPACE, KEY)
    await waitUntilHealthy(world, 3, 240)
  },
}
