// Two network namespaces with a cable for each tracker. At both ends the kernel receives in a thread of its
// own (threaded NAPI), so that its work is counted for the side that it belongs to. Refuses: any way out of
// the two namespaces; they have no other interface and no route.

import { spawnSync } from 'node:child_process'
import { readdirSync, readFileSync } from 'node:fs'
import { cpus } from 'node:os'

export const SERVER_CORE = '0'
export const CLIENT_CORE = String(cpus().length - 1)
export const PORT = 6969
/** While answers come, the clients' end looks for them this often, and so often in vain. */
const [LOOK_NANOSECONDS, EMPTY_LOOKS] = [100_000, 50]

type End = {
  readonly namespace: string
  readonly device: string
  readonly address: string
  readonly mac: string
}
/** Its addresses are a /16. */
export type Cable = {
  readonly client: End
  readonly server: End
  /** Both ends of a second cable, at the clients: card.ts makes its frames there. */
  readonly feeder: readonly [string, string]
}

/** Cable i of the process `owner`. The kernel names threads after devices, so no two runs share a name. */
export function cableOf(owner: number, i: number): Cable {
  const end = (side: string, host: number): End => ({
    namespace: `skep-bench-${owner}-${side}`,
    device: `${side}${owner.toString(36)}_${i}`,
    address: `10.${100 + i}.0.${host}`,
    mac: `02:00:00:00:00:0${host}`,
  })
  return { client: end('c', 1), server: end('s', 2), feeder: [`feed${i}`, `fed${i}`] }
}

/** Runs a program at the clients' end of so many cables, on their core, and returns its exit code. */
export function atClients(count: number, command: readonly string[]): number {
  const { client, server } = cableOf(process.pid, 0)
  try {
    for (const { namespace } of [client, server]) {
      run(`ip netns add ${namespace}`)
      run(`ip -n ${namespace} link set lo up`)
    }
    for (let i = 0; i < count; i++) lay(cableOf(process.pid, i))
    const all = ['netns', 'exec', client.namespace, 'taskset', '-c', CLIENT_CORE, ...command]
    return spawnSync('ip', all, { stdio: 'inherit' }).status ?? 1
  } finally {
    for (const { namespace } of [client, server]) spawnSync('ip', ['netns', 'del', namespace])
  }
}

function lay({ client, server, feeder }: Cable): void {
  run(`ip -n ${client.namespace} link add ${feeder[0]} type veth peer name ${feeder[1]}`)
  for (const device of feeder) run(`ip -n ${client.namespace} link set ${device} up`)
  const peer = `peer name ${server.device} netns ${server.namespace}`
  run(`ip -n ${client.namespace} link add ${client.device} type veth ${peer}`)
  for (const end of [client, server]) {
    const { namespace, device, address, mac } = end
    run(`ip -n ${namespace} addr add ${address}/16 dev ${device}`)
    run(`ip -n ${namespace} link set ${device} address ${mac} up`)
    // A veth has NAPI, as a card has, if it may join packets and the other end does not do so already.
    run(`ip netns exec ${namespace} ethtool -K ${device} gro on tso off gso off tx off`)
    set(end, 'threaded', 1)
  }
  // Otherwise the server would pay for waking the clients' core, which no card asks of it.
  set(client, 'gro_flush_timeout', LOOK_NANOSECONDS)
  set(client, 'napi_defer_hard_irqs', EMPTY_LOOKS)
}

const set = ({ namespace, device }: End, name: string, value: number): void =>
  run(`ip netns exec ${namespace} tee /sys/class/net/${device}/${name}`, String(value))

/** Puts the thread in which the kernel receives for this end on a core, and returns its ID. */
export function placeReceiver({ device }: End, core: string): number {
  for (const pid of readdirSync('/proc').filter((name) => /^\d+$/.test(name))) {
    let name = ''
    try {
      name = readFileSync(`/proc/${pid}/comm`, 'utf8')
    } catch {}
    if (!name.startsWith(`napi/${device}-`)) continue
    run(`taskset -c -p ${core} ${pid}`)
    // It goes before every program, as the interrupt of a card does.
    run(`chrt -f -p 1 ${pid}`)
    return Number(pid)
  }
  throw new Error(`the kernel has no thread for ${device}`)
}

function run(line: string, input = ''): void {
  const [program, ...args] = line.split(' ') as [string, ...string[]]
  const { status, stderr, error } = spawnSync(program, args, { encoding: 'utf8', input })
  if (status !== 0) throw new Error(`${line}: ${error?.message ?? stderr.trim()}`)
}
