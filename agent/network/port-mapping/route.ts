// Finds this machine's IPv4 address and router on the route to the Internet. It sends no packets.

import { execFile } from 'node:child_process'
import { once } from 'node:events'
import { readFile } from 'node:fs/promises'
import { endianness, networkInterfaces } from 'node:os'
import { promisify } from 'node:util'
import { formatIPv4 } from '@skep/wire/net/ip.ts'
import type { Network } from '../network.ts'

/** A documentation address (RFC 5737), used only to ask the OS for its source address. */
const ROUTE_PROBE_ADDRESS = '198.51.100.1'

export type Route = { readonly localAddress: string; readonly routerAddress: string }

/** Returns the route of a listener on `listenHost`, or null if it has no IPv4 route to the Internet. */
export async function findRoute(network: Network, listenHost: string): Promise<Route | null> {
  try {
    await using socket = network.bindUdp(4, { address: listenHost === '::' ? '0.0.0.0' : listenHost })
    socket.connect(9, ROUTE_PROBE_ADDRESS)
    await once(socket, 'connect')
    const localAddress = socket.address().address
    const [name = ''] =
      Object.entries(networkInterfaces()).find(([, all]) => all?.some((a) => a.address === localAddress)) ??
      []
    const gateway =
      process.platform === 'linux'
        ? gatewayInProcNetRoute(await readFile('/proc/net/route', 'latin1').catch(() => ''), name)
        : gatewayInNetstat(await runNetstat(), [name, localAddress])
    // A tunnel has no gateway in the routing table. By convention, its server has the first address.
    return { localAddress, routerAddress: gateway ?? localAddress.replace(/\d+$/, '1') }
  } catch {
    return null
  }
}

async function runNetstat(): Promise<string> {
  return (await promisify(execFile)('netstat', ['-rn'], { timeout: 5000 }).catch(() => null))?.stdout ?? ''
}

/** Returns the gateway of the interface's first route to 0.0.0.0, which has the lowest metric (Linux). */
export function gatewayInProcNetRoute(table: string, interfaceName: string): string | null {
  for (const line of table.split('\n')) {
    const [name, destination, gateway = ''] = line.split('\t')
    if (name !== interfaceName || destination !== '00000000' || gateway === '00000000') continue
    const bytes = Buffer.from(gateway, 'hex')
    return formatIPv4(endianness() === 'LE' ? bytes.reverse() : bytes)
  }
  return null
}

/** Returns the default gateway in `netstat -rn`, which names the interface (BSD) or its address (Windows). */
export function gatewayInNetstat(table: string, interfaceLabels: readonly string[]): string | null {
  const routes = table.matchAll(/^ *(?:default|0\.0\.0\.0 +0\.0\.0\.0) +(\d+(?:\.\d+){3}) (.*)/gm)
  return (
    routes.find((row) => row[2]!.split(' ').some((word) => word && interfaceLabels.includes(word)))?.[1] ??
    null
  )
}
