// Past the kernel's stack: by a change of the chart's values replicas answer by AF_XDP at their nodes'
// addresses, and by another one no more, with the same volumes. Refuses: to take the operator's word. Each
// node's firewall drops announces meanwhile, so that only AF_XDP can answer them.

import { runProgram } from '../lab.ts'
import {
  CLUSTER,
  condition,
  NAMESPACE,
  notWhole,
  RELEASE,
  type Scenario,
  statusOf,
  type World,
} from '../world.ts'
import { CHART, values } from './life.ts'
import { helm, roll } from './upgrade.ts'

const SKEP = new URL('../../../skep.ts', import.meta.url).pathname
const PORT = 6969
/** Connects pass, for they are short; so do the users, who come by the node port. */
const FIREWALL = `table ip announces {
  chain before {
    type filter hook prerouting priority -300
    udp dport ${PORT} udp length > 64 drop
  }
}
`
/** Prints the users and capabilities that the threads of a container's first process have, each once. */
const RIGHTS = `[...new Set(fs.readdirSync('/proc/1/task').flatMap((task) =>
  fs.readFileSync('/proc/1/task/' + task + '/status', 'utf8').match(/^(Uid|CapPrm|Seccomp):.*/gm)))].join(' ')`
const [IPC_LOCK, NONE] = ['0000000000004000', '0000000000000000']

export const xdp: Scenario = {
  name: 'xdp',
  what: "replicas answer by AF_XDP, past their nodes' firewalls and not as root; turned on and off by the chart",
  usual: false,
  lab: true,
  minutes: 10,
  async run(world) {
    const before = await memberIds(world)
    await turn(world, true)
    world.say(`  XdpReady: ${condition(await statusOf(world), 'XdpReady').message}`)
    await threadsHave(world, IPC_LOCK)
    await firewall(world, FIREWALL)
    try {
      await answering(world, 3, 'with AF_XDP, behind firewalls that drop announces')
      await turn(world, false)
      await threadsHave(world, NONE)
      await answering(world, 0, 'without it, behind the same firewalls')
    } finally {
      await firewall(world, 'delete table ip announces\n')
    }
    await answering(world, 3, 'without it, and without firewalls')
    if ((await memberIds(world)) !== before) throw new Error('a replica has lost its volume on the way')
  },
  async end(world) {
    await upgrade(world, 'back into the networks of pods', {}, ({ hostNetwork }) => hostNetwork !== true)
  },
}

const memberIds = async (world: World): Promise<string> =>
  ((await statusOf(world)).members ?? []).map(({ id }) => id).join()

/** Replicas are on their nodes' network either way. */
const turn = (world: World, on: boolean): Promise<void> =>
  upgrade(
    world,
    `AF_XDP ${on ? 'on' : 'off'} by helm upgrade`,
    { 'cluster.hostNetwork': 'true', ...(on ? { 'cluster.xdp.interface': 'eth0' } : {}) },
    ({ containers }) => containers[0]!.args.includes('--udp-engine=xdp') === on,
  )

type PodSpec = { readonly hostNetwork?: boolean; readonly containers: readonly { args: string[] }[] }

function upgrade(
  world: World,
  what: string,
  more: Record<string, string>,
  isNew: (pod: PodSpec) => boolean,
): Promise<void> {
  const rest = async (): Promise<string | undefined> => {
    const labels = `skep.dev/cluster=${CLUSTER},skep.dev/part=replica`
    const pods = await world.target.api.list('pods', NAMESPACE, labels)
    const old = pods.find(({ spec }) => !isNew(spec as PodSpec))
    if (old !== undefined) return `${old.metadata.name} is as it was`
    const { status, message } = condition(await statusOf(world), 'XdpReady')
    const wanted = 'cluster.xdp.interface' in more ? 'True' : 'absent'
    return status === wanted ? notWhole(world, 3) : `XdpReady is ${status}: ${message}`
  }
  return roll(world, what, () => helm(world, 'upgrade', RELEASE, CHART, ...values(world, more)), rest)
}

async function threadsHave(world: World, capabilities: string): Promise<void> {
  const wanted = `Uid: 10001 10001 10001 10001 CapPrm: ${capabilities} Seccomp: 2`
  for (const { name } of (await statusOf(world)).members ?? []) {
    const { out, err } = await world.target.kubectl([
      '-n',
      NAMESPACE,
      'exec',
      name,
      '--',
      'node',
      '-p',
      RIGHTS,
    ])
    if (out.trim().replace(/\s+/g, ' ') !== wanted)
      throw new Error(`the threads of ${name} have ${out}${err}`)
  }
  world.say(`  every thread of every replica has ${wanted}`)
}

async function firewall(world: World, rules: string): Promise<void> {
  const { nodes, on, env } = world.target.lab!
  for (const node of nodes) {
    const { code, err } = await runProgram([...on(node), 'nft', rules], { env })
    if (code !== 0) throw new Error(`the firewall of ${node}: ${err.trim()}`)
  }
}

/** So many nodes answer announces from outside at their own addresses. */
async function answering(world: World, wanted: number, when: string): Promise<void> {
  const { nodes, nodeAddress, outside, env } = world.target.lab!
  const ask = [...outside, process.execPath, SKEP, 'announce', '--patience=5']
  const all = await Promise.all(
    nodes.map((node) => runProgram([...ask, `udp://${nodeAddress(node)}:${PORT}`], { env })),
  )
  const count = all.filter(({ code }) => code === 0).length
  const words = `${when}, ${count} nodes answer`
  if (count !== wanted) throw new Error(`${words}: ${all.map(({ out, err }) => out + err).join(' ')}`)
  world.say(`  ${words}`)
}
