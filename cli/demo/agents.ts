// The demo's agents, and the generated file that the first one sends to the others again and again. The
// agents find each other only through the tracker.

import { randomBytes } from 'node:crypto'
import { mkdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import type { AgentClient } from '@skep/agent/commands/connection.ts'
import { connectToAgent } from '@skep/agent/commands/connection-options.ts'
import { PORT_OFFSET_PER_REPLICA } from '../start/cluster-plan.ts'
import { LOOPBACK, type Ports } from './ports.ts'
import { type Workspace, whenReady } from './workspace.ts'

const AGENT_NAMES = ['alice', 'bob', 'carol'] as const

const FILE_NAME = 'demo.bin'
const FILE_BYTES = 20 * 1024 * 1024
/** With this limit at each agent, a round takes about 40 seconds. */
const MAX_UPLOAD_RATE = '512KiB'
const POLL_INTERVAL_MS = 1000
/** How long the complete downloads stay, and how long the demo waits after an error. */
const ROUND_DELAY_MS = 4000

export type DemoAgent = {
  readonly name: string
  /** The URL of its control port. */
  readonly url: string
  readonly dataDir: string
  readonly downloadDir: string
}

/** Returns the directories and addresses of the agents. */
export function planAgents({ dir }: Workspace, ports: Ports): DemoAgent[] {
  return AGENT_NAMES.map((name, i) => ({
    name,
    url: `http://${LOOPBACK}:${ports.agentControl + i * PORT_OFFSET_PER_REPLICA}`,
    dataDir: join(dir, name),
    downloadDir: join(dir, `${name}-downloads`),
  }))
}

/**
 * Resolves once all agents run. `variables` connect them to the cluster, and `webUiUrlOf` returns the address
 * for an agent's pairing links. Rejects with an `ExitError`.
 */
export async function startAgents(
  workspace: Workspace,
  agents: readonly DemoAgent[],
  ports: Ports,
  variables: NodeJS.ProcessEnv,
  webUiUrlOf: (agent: DemoAgent) => string,
): Promise<void> {
  const start = (agent: DemoAgent, i: number) => {
    const args = [
      'agent',
      `--name=${agent.name}`,
      `--data-dir=${agent.dataDir}`,
      `--download-dir=${agent.downloadDir}`,
      `--control-port=${new URL(agent.url).port}`,
      `--pair-url=${webUiUrlOf(agent)}`,
      `--listen-host=${LOOPBACK}`,
      `--listen-port=${ports.agentPeer + i * PORT_OFFSET_PER_REPLICA}`,
      `--max-up=${MAX_UPLOAD_RATE}`,
      '--dht=off',
      '--lsd=off',
      '--port-mapping=off',
      '--log-format=pretty',
    ]
    return whenReady(agent.name, workspace.keepRunning(args, variables))
  }
  await Promise.all(agents.map(start))
}

/** Connects to an agent as its local user. */
export function connect({ dataDir }: DemoAgent): Promise<AgentClient> {
  return connectToAgent({ dataDir }, {})
}

/** Repeats the transfer until `signal` aborts. `report` gets each error that differs from the last one. */
export async function repeatTransfer(
  [seeder, ...downloaders]: readonly DemoAgent[],
  signal: AbortSignal,
  report: (text: string) => void,
): Promise<void> {
  const content = randomBytes(FILE_BYTES)
  let lastError = ''
  while (!signal.aborted)
    try {
      const torrent = await publish(seeder!, content)
      await download(seeder!, downloaders, torrent, signal)
      lastError = ''
    } catch (error) {
      const { message } = error as Error
      if (message !== lastError && !signal.aborted) report(`the transfer will start again: ${message}`)
      lastError = message
      await sleep(ROUND_DELAY_MS)
    }
}

type Torrent = { readonly infoHash: string; readonly magnet: string }

/** Publishes the file, unless the agent still has its torrent. The user may have removed either. */
async function publish(agent: DemoAgent, content: Buffer): Promise<Torrent> {
  await using client = await connect(agent)
  const path = join(agent.downloadDir, FILE_NAME)
  const known = (await client.request({ command: 'list' })).torrents.find((row) => row.path === path)
  if (known !== undefined) {
    const { magnets } = await client.request({ command: 'magnets', torrents: [known.infoHash] })
    return { infoHash: known.infoHash, magnet: magnets[0]! }
  }
  await mkdir(agent.downloadDir, { recursive: true })
  await writeFile(path, content, { flag: 'wx' }).catch((error: NodeJS.ErrnoException) => {
    if (error.code !== 'EEXIST') throw error
  })
  return await client.request({ command: 'publish', path })
}

/** Downloads the torrent at each agent. Removes the copies once all are complete or the seeder has none. */
async function download(
  seeder: DemoAgent,
  agents: readonly DemoAgent[],
  { infoHash, magnet }: Torrent,
  signal: AbortSignal,
): Promise<void> {
  await using connections = new AsyncDisposableStack()
  const source = connections.use(await connect(seeder))
  const clients: AgentClient[] = []
  for (const agent of agents) clients.push(connections.use(await connect(agent)))
  const rowAt = async (client: AgentClient) =>
    (await client.request({ command: 'list' })).torrents.find((row) => row.infoHash === infoHash)
  for (const client of clients) await client.request({ command: 'add', source: { kind: 'magnet', magnet } })
  const isIncomplete = async () =>
    (await Promise.all(clients.map(rowAt))).some((row) => row?.completedAt === null)
  while ((await isIncomplete()) && (await rowAt(source))) await sleep(POLL_INTERVAL_MS, null, { signal })
  await sleep(ROUND_DELAY_MS, null, { signal })
  for (const client of clients)
    if (await rowAt(client)) await client.request({ command: 'remove', torrents: [infoHash], data: true })
}
