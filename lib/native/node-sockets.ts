// The uses of the private state of Node's sockets. Each is checked before it is trusted, because a release of
// Node.js may change that state (docs/development/node-upgrade.md).

import type { Socket as UdpSocket } from 'node:dgram'
import { once } from 'node:events'
import {
  type AddressInfo,
  createServer,
  type OnReadOpts,
  type Server,
  Socket,
  type SocketConstructorOpts,
} from 'node:net'
import { hasNativeCalls } from './koffi.ts'
import { localPortOf } from './sockets.ts'

const SELF_CHECK_TIMEOUT_MS = 2000

/**
 * Returns the file descriptor of a bound socket. Returns null without native calls, or unless the kernel
 * confirms that the descriptor has the socket's port.
 */
export function descriptorOf(socket: Socket | Server | UdpSocket): number | null {
  const key = Object.getOwnPropertySymbols(socket).find(({ description }) => description === 'state symbol')
  const fd: unknown = (key ? Reflect.get(socket, key)?.handle : Reflect.get(socket, '_handle'))?.fd
  if (typeof fd !== 'number' || !hasNativeCalls()) return null
  return localPortOf(fd) === (socket.address() as AddressInfo).port ? fd : null
}

/**
 * Moves an accepted, paused connection to a new socket that reads with `onread`, which Node supports only
 * when a socket is constructed. Call it only if `canAddOnRead` has resolved to true.
 */
export function addOnRead(accepted: Socket, onread: OnReadOpts): Socket {
  const handle = Reflect.get(accepted, '_handle')
  Reflect.set(accepted, '_handle', null)
  accepted.destroy()
  return new Socket({ handle, onread } as SocketConstructorOpts)
}

/** Tries `addOnRead` on a loopback connection. Resolves to true if a byte arrives and the socket closes. */
export async function canAddOnRead(): Promise<boolean> {
  if (process.env.SKEP_NO_NATIVE) return false
  const signal = AbortSignal.timeout(SELF_CHECK_TIMEOUT_MS)
  const server = createServer({ pauseOnConnect: true })
  const client = new Socket().on('error', () => {})
  const buffer = Buffer.alloc(1)
  try {
    await once(server.listen(0, '127.0.0.1'), 'listening')
    client.connect((server.address() as AddressInfo).port, '127.0.0.1').end('x')
    const [accepted] = await once(server, 'connection', { signal })
    await once(addOnRead(accepted, { buffer, callback: () => true }).resume(), 'close', { signal })
    return buffer.toString() === 'x'
  } catch {
    return false
  } finally {
    client.destroy()
    server.close()
  }
}
