// Starts the trackers of `npm run bench -- engines`: this checkout with each UDP engine, and other checkouts
// with sockets. Each has its own veth pair and the same peers. It is an error if AF_XDP falls back to
// sockets.

import { readFileSync } from 'node:fs'
import { basename, join, resolve } from 'node:path'
import { fileURLToPath } from 'node:url'
import type { Program } from '@skep/testing/harness/processes.ts'
import { Generator } from '../../generator/generator.ts'
import type { PeerPopulation } from '../../generator/model.ts'
import { defaultSources, openSources } from '../../generator/target.ts'
import { nodeExecutableForCheckout, trackerFlagsForCheckout } from '../common/checkout.ts'
import { startServer } from '../common/pin.ts'
import { baseWorkload } from '../rivals/setup.ts'
import { KernelLoad, NUMWANT } from './kernel-load.ts'
import { CLIENT_CORE, PORT, pinReceiver, SERVER_CORE, type VethPair } from './veth.ts'

const ROOT = fileURLToPath(new URL('../../..', import.meta.url))
const SOURCE_SOCKET_COUNT = 8
const READY_TIMEOUT_MS = 60_000
const PRELOAD_TIMEOUT_MS = 120_000
const TRACKER_OPTIONS = {
  'udp-port': String(PORT),
  'http-port': '0',
  'control-port': '0',
  'replica-port': '0',
  'health-port': '0',
  'proxied-udp-port': '0',
  'udp-workers': '1',
  'peer-details': 'off',
  'allow-private-ips': 'on',
  'flood-threshold': '0',
}

type Build = {
  readonly name: string
  readonly checkoutDir: string
  readonly nodeExecutable: string
  readonly usesXdp: boolean
}

export type MeasuredServer = {
  readonly name: string
  readonly server: Program
  readonly generator: Generator
  readonly kernelLoadGenerator: KernelLoad
  /** PIDs of the tracker and of its NAPI thread. */
  readonly pids: readonly number[]
}

/**
 * Returns the builds to compare, AF_XDP first. Other checkouts are named after their folders and use their
 * own Node.js.
 */
export const listBuilds = (trees: readonly string[]): Build[] => [
  { name: 'AF_XDP', checkoutDir: ROOT, nodeExecutable: process.execPath, usesXdp: true },
  { name: 'sockets', checkoutDir: ROOT, nodeExecutable: process.execPath, usesXdp: false },
  ...trees.map((checkoutDir) => ({
    name: `sockets of ${basename(resolve(checkoutDir))}`,
    checkoutDir,
    nodeExecutable: nodeExecutableForCheckout(checkoutDir),
    usesXdp: false,
  })),
]

export async function startMeasuredServer(
  build: Build,
  veth: VethPair,
  model: PeerPopulation,
  folder: string,
): Promise<MeasuredServer> {
  const { name } = build
  const log = join(folder, `${veth.server.device}.log`)
  const server = startServer(trackerCommand(build, veth, folder), { cores: SERVER_CORE, log })
  const target = { address: veth.server.address, port: PORT, family: 4 as const }
  const sources = await defaultSources(target, SOURCE_SOCKET_COUNT)
  const { sockets, sourceLayout, sourceAddressBytes } = await openSources(target, sources, {
    engine: 'auto',
    maxResponseBytes: 2048,
  })
  const generator = new Generator(sockets, model, {
    sourceLayout,
    family: 4,
    sourceAddressBytes,
    isTrackerPreloaded: false,
    seed: 1,
  })
  const missing = await Promise.race([generator.connect(READY_TIMEOUT_MS), server.exited])
  if (missing !== 0)
    throw new Error(`${name}: ${typeof missing === 'string' ? missing : 'no response to connect requests'}`)
  pinReceiver(veth.client, CLIENT_CORE)
  const pids = [server.pid, pinReceiver(veth.server, SERVER_CORE)]
  const left = await generator.preload({ ...baseWorkload(NUMWANT), window: 32 }, () => {}, PRELOAD_TIMEOUT_MS)
  if (left > 0) throw new Error(`${name}: ${left} peers were never acknowledged`)
  const logText = readFileSync(log, 'utf8')
  if (/xdp is not (active|in force)/.test(logText)) throw new Error(logText.trim())
  return { name, server, generator, kernelLoadGenerator: await KernelLoad.open(veth, model), pids }
}

function trackerCommand(
  { checkoutDir, nodeExecutable, usesXdp }: Build,
  { server }: VethPair,
  folder: string,
): string[] {
  return [
    ...['ip', 'netns', 'exec', server.namespace, nodeExecutable, join(checkoutDir, 'skep.ts'), 'tracker'],
    ...['--host', server.address, '--data-dir', join(folder, server.device)],
    ...trackerFlagsForCheckout(checkoutDir, TRACKER_OPTIONS),
    ...(usesXdp ? ['--udp-engine', 'xdp', '--udp-interface', server.device] : []),
  ]
}
