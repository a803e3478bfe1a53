// Single-instance lock that allows one sidecar per replica. Two sidecars would forward every request twice,
// so the second waits and takes over when the first exits. The lock is an abstract Unix socket (see unix(7))
// named after the replica's proxy address, which the kernel releases however the process ends.

import { createServer, type Server } from 'node:net'
import { type Endpoint, formatEndpoint } from '@skep/runtime/options/values.ts'

export class SidecarLock {
  private readonly abstractSocketName: string
  private lockSocketServer: Server | null = null
  /** True if this process holds the lock. */
  isHeld = false

  constructor(replica: Endpoint) {
    this.abstractSocketName = `\0skep multicast ${formatEndpoint(replica)}`
  }

  /** Tries to acquire the lock if it is not held yet. Resolves with whether it is held. */
  async tryAcquire(): Promise<boolean> {
    if (this.lockSocketServer !== null) return this.isHeld
    const server = createServer((socket) => socket.destroy())
    this.lockSocketServer = server
    this.isHeld = await new Promise<boolean>((resolve) => {
      server.once('error', () => resolve(false))
      server.listen(this.abstractSocketName, () => resolve(true))
    })
    if (!this.isHeld) this.lockSocketServer = null
    return this.isHeld
  }

  release(): void {
    this.lockSocketServer?.close()
    this.lockSocketServer = null
    this.isHeld = false
  }
}
