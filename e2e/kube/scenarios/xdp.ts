// AF_XDP scenario. Helm upgrades turn AF_XDP on and off while the replicas keep their volumes. Each node's
// firewall drops announces during the test, so a response proves that the kernel's network stack was
// bypassed.

import { runProgram } from '@skep/testing/harness/processes.ts'
import {
  CLUSTER_NAME,
  findCondition,
  getClusterStatus,
  NAMESPACE,
  RELEASE_NAME,
  type Scenario,
  type ScenarioContext,
  unhealthyReason,
} from './context.ts'
import { CHART_PATH, chartValueFlags } from './lifecycle.ts'
import { checkRollingUpdate, runHelm } from './upgrade.ts'

const SKEP_SCRIPT = new URL('../../../skep.ts', import.meta.url).pathname
const PORT = 6969
/**
 * Connect requests are short enough to pass. The background clients use the node port and are not affected.
 */
const FIREWALL_RULES = `table ip announces {
  chain before {
    type filter hook prerouting priority -300
    udp dport ${PORT} udp length > 64 drop
  }
}
`
/**
 * A script that prints the distinct UID, capability and seccomp lines of all threads of the container's PID
 * 1.
 */
const PRIVILEGES_SCRIPT = `[...new Set(fs.readdirSync('/proc/1/task').flatMap((task) =>
  fs.readFileSync('/proc/1/task/' + task + '/status', 'utf8').match(/^(Uid|CapPrm|Seccomp):.*/gm)))].join(' ')`
const [IPC_LOCK_CAPABILITY, NO_CAPABILITIES] = ['0000000000004000', '0000000000000000']

export const xdpScenario: Scenario = {
  name: 'xdp',
  what: "replicas serve over AF_XDP without root, bypassing their nodes' firewalls; the chart turns AF_XDP on and off",
  inDefaultTier: false,
  needsTestCluster: true,
  minutes: 10,
  async run(context) {
    const before = await memberIds(context)
    await setXdp(context, true)
    context.print(`  XdpReady: ${findCondition(await getClusterStatus(context), 'XdpReady').message}`)
    await assertCapabilities(context, IPC_LOCK_CAPABILITY)
    await applyFirewallRules(context, FIREWALL_RULES)
    try {
      await assertRespondingNodes(context, 3, 'with AF_XDP, behind firewalls that drop announces')
      await setXdp(context, false)
      await assertCapabilities(context, NO_CAPABILITIES)
      await assertRespondingNodes(context, 0, 'without AF_XDP, behind the same firewalls')
    } finally {
      await applyFirewallRules(context, 'delete table ip announces\n')
    }
    await assertRespondingNodes(context, 3, 'without AF_XDP and without firewalls')
    if ((await memberIds(context)) !== before) throw new Error('a replica lost its volume during the rollout')
  },
  async end(context) {
    await upgradeRelease(
      context,
      'switch back to the pod network',
      {},
      ({ hostNetwork }) => hostNetwork !== true,
    )
  },
}

const memberIds = async (context: ScenarioContext): Promise<string> =>
  ((await getClusterStatus(context)).members ?? []).map(({ id }) => id).join()

/** Turns AF_XDP on or off. The replicas use the host network in both cases. */
const setXdp = (context: ScenarioContext, on: boolean): Promise<void> =>
  upgradeRelease(
    context,
    `AF_XDP ${on ? 'on' : 'off'} by helm upgrade`,
    { 'cluster.hostNetwork': 'true', ...(on ? { 'cluster.xdp.interface': 'eth0' } : {}) },
    ({ containers }) => containers[0]!.args.includes('--udp-engine=xdp') === on,
  )

type PodSpec = { readonly hostNetwork?: boolean; readonly containers: readonly { args: string[] }[] }

function upgradeRelease(
  context: ScenarioContext,
  what: string,
  more: Record<string, string>,
  isNew: (pod: PodSpec) => boolean,
): Promise<void> {
  const pendingReason = async (): Promise<string | undefined> => {
    const labels = `skep.dev/cluster=${CLUSTER_NAME},skep.dev/part=replica`
    const pods = await context.target.api.list('pods', NAMESPACE, labels)
    const old = pods.find(({ spec }) => !isNew(spec as PodSpec))
    if (old !== undefined) return `${old.metadata.name} has not been replaced yet`
    const { status, message } = findCondition(await getClusterStatus(context), 'XdpReady')
    const wanted = 'cluster.xdp.interface' in more ? 'True' : 'absent'
    return status === wanted ? unhealthyReason(context, 3) : `XdpReady is ${status}: ${message}`
  }
  return checkRollingUpdate(
    context,
    what,
    () => runHelm(context, 'upgrade', RELEASE_NAME, CHART_PATH, ...chartValueFlags(context, more)),
    pendingReason,
  )
}

async function assertCapabilities(context: ScenarioContext, capabilities: string): Promise<void> {
  const wanted = `Uid: 10001 10001 10001 10001 CapPrm: ${capabilities} Seccomp: 2`
  for (const { name } of (await getClusterStatus(context)).members ?? []) {
    const { out, err } = await context.target.kubectl([
      '-n',
      NAMESPACE,
      'exec',
      name,
      '--',
      'node',
      '-p',
      PRIVILEGES_SCRIPT,
    ])
    if (out.trim().replace(/\s+/g, ' ') !== wanted)
      throw new Error(`the threads of ${name} have ${out}${err}`)
  }
  context.print(`  every thread of every replica has ${wanted}`)
}

async function applyFirewallRules(context: ScenarioContext, rules: string): Promise<void> {
  const { nodes, on, env } = context.target.lab!
  for (const node of nodes) {
    const { code, err } = await runProgram([...on(node), 'nft', rules], { env })
    if (code !== 0) throw new Error(`the firewall of ${node}: ${err.trim()}`)
  }
}

/** Asserts that exactly `wanted` nodes respond to an external announce sent to the node's address. */
async function assertRespondingNodes(context: ScenarioContext, wanted: number, when: string): Promise<void> {
  const { nodes, nodeAddress, outside, env } = context.target.lab!
  const command = [...outside, process.execPath, SKEP_SCRIPT, 'announce', '--timeout=5']
  const all = await Promise.all(
    nodes.map((node) => runProgram([...command, `udp://${nodeAddress(node)}:${PORT}`], { env })),
  )
  const count = all.filter(({ code }) => code === 0).length
  const summary = `${when}, ${count} nodes respond`
  if (count !== wanted) throw new Error(`${summary}: ${all.map(({ out, err }) => out + err).join(' ')}`)
  context.print(`  ${summary}`)
}
