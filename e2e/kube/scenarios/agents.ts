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

async function execNode(context: ScenarioContext, pod: string, ...command: string[]): Promise<string> {
  const done = await context.target.kubectl(['-n', NAMESPACE, 'exec', pod, '--', 'node', ...command])
  if (done.code !== 0) throw new Error(`${pod}: ${command.join(' ')}: ${done.err.trim()}`)
  return done.out
}

const agent = async <T>(context: ScenarioContext, pod: string, ...args: string[]): Promise<T> =>
  JSON.parse(await execNode(context, pod, '/app/skep.ts', 'agent', ...args, '--json')) as T

const ready = (context: ScenarioContext): Promise<void> =>
  waitFor('both agents are ready', 120, async () => {
    const pods = await context.target.api.list('pods', NAMESPACE, 'app.kubernetes.io/name=skep-agent')
    const waiting = PODS.filter((name) => {
      const pod = pods.find(({ metadata }) => metadata.name === name)
      const { conditions = [] } = (pod?.status ?? {}) as { conditions?: { type: string; status: string }[] }
      return !conditions.some(({ type, status }) => type === 'Ready' && status === 'True')
    })
    return waiting.length === 0 ? undefined : `${waiting.join(', ')} not ready`
  })

const seeds = (context: ScenarioContext, pod: string): Promise<void> =>
  waitFor(`${pod} seeds`, 120, async () => {
    const [torrent] = await agent<{ state: string; progress: number; peers: number }[]>(context, pod, 'list')
    return torrent?.state === 'seeding' ? undefined : JSON.stringify(torrent ?? 'no torrent')
  })

const fileHash = (context: ScenarioContext, pod: string): Promise<string> =>
  execNode(context, pod, '-p', `crypto.hash('sha256', fs.readFileSync('${FILES[pod]}'))`)

const setAgentReplicas = async (
  context: ScenarioContext,
  replicas: number,
  others: Readonly<Record<string, string>> = {},
): Promise<void> => {
  const more = {
    ...others,
    'agents.replicas': String(replicas),
    'agents.storage.size': '256Mi',
    'agents.storage.retention': 'Delete',
  }
  await helm(context, 'upgrade', RELEASE, CHART, ...values(context, more))
}

const KEY = 'agents-key'

/** Switches the agents to HTTPS and signed announces, with the CA and client key mounted from Secrets. */
async function enableTlsAndSigning(context: ScenarioContext, torrent: string): Promise<void> {
  const { key } = await ctl<{ key: string }>(context, 'keys', 'add', 'agents')
  await context.target.api.create('secrets', NAMESPACE, {
    apiVersion: 'v1',
    kind: 'Secret',
    metadata: { name: KEY },
    stringData: { 'client.key': key },
  })
  await setAgentReplicas(context, PODS.length, {
    'cluster.tls.mode': 'required',
    'cluster.passkeys': 'optional',
    'agents.clientKeySecret': KEY,
  })
  await waitFor('an agent announces over HTTPS', 240, async () => {
    const { trackers } = await agent<{ trackers: TrackerRow[] }>(context, PODS[1], 'show', torrent)
    const working = trackers.find(({ url, state }) => url.startsWith('https:') && state === 'working')
    return working === undefined ? JSON.stringify(trackers) : undefined
  })
  await waitFor('the tracker accepts a signed announce', 60, async () => {
    const [one] = await ctl<{ seenSecondsAgo: number | null }[]>(context, 'keys')
    return one?.seenSecondsAgo == null ? 'the client key has not been used' : undefined
  })
}

export const agents: Scenario = {
  name: 'agents',
  what: 'agents find the tracker through its Service: one seeds a file from its volume, and another downloads it',
  inDefaultTier: false,
  minutes: 12,
  async run(context) {
    await setAgentReplicas(context, PODS.length)
    await ready(context)
    const [first, second] = PODS
    await execNode(context, first, '-e', `fs.writeFileSync('${FILES[first]}', crypto.randomBytes(${BYTES}))`)
    await seeds(context, first)
    const [{ infoHash }] = await agent<[{ infoHash: string }]>(context, first, 'list')
    await agent(context, second, 'add', infoHash)
    await seeds(context, second)
    const wanted = await fileHash(context, first)
    if ((await fileHash(context, second)) !== wanted)
      throw new Error('the downloaded file differs from the published one')
    await context.target.kubectl(['-n', NAMESPACE, 'delete', 'pod', first, '--wait=true'])
    await ready(context)
    await seeds(context, first)
    if ((await fileHash(context, first)) !== wanted)
      throw new Error('the file differs after the pod was recreated')
    context.print(
      `  ${BYTES >> 20} MiB transferred between pods by info-hash, and seeded again after the pod was recreated`,
    )
    if (context.target.lab === undefined) return
    await enableTlsAndSigning(context, infoHash)
    context.print('  the same agents announce over HTTPS and sign with a client key')
    const { code } = await agent<{ code: string }>(context, second, 'pair')
    context.print(
      `  a browser that is paired through the cluster sees ${await browse(context, '/agents', 'Code', code, 'film')}`,
    )
  },
  async end(context) {
    await setAgentReplicas(context, 0)
    await context.target.api.remove('secrets', NAMESPACE, KEY)
    await waitUntilHealthy(context, 3, 240)
  },
}
