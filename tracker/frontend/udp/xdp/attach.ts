// The privileged part of the AF_XDP setup: attaches the XDP program to an interface and creates an
// unconfigured AF_XDP socket per queue. On any failure it closes everything that it opened, and the regular
// sockets serve all traffic.

import { existsSync, readdirSync } from 'node:fs'
import { networkInterfaces } from 'node:os'
import {
  attachXdp,
  BpfError,
  createMap,
  loadProgram,
  MAP_TYPE_ARRAY,
  MAP_TYPE_HASH,
  MAP_TYPE_LPM_TRIE,
  MAP_TYPE_XSKMAP,
} from '../../../native/bpf.ts'
import { close, interfaceIndex, lastErrnoName, socket } from '../../../native/libc.ts'
import { MAX_DENIED_NETWORKS } from '../../../swarm/table/layout.ts'
import {
  ADDRESS_KEY_BYTES,
  type BpfMapDescriptors,
  buildRedirectProgram,
  DROP_COUNTERS_BYTES,
  MAX_QUEUES,
  NETWORK_KEY_BYTES,
} from './program.ts'

const AF_XDP = 44
const SOCK_RAW = 3
const SOCK_CLOEXEC = 0o2000000
/** Kernel flags that attach an XDP program in native (driver) mode and in generic mode. */
const [XDP_FLAGS_DRV_MODE, XDP_FLAGS_SKB_MODE] = [4, 2]
/** Maximum number of local listening addresses. */
const MAX_ADDRESSES = 4096

/**
 * The file descriptors of an attached program. They are valid in every thread, and can be inherited across
 * exec.
 */
export type XdpAttachment = BpfMapDescriptors & {
  readonly interfaceName: string
  readonly interfaceIndex: number
  readonly port: number
  /** The BPF link that keeps the program attached. */
  readonly bpfLinkFd: number
  /** Unconfigured AF_XDP sockets, by queue. */
  readonly socketFdsByQueue: readonly number[]
  /**
   * True for native (driver) mode. False for generic XDP mode, which gives about three quarters of driver
   * mode's speedup over regular sockets.
   */
  readonly isDriverMode: boolean
}

/** AF_XDP is unavailable. The regular sockets then serve all traffic. */
export class XdpUnavailableError extends Error {
  override name = 'XdpUnavailableError'
}

/** Attaches the XDP program to an interface. Throws an XdpUnavailableError with the cause and the remedy. */
export function attach(name: string, port: number): XdpAttachment {
  const opened: number[] = []
  const track = (fd: number): number => {
    opened.push(fd)
    return fd
  }
  try {
    const index = interfaceIndex(name) as number
    if (index === 0)
      throw new XdpUnavailableError(
        `interface ${name} does not exist; set --udp-interface to one that ip link lists`,
      )
    const mac = Object.hasOwn(networkInterfaces(), name) ? networkInterfaces()[name]![0]!.mac : ''
    if (mac === '') throw new XdpUnavailableError(`interface ${name} has no IP address`)
    const count = queueCountOf(name)
    const socketFdsByQueue = Array.from({ length: count }, () => track(createXdpSocket()))
    const maps = {
      socketMapFd: track(createMap(MAP_TYPE_XSKMAP, 4, 4, count)),
      listenAddressMapFd: track(createMap(MAP_TYPE_HASH, ADDRESS_KEY_BYTES, 4, MAX_ADDRESSES)),
      deniedNetworkMapFd: track(createMap(MAP_TYPE_LPM_TRIE, NETWORK_KEY_BYTES, 4, MAX_DENIED_NETWORKS)),
      dropCounterMapFd: track(createMap(MAP_TYPE_ARRAY, 4, DROP_COUNTERS_BYTES, 1)),
    }
    const program = track(loadProgram(buildRedirectProgram(port, mac, maps)))
    const { bpfLinkFd, isDriverMode } = attachInDriverOrGenericMode(program, index, name)
    track(bpfLinkFd)
    close(program)
    return {
      interfaceName: name,
      interfaceIndex: index,
      port,
      ...maps,
      bpfLinkFd,
      socketFdsByQueue,
      isDriverMode,
    }
  } catch (error) {
    for (const fd of opened) close(fd)
    throw error instanceof BpfError ? new XdpUnavailableError(describeBpfError(error, name)) : error
  }
}

const linkAndMapDescriptors = ({
  bpfLinkFd,
  socketMapFd,
  listenAddressMapFd,
  deniedNetworkMapFd,
  dropCounterMapFd,
}: XdpAttachment): number[] => [
  bpfLinkFd,
  socketMapFd,
  listenAddressMapFd,
  deniedNetworkMapFd,
  dropCounterMapFd,
]

export const allFileDescriptorsOf = (attachment: XdpAttachment): number[] => [
  ...linkAndMapDescriptors(attachment),
  ...attachment.socketFdsByQueue,
]

/** Detaches the XDP program and closes its maps. Workers close the sockets that they have taken over. */
export function detach(attachment: XdpAttachment): void {
  for (const fd of linkAndMapDescriptors(attachment)) close(fd)
}

/**
 * Returns the number of the interface's queues that can both receive and send, or 1 if sysfs cannot be read.
 * That is safe, because traffic on the other queues reaches the regular sockets.
 */
function queueCountOf(name: string): number {
  try {
    const queues = readdirSync(`/sys/class/net/${name}/queues`)
    const [receiving, sending] = ['rx-', 'tx-'].map((prefix) =>
      queues.filter((queue) => queue.startsWith(prefix)),
    )
    return Math.min(receiving!.length, sending!.length, MAX_QUEUES)
  } catch {
    return 1
  }
}

function createXdpSocket(): number {
  const fd = socket(AF_XDP, SOCK_RAW | SOCK_CLOEXEC, 0) as number
  if (fd < 0) throw new BpfError('creating an AF_XDP socket', lastErrnoName())
  return fd
}

function attachInDriverOrGenericMode(
  program: number,
  index: number,
  name: string,
): { bpfLinkFd: number; isDriverMode: boolean } {
  // Use generic mode on a bonded interface. In native mode the program would run on its member interfaces,
  // but the sockets are bound to the bond's own queues.
  if (existsSync(`/sys/class/net/${name}/bonding`))
    return { bpfLinkFd: attachXdp(program, index, XDP_FLAGS_SKB_MODE), isDriverMode: false }
  try {
    return { bpfLinkFd: attachXdp(program, index, XDP_FLAGS_DRV_MODE), isDriverMode: true }
  } catch (error) {
    if (!(error instanceof BpfError) || ['EBUSY', 'EEXIST', 'EPERM'].includes(error.code)) throw error
    return { bpfLinkFd: attachXdp(program, index, XDP_FLAGS_SKB_MODE), isDriverMode: false }
  }
}

function describeBpfError(error: BpfError, name: string): string {
  switch (error.code) {
    case 'EPERM':
    case 'EACCES':
      return `${error.message}: AF_XDP needs the capabilities CAP_NET_RAW, CAP_NET_ADMIN and CAP_BPF, and CAP_PERFMON on older kernels`
    case 'EBUSY':
    case 'EEXIST':
      return `another XDP program is already attached to ${name} (see ip link show ${name})`
    case 'EAFNOSUPPORT':
      return 'this kernel does not support AF_XDP'
    default:
      return `${name}: ${error.message}`
  }
}
