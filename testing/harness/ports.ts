// Finds loopback ports that are currently free for both TCP and UDP.

import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { type AddressInfo, createServer } from 'node:net'

const HOST = '127.0.0.1'

/** Binds all `ports` at once and releases them. Port 0 means any port. Returns undefined if one is in use. */
async function tryPorts(ports: readonly number[]): Promise<number[] | undefined> {
  await using bound = new AsyncDisposableStack()
  const found: number[] = []
  try {
    for (const wanted of ports) {
      const server = createServer().listen(wanted, HOST)
      await once(server, 'listening')
      const { port } = bound.use(server).address() as AddressInfo
      await once(bound.use(createSocket('udp4')).bind(port, HOST), 'listening')
      found.push(port)
    }
    return found
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'EADDRINUSE') throw error
    return undefined
  }
}

/** Returns `count` different ports. */
export const freePorts = async (count: number): Promise<number[]> =>
  (await tryPorts(Array(count).fill(0))) ?? freePorts(count)

export const freePort = async (): Promise<number> => (await freePorts(1))[0]!

/** Returns a port P for which P + 10 and P + 20 are also free, as `skep start --replicas 3` needs. */
export async function freePortSeries(): Promise<number> {
  const port = 20_000 + Math.floor(Math.random() * 10_000)
  return (await tryPorts([port, port + 10, port + 20]))?.[0] ?? freePortSeries()
}

const returnedPorts = new Set<number>()

/**
 * Returns `count` ports that this process has not returned before. They are below the ephemeral range, so no
 * outgoing connection takes one before a slow process binds it, or while that process restarts.
 */
export async function freeFixedPorts(count: number): Promise<number[]> {
  const ports: number[] = []
  while (ports.length < count) {
    const port = 10_000 + Math.floor(Math.random() * 10_000)
    if (returnedPorts.has(port)) continue
    returnedPorts.add(port)
    if ((await tryPorts([port])) !== undefined) ports.push(port)
  }
  return ports
}
