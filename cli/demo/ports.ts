// Chooses the demo's ports. They are fixed for one run, because a replica must restart at the same address.

import { randomInt } from 'node:crypto'
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { createServer } from 'node:net'
import { ExitError } from '@skep/runtime/command.ts'
import { UNAVAILABLE } from '@skep/runtime/exit-codes.ts'
import { PORT_OFFSET_PER_REPLICA } from '../start/cluster-plan.ts'

export const LOOPBACK = '127.0.0.1'
/** The number of replicas, and also of agents. */
export const COUNT = 3

/** This range is below the ephemeral ports, so no outgoing connection takes the port of a killed replica. */
const [FIRST_PORT, LAST_PORT] = [30_000, 32_767]
const BLOCK_SIZE = COUNT * PORT_OFFSET_PER_REPLICA
const MAX_ATTEMPTS = 20

export type Ports = ReturnType<typeof portsFrom>

/** Returns the ports of the first replica and agent. Number N adds `PORT_OFFSET_PER_REPLICA` times N. */
function portsFrom(first: number) {
  return {
    udp: first,
    proxiedUdp: first + 1,
    http: first + 2,
    control: first + 3,
    replica: first + 4,
    multicast: first + 5,
    agentControl: first + 6,
    agentPeer: first + 7,
  }
}

/** Returns ports that are free now. Rejects with an `ExitError` if it finds none. */
export async function findFreePorts(): Promise<Ports> {
  const blocks = Math.floor((LAST_PORT - FIRST_PORT) / BLOCK_SIZE)
  for (let attempt = 0; attempt < MAX_ATTEMPTS; attempt++) {
    const first = FIRST_PORT + randomInt(blocks) * BLOCK_SIZE
    if (await isBlockFree(first)) return portsFrom(first)
  }
  throw new ExitError(
    `cannot open ${BLOCK_SIZE} consecutive ports on ${LOOPBACK} from ${FIRST_PORT} to ${LAST_PORT}; stop the programs that use them`,
    UNAVAILABLE,
  )
}

async function isBlockFree(first: number): Promise<boolean> {
  try {
    for (let port = first; port < first + BLOCK_SIZE; port++) {
      await using udp = createSocket('udp4')
      await once(udp.bind(port, LOOPBACK), 'listening')
      const tcp = createServer().listen(port, LOOPBACK)
      await once(tcp, 'listening')
      await once(tcp.close(), 'close')
    }
    return true
  } catch {
    return false
  }
}
