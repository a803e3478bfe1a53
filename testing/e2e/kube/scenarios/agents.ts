// Scenarios for agents in the cluster. One agent publishes a file from its volume, and another downloads it
// by info hash alone. The first agent must still seed after its pod is replaced. Both agents find the tracker
// through its Service. A browser pairs with both agents, which then switch to HTTPS.

import type { TrackerRow } from '@skep/wire/agent/control.ts'
import { runCtl } from './certificates.ts'
import {
  getPodNode,
  NAMESPACE,
  RELEASE_NAME,
  type Scenario,
  type ScenarioContext,
  waitFor,
  waitUntilHealthy,
} from './context.ts'
import { CHART_PATH, chartValueFlags, SHARED_CLUSTER_VALUES } from './lifecycle.ts'
import { runHelm } from './upgrade.ts'
import { runInBrowser } from './web-ui.ts'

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

async function runAgentCommand<T>(context: ScenarioContext, pod: string, ...args: string[]): Promise<T> {
  return JSON.parse(await execNode(context, pod, '/app/skep.ts', 'agent', ...args, '--json')) as T
}

function waitForAgentsReady(context: ScenarioContext): Promise<void> {
  return waitFor('both agents are ready', 120, async () => {
    const pods = await context.target.api.list('pods', NAMESPACE, 'app.kubernetes.io/name=skep-agent')
    const waiting = AGENT_PODS.filter((name) => {
      const pod = pods.find(({ metadata }) => metadata.name === name)
      const { conditions = [] } = (pod?.status ?? {}) as { conditions?: { type: string; status: string }[] }
      return !conditions.some(({ type, status }) => type === 'Ready' && status === 'True')
    })
    return waiting.length === 0 ? undefined : `${waiting.join(', ')} not ready`
  })
}

function waitUntilSeeding(context: ScenarioContext, pod: string): Promise<void> {
  return waitFor(`${pod} seeds`, 120, async () => {
    const [torrent] = await runAgentCommand<{ state: string; progress: number; peers: number }[]>(
      context,
      pod,
      'list',
    )
    return torrent?.state === 'seeding' ? undefined : JSON.stringify(torrent ?? 'no torrent')
  })
}

function fileHash(context: ScenarioContext, pod: string): Promise<string> {
  return execNode(context, pod, '-p', `crypto.hash('sha256', fs.readFileSync('${FILE_PATH_BY_POD[pod]}'))`)
}

async function setAgentReplicas(
  context: ScenarioContext,
  replicas: number,
  others: Readonly<Record<string, string>> = {},
): Promise<void> {
  const more = {
    ...SHARED_CLUSTER_VALUES,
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
  const waitForAnnounce = (pod: string, scheme: string): Promise<unknown> =>
    waitFor(`${pod} announces to a URL with ${scheme}`, 240, async () => {
      const { trackers } = await runAgentCommand<{ trackers: TrackerRow[] }>(context, pod, 'show', torrent)
      const working = trackers.find(({ url, state }) => url.startsWith(scheme) && state === 'working')
      return working === undefined ? JSON.stringify(trackers) : undefined
    })
  // The first pod is replaced last.
  await waitForAnnounce(AGENT_PODS[0], 'https:')
  // The publisher keeps to the tracker in the links that it has handed out.
  await waitForAnnounce(AGENT_PODS[1], 'udp:')
  await waitFor('the tracker accepts a signed announce', 60, async () => {
    const [one] = await runCtl<{ seenSecondsAgo: number | null }[]>(context, 'keys')
    return one?.seenSecondsAgo == null ? 'the client key has not been used' : undefined
  })
}

async function removeAgents(context: ScenarioContext): Promise<void> {
  const { api } = context.target
  await setAgentReplicas(context, 0)
  await api.remove('secrets', NAMESPACE, KEY_SECRET_NAME)
  await waitFor("the agents' volumes are deleted", 120, async () => {
    const claims = await api.list('persistentvolumeclaims', NAMESPACE, 'app.kubernetes.io/name=skep-agent')
    return claims.length === 0 ? undefined : `${claims.length} remain`
  })
  await waitUntilHealthy(context, 3, 240)
}

export const agentsScenario: Scenario = {
  name: 'agents',
  what: 'agents find the tracker through its Service: one seeds a file from its volume, and another downloads it',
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
  },
  end: removeAgents,
}

const FIRST_WEB_UI_PORT = 30_550

export const pairingScenario: Scenario = {
  name: 'pairing',
  what: 'one web UI pairs with two agents through their Services, and they announce over HTTPS with a client key',
  needsTestCluster: true,
  minutes: 10,
  async run(context) {
    const originAt = (node: string, ordinal: number): string =>
      `http://${context.target.lab!.nodeAddress(node)}:${FIRST_WEB_UI_PORT + ordinal}`
    const nodes = await context.target.api.list('nodes', '')
    await setAgentReplicas(context, AGENT_PODS.length, {
      'agents.webUi.service.enabled': 'true',
      'agents.webUi.service.type': 'NodePort',
      'agents.webUi.service.firstNodePort': String(FIRST_WEB_UI_PORT),
      'agents.webUi.origins': `{${nodes.map(({ metadata }) => originAt(metadata.name, 0))}}`,
    })
    await waitForAgentsReady(context)
    const [firstLink, secondLink] = await Promise.all(
      AGENT_PODS.map(async (pod, ordinal) => {
        await execNode(context, pod, '-e', `fs.writeFileSync('/data/publish/${pod}.txt', 'text')`)
        await waitUntilSeeding(context, pod)
        const origin = originAt(await getPodNode(context, pod), ordinal)
        return (await runAgentCommand<{ address: string }>(context, pod, 'pair', '--url', origin)).address
      }),
    )
    const { origin } = new URL(firstLink!)
    const form = { label: 'Agent URL', value: secondLink!, button: 'Pair agent' }
    await runInBrowser(context, [
      { url: firstLink!, wanted: `${AGENT_PODS[0]}.txt` },
      { url: `${origin}/#/settings/devices`, form, wanted: `${AGENT_PODS[1]}.txt` },
      ...AGENT_PODS.map((pod) => ({ url: `${origin}/#/agents`, wanted: `${pod}.txt` })),
    ])
    const [{ infoHash }] = await runAgentCommand<[{ infoHash: string }]>(context, AGENT_PODS[1], 'list')
    await runAgentCommand(context, AGENT_PODS[0], 'add', infoHash)
    await enableTlsAndSigning(context, infoHash)
  },
  end: removeAgents,
}
