// Scenario for agents in the cluster. One agent publishes a file from its volume, and another downloads it by
// info hash alone. The first agent must still seed after its pod is replaced. Both agents find the tracker
// through its Service.

import type { TrackerRow } from '@skep/wire/agent/control.ts'
import { runCtl } from './certificates.ts'
import {
  NAMESPACE,
  RELEASE_NAME,
  type Scenario,
  type ScenarioContext,
  waitFor,
  waitUntilHealthy,
} from './context.ts'
import { CHART_PATH, chartValueFlags } from './lifecycle.ts'
import { runHelm } from './upgrade.ts'
import { readPageInBrowser } from './web-ui.ts'

const AGENT_PODS = [`${RELEASE_NAME}-agents-0`, `${RELEASE_NAME}-agents-1`] as const
/** Path of the file in each pod. */
const FILE_PATH_BY_POD: Readonly<Record<string, string>> = {
  [AGENT_PODS[0]]: '/data/publish/film.mkv',
  [AGENT_PODS[1]]: '/data/files/film.mkv',
}
const CONTENT_BYTES = 32 << 20

async function execNode(context: ScenarioContext, pod: string, ...command: string[]): Promise<string> {
  const done = await context.target.kubectl(['-n', NAMESPACE, 'exec', pod, '--', 'node', ...command])
  if (done.code !== 0) throw new Error(`${pod}: ${command.join(' ')}: ${done.err.trim()}`)
  return done.out
}

const runAgentCommand = async <T>(context: ScenarioContext, pod: string, ...args: string[]): Promise<T> =>
  JSON.parse(await execNode(context, pod, '/app/skep.ts', 'agent', ...args, '--json')) as T

const waitForAgentsReady = (context: ScenarioContext): Promise<void> =>
  waitFor('both agents are ready', 120, async () => {
    const pods = await context.target.api.list('pods', NAMESPACE, 'app.kubernetes.io/name=skep-agent')
    const waiting = AGENT_PODS.filter((name) => {
      const pod = pods.find(({ metadata }) => metadata.name === name)
      const { conditions = [] } = (pod?.status ?? {}) as { conditions?: { type: string; status: string }[] }
      return !conditions.some(({ type, status }) => type === 'Ready' && status === 'True')
    })
    return waiting.length === 0 ? undefined : `${waiting.join(', ')} not ready`
  })

const waitUntilSeeding = (context: ScenarioContext, pod: string): Promise<void> =>
  waitFor(`${pod} seeds`, 120, async () => {
    const [torrent] = await runAgentCommand<{ state: string; progress: number; peers: number }[]>(
      context,
      pod,
      'list',
    )
    return torrent?.state === 'seeding' ? undefined : JSON.stringify(torrent ?? 'no torrent')
  })

const fileHash = (context: ScenarioContext, pod: string): Promise<string> =>
  execNode(context, pod, '-p', `crypto.hash('sha256', fs.readFileSync('${FILE_PATH_BY_POD[pod]}'))`)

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
  await runHelm(context, 'upgrade', RELEASE_NAME, CHART_PATH, ...chartValueFlags(context, more))
}

const KEY_SECRET_NAME = 'agents-key'

/** Switches the agents to HTTPS and signed announces, with the CA and client key mounted from Secrets. */
async function enableTlsAndSigning(context: ScenarioContext, torrent: string): Promise<void> {
  const { key } = await runCtl<{ key: string }>(context, 'keys', 'add', 'agents')
  await context.target.api.create('secrets', NAMESPACE, {
    apiVersion: 'v1',
    kind: 'Secret',
    metadata: { name: KEY_SECRET_NAME },
    stringData: { 'client.key': key },
  })
  await setAgentReplicas(context, AGENT_PODS.length, {
    'cluster.tls.mode': 'required',
    'cluster.passkeys': 'optional',
    'agents.clientKeySecret': KEY_SECRET_NAME,
  })
  await waitFor('an agent announces over HTTPS', 240, async () => {
    const { trackers } = await runAgentCommand<{ trackers: TrackerRow[] }>(
      context,
      AGENT_PODS[1],
      'show',
      torrent,
    )
    const working = trackers.find(({ url, state }) => url.startsWith('https:') && state === 'working')
    return working === undefined ? JSON.stringify(trackers) : undefined
  })
  await waitFor('the tracker accepts a signed announce', 60, async () => {
    const [one] = await runCtl<{ seenSecondsAgo: number | null }[]>(context, 'keys')
    return one?.seenSecondsAgo == null ? 'the client key has not been used' : undefined
  })
}

export const agentsScenario: Scenario = {
  name: 'agents',
  what: 'agents find the tracker through its Service: one seeds a file from its volume, and another downloads it',
  inDefaultTier: false,
  minutes: 12,
  async run(context) {
    await setAgentReplicas(context, AGENT_PODS.length)
    await waitForAgentsReady(context)
    const [first, second] = AGENT_PODS
    await execNode(
      context,
      first,
      '-e',
      `fs.writeFileSync('${FILE_PATH_BY_POD[first]}', crypto.randomBytes(${CONTENT_BYTES}))`,
    )
    await waitUntilSeeding(context, first)
    const [{ infoHash }] = await runAgentCommand<[{ infoHash: string }]>(context, first, 'list')
    await runAgentCommand(context, second, 'add', infoHash)
    await waitUntilSeeding(context, second)
    const wanted = await fileHash(context, first)
    if ((await fileHash(context, second)) !== wanted)
      throw new Error('the downloaded file differs from the published one')
    await context.target.kubectl(['-n', NAMESPACE, 'delete', 'pod', first, '--wait=true'])
    await waitForAgentsReady(context)
    await waitUntilSeeding(context, first)
    if ((await fileHash(context, first)) !== wanted)
      throw new Error('the file differs after the pod was recreated')
    context.print(
      `  ${CONTENT_BYTES >> 20} MiB transferred between pods by info-hash, and seeded again after the pod was recreated`,
    )
    if (context.target.lab === undefined) return
    await enableTlsAndSigning(context, infoHash)
    context.print('  the same agents announce over HTTPS and sign with a client key')
    const { code } = await runAgentCommand<{ code: string }>(context, second, 'pair')
    context.print(
      `  a browser that is paired through the cluster sees ${await readPageInBrowser(context, '/agents', 'Code', code, 'film')}`,
    )
  },
  async end(context) {
    await setAgentReplicas(context, 0)
    await context.target.api.remove('secrets', NAMESPACE, KEY_SECRET_NAME)
    await waitUntilHealthy(context, 3, 240)
  },
}
