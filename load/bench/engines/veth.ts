// Builds two isolated network namespaces, joined by one veth pair per tracker. Both ends use
// threaded NAPI, so that the kernel's receive work can be attributed to the client or the server.

import { spawnSync } from 'node:child_process'
import { readdirSync, readFileSync } from 'node:fs'
import { cpus } from 'node:os'

export const SERVER_CORE = '0'
export const CLIENT_CORE = String(cpus().length - 1)
export const PORT = 6969
/**
 * NAPI polling at the client end while responses arrive: the interval, and the number of empty polls before
 * it stops.
 */
const [POLL_NANOSECONDS, EMPTY_POLLS] = [100_000, 50]

type VethEnd = {
  readonly namespace: string
  readonly device: string
  readonly address: string
  readonly mac: string
}
/** A veth pair between the client and server namespaces. Its addresses are in a /16 of their own. */
export type VethPair = {
  readonly client: VethEnd
  readonly server: VethEnd
  /**
   * Device names of a second veth pair inside the client namespace, where packet-generator.ts generates its
   * frames.
   */
  readonly packetGeneratorDevices: readonly [string, string]
}

/**
 * Returns the names and addresses of pair `i` for process `owner`. Device names are unique per run, because
 * the kernel names NAPI threads after them.
 */
export function vethPairOf(owner: number, i: number): VethPair {
  const end = (side: string, host: number): VethEnd => ({
    namespace: `skep-bench-${owner}-${side}`,
    device: `${side}${owner.toString(36)}_${i}`,
    address: `10.${100 + i}.0.${host}`,
    mac: `02:00:00:00:00:0${host}`,
  })
  return { client: end('c', 1), server: end('s', 2), packetGeneratorDevices: [`feed${i}`, `fed${i}`] }
}

/**
 * Creates `vethPairCount` veth pairs, runs `command` in the client namespace on the client core, and returns
 * its exit code.
 */
export function runInClientNamespace(vethPairCount: number, command: readonly string[]): number {
  const { client, server } = vethPairOf(process.pid, 0)
  try {
    for (const { namespace } of [client, server]) {
      runCommandLine(`ip netns add ${namespace}`)
      runCommandLine(`ip -n ${namespace} link set lo up`)
    }
    for (let i = 0; i < vethPairCount; i++) createVethPair(vethPairOf(process.pid, i))
    const all = ['netns', 'exec', client.namespace, 'taskset', '-c', CLIENT_CORE, ...command]
    return spawnSync('ip', all, { stdio: 'inherit' }).status ?? 1
  } finally {
    for (const { namespace } of [client, server]) spawnSync('ip', ['netns', 'del', namespace])
  }
}

function createVethPair({ client, server, packetGeneratorDevices }: VethPair): void {
  runCommandLine(
    `ip -n ${client.namespace} link add ${packetGeneratorDevices[0]} type veth peer name ${packetGeneratorDevices[1]}`,
  )
  for (const device of packetGeneratorDevices)
    runCommandLine(`ip -n ${client.namespace} link set ${device} up`)
  const peer = `peer name ${server.device} netns ${server.namespace}`
  runCommandLine(`ip -n ${client.namespace} link add ${client.device} type veth ${peer}`)
  for (const end of [client, server]) {
    const { namespace, device, address, mac } = end
    runCommandLine(`ip -n ${namespace} addr add ${address}/16 dev ${device}`)
    runCommandLine(`ip -n ${namespace} link set ${device} address ${mac} up`)
    // A veth device uses NAPI, like a real NIC, only if GRO is on and its peer has segmentation offload off.
    runCommandLine(`ip netns exec ${namespace} ethtool -K ${device} gro on tso off gso off tx off`)
    setDeviceAttribute(end, 'threaded', 1)
  }
  // Poll at the client end. Otherwise the server would pay for waking the client's core, which a real NIC
  // does not require.
  setDeviceAttribute(client, 'gro_flush_timeout', POLL_NANOSECONDS)
  setDeviceAttribute(client, 'napi_defer_hard_irqs', EMPTY_POLLS)
}

const setDeviceAttribute = ({ namespace, device }: VethEnd, name: string, value: number): void =>
  runCommandLine(`ip netns exec ${namespace} tee /sys/class/net/${device}/${name}`, String(value))

/** Pins the NAPI thread of this end to a core, and returns its PID. */
export function pinReceiver({ device }: VethEnd, core: string): number {
  for (const pid of readdirSync('/proc').filter((name) => /^\d+$/.test(name))) {
    let name = ''
    try {
      name = readFileSync(`/proc/${pid}/comm`, 'utf8')
    } catch {}
    if (!name.startsWith(`napi/${device}-`)) continue
    runCommandLine(`taskset -c -p ${core} ${pid}`)
    // Give it real-time priority, so that it preempts processes as a NIC interrupt does.
    runCommandLine(`chrt -f -p 1 ${pid}`)
    return Number(pid)
  }
  throw new Error(`the kernel has no NAPI receive thread for ${device}`)
}

function runCommandLine(line: string, input = ''): void {
  const [program, ...args] = line.split(' ') as [string, ...string[]]
  const { status, stderr, error } = spawnSync(program, args, { encoding: 'utf8', input })
  if (status !== 0) throw new Error(`${line}: ${error?.message ?? stderr.trim()}`)
}
