// What needs rights: the program at an interface, and a bare AF_XDP socket for each of its queues. Refuses:
// to do half of it: whatever fails closes what was opened, and the ordinary sockets go on alone.

import { existsSync, readdirSync } from 'node:fs'
import { networkInterfaces } from 'node:os'
import {
  ARRAY,
  attachXdp,
  BpfError,
  createMap,
  HASH,
  LPM_TRIE,
  loadProgram,
  XSKMAP,
} from '../../native/bpf.ts'
import { close, errorName, interfaceIndex, socket } from '../../native/libc.ts'
import { NETWORKS_MOST } from '../../swarm/layout.ts'
import {
  ADDRESS_BYTES,
  DROPS_BYTES,
  type Maps,
  NETWORK_KEY_BYTES,
  QUEUES_MOST,
  redirectProgram,
} from './program.ts'

const AF_XDP = 44
const SOCK_RAW = 3
const SOCK_CLOEXEC = 0o2000000
/** Who runs the program (XDP_FLAGS_DRV_MODE, XDP_FLAGS_SKB_MODE). */
const [IN_DRIVER, GENERIC] = [4, 2]
/** Addresses of this machine that are listened on. */
const ADDRESSES_MOST = 4096

/** Descriptors, good for any thread of the process and for a program that it becomes. */
export type XdpPlace = Maps & {
  readonly interface: string
  readonly index: number
  readonly port: number
  /** Holds the program at the interface. */
  readonly link: number
  /** Bare sockets, by queue. */
  readonly sockets: readonly number[]
  /** The interface's driver runs the program; false: the kernel does, for three quarters of the gain. */
  readonly driver: boolean
}

/** Why there is no AF_XDP; the ordinary sockets serve everybody. */
export class XdpMissing extends Error {
  override name = 'XdpMissing'
}

/** Throws XdpMissing with cause and mend. */
export function attach(name: string, port: number): XdpPlace {
  const opened: number[] = []
  const keep = (fd: number): number => {
    opened.push(fd)
    return fd
  }
  try {
    const index = interfaceIndex(name) as number
    if (index === 0)
      throw new XdpMissing(`there is no interface ${name}; --udp-interface names one of ip link`)
    const mac = Object.hasOwn(networkInterfaces(), name) ? networkInterfaces()[name]![0]!.mac : ''
    if (mac === '') throw new XdpMissing(`${name} has no address`)
    const count = queuesOf(name)
    const sockets = Array.from({ length: count }, () => keep(bareSocket()))
    const maps = {
      map: keep(createMap(XSKMAP, 4, 4, count)),
      addresses: keep(createMap(HASH, ADDRESS_BYTES, 4, ADDRESSES_MOST)),
      denied: keep(createMap(LPM_TRIE, NETWORK_KEY_BYTES, 4, NETWORKS_MOST)),
      drops: keep(createMap(ARRAY, 4, DROPS_BYTES, 1)),
    }
    const program = keep(loadProgram(redirectProgram(port, mac, maps)))
    const { link, driver } = attached(program, index, name)
    keep(link)
    close(program)
    return { interface: name, index, port, ...maps, link, sockets, driver }
  } catch (error) {
    for (const fd of opened) close(fd)
    throw error instanceof BpfError ? new XdpMissing(explain(error, name)) : error
  }
}

const ofProgram = ({ link, map, addresses, denied, drops }: XdpPlace): number[] => [
  link,
  map,
  addresses,
  denied,
  drops,
]

export const descriptorsOf = (place: XdpPlace): number[] => [...ofProgram(place), ...place.sockets]

/** The interface is as it was. Sockets that workers have taken over are theirs to close. */
export function detach(place: XdpPlace): void {
  for (const fd of ofProgram(place)) close(fd)
}

/** Those that can send, too. A queue without a socket is the kernel's, so it is enough to know of one. */
function queuesOf(name: string): number {
  try {
    const queues = readdirSync(`/sys/class/net/${name}/queues`)
    const [receiving, sending] = ['rx-', 'tx-'].map((way) => queues.filter((queue) => queue.startsWith(way)))
    return Math.min(receiving!.length, sending!.length, QUEUES_MOST)
  } catch {
    return 1
  }
}

function bareSocket(): number {
  const fd = socket(AF_XDP, SOCK_RAW | SOCK_CLOEXEC, 0) as number
  if (fd < 0) throw new BpfError('an AF_XDP socket', errorName())
  return fd
}

function attached(program: number, index: number, name: string): { link: number; driver: boolean } {
  // In a bond's ports the program would run before the bond, whose queues the sockets have.
  if (existsSync(`/sys/class/net/${name}/bonding`))
    return { link: attachXdp(program, index, GENERIC), driver: false }
  try {
    return { link: attachXdp(program, index, IN_DRIVER), driver: true }
  } catch (error) {
    if (!(error instanceof BpfError) || ['EBUSY', 'EEXIST', 'EPERM'].includes(error.code)) throw error
    return { link: attachXdp(program, index, GENERIC), driver: false }
  }
}

function explain(error: BpfError, name: string): string {
  switch (error.code) {
    case 'EPERM':
    case 'EACCES':
      return `${error.message}: it needs the capabilities CAP_NET_RAW, CAP_NET_ADMIN and CAP_BPF, older kernels CAP_PERFMON too`
    case 'EBUSY':
    case 'EEXIST':
      return `another program has ${name} already (ip link show ${name}), and stays there`
    case 'EAFNOSUPPORT':
      return 'this kernel has no AF_XDP sockets'
    default:
      return `${name}: ${error.message}`
  }
}
