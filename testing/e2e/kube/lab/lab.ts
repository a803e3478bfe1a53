// Wrapper for the local Kubernetes test cluster in lab.sh. Starts the cluster, runs commands in it, injects
// node faults and tears it down. All operations have timeouts. `node testing/e2e/kube/lab/lab.ts up`
// leaves a cluster running for manual work.

import { spawnSync } from 'node:child_process'
import { existsSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { parseArgs } from 'node:util'
import { runProgram } from '@skep/testing/harness/processes.ts'
import { buildImage } from '../../../../tools/release/image.ts'
import { buildServers } from './servers.ts'

const LAB_SCRIPT = join(import.meta.dirname, 'lab.sh')
const START_TIMEOUT_MS = 240_000
const STOP_TIMEOUT_MS = 60_000
const IMAGE_LOAD_TIMEOUT_MS = 180_000

/** Prefix of a cluster's state directory. The directory name is also the name of its cgroup. */
const STATE_DIR_PREFIX = 'skep-kube-'

export type Lab = {
  readonly state: string
  readonly nodes: readonly string[]
  readonly env: NodeJS.ProcessEnv
  /**
   * Command prefix for running in the API server's network. `outside` runs on external host 1, and `on` in a
   * node's network.
   */
  readonly inside: readonly string[]
  readonly outside: readonly string[]
  on(node: string): readonly string[]
  /** The addresses that the simulated users have on external host 1. */
  readonly outsideAddresses: readonly string[]
  /** An address of that host that no simulated user has. */
  readonly spareAddress: string
  nodeAddress(node: string): string
  /** Powers a node off or on, disconnects or reconnects its network, or imports an image archive. */
  changeNodeState(verb: 'kill' | 'start' | 'cut' | 'heal' | 'load', what: string): Promise<void>
  down(): Promise<void>
}

/** Returns a handle for the cluster in the `state` directory, without starting it. */
export function labAt(state: string, bin: string, count: number, ipv6 = false): Lab {
  const prefix = ipv6 ? 'fd00:200::' : '10.200.0.'
  const env = {
    ...process.env,
    BIN: bin,
    NODE: process.execPath,
    STATE: state,
    NODES: String(count),
    IP_FAMILY: ipv6 ? '6' : '4',
    KUBECONFIG: join(state, 'admin.conf'),
    PATH: `${bin}:${process.env.PATH ?? ''}`,
  }
  return {
    state,
    env,
    nodes: Array.from({ length: count }, (_, i) => `node${i + 1}`),
    inside: [LAB_SCRIPT, 'exec'],
    outside: [LAB_SCRIPT, 'client', '1'],
    on: (node) => [LAB_SCRIPT, 'on', node],
    outsideAddresses: Array.from({ length: 8 }, (_, i) => `${prefix}${211 + i}`),
    spareAddress: `${prefix}201`,
    nodeAddress: (node) => `${prefix}1${node.slice('node'.length)}`,
    async changeNodeState(verb, what) {
      const done = await runProgram([LAB_SCRIPT, verb, what], { env, timeoutMs: IMAGE_LOAD_TIMEOUT_MS })
      if (done.code !== 0) throw new Error(`${verb} ${what}: ${done.err.trim()}`)
    },
    async down() {
      await runProgram([LAB_SCRIPT, 'down'], { env, timeoutMs: STOP_TIMEOUT_MS })
    },
  }
}

/** Starts a cluster. Unless `keep` is set, it is torn down when this process exits. */
export async function startLab(
  bin: string,
  options: { nodes: number; keep: boolean; ipv6?: boolean; state?: string; print: (line: string) => void },
): Promise<Lab> {
  const state = options.state ?? mkdtempSync(join(tmpdir(), STATE_DIR_PREFIX))
  const lab = labAt(state, bin, options.nodes, options.ipv6)
  if (!options.keep)
    process.on('exit', () => {
      if (existsSync(join(state, 'nodes')))
        spawnSync(LAB_SCRIPT, ['down'], { env: lab.env, timeout: STOP_TIMEOUT_MS, stdio: 'ignore' })
    })
  const up = await runProgram([LAB_SCRIPT, 'up'], { env: lab.env, timeoutMs: START_TIMEOUT_MS })
  if (up.code !== 0) {
    const log = spawnSync('sh', ['-c', `tail -n 3 ${state}/log/*.log ${state}/node*/log/*.log 2>/dev/null`], {
      encoding: 'utf8',
    })
    throw new Error(`the test cluster did not come up: ${up.err.trim()}\n${up.out}${log.stdout.slice(-4000)}`)
  }
  options.print(up.out.trim().split('\n').at(-1) ?? '')
  return lab
}

const HELP = `node testing/e2e/kube/lab/lab.ts up [--nodes 3] [--state FOLDER] | down [--state FOLDER] | image [--state FOLDER]

  up     Start a cluster for manual tests, with the image of this checkout as localhost/skep:dev.
  image  Rebuild and load the image after a change.
  down   Stop the cluster and delete its state.`

async function main(): Promise<number> {
  const { values, positionals } = parseArgs({
    allowPositionals: true,
    options: {
      nodes: { type: 'string', default: '3' },
      state: { type: 'string', default: join(tmpdir(), `${STATE_DIR_PREFIX}hand`) },
    },
  })
  const [verb] = positionals
  if (verb === undefined || !['up', 'down', 'image'].includes(verb)) {
    process.stderr.write(`${HELP}\n`)
    return 64
  }
  const print = (line: string): void => void process.stdout.write(`${line}\n`)
  const built = await buildServers(print)
  if (built.kind === 'missing') {
    print(`cannot run the test cluster: ${built.reason}`)
    return 1
  }
  const lab =
    verb === 'up'
      ? await startLab(built.folder, { nodes: Number(values.nodes), keep: true, state: values.state, print })
      : labAt(values.state, built.folder, Number(values.nodes))
  if (verb === 'down') {
    await lab.down()
    return 0
  }
  const image = join(lab.state, 'skep.tar')
  await buildImage({ output: image, name: 'localhost/skep:dev' })
  await lab.changeNodeState('load', image)
  rmSync(image)
  print(`export BIN=${built.folder} STATE=${lab.state}`)
  print(`${LAB_SCRIPT} exec kubectl get nodes`)
  return 0
}

if (import.meta.main) process.exit(await main())
