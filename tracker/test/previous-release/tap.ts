// Preloaded into replica processes. Appends what each TLS connection sends to the file LOCAL-REMOTE in the
// directory $TAP_DIR, where LOCAL and REMOTE are its ports.

import { appendFileSync } from 'node:fs'
import { Socket } from 'node:net'
import { join } from 'node:path'
import { TLSSocket } from 'node:tls'

// Replacing the method of TLSSocket is not enough, because `connect` resets it to that of Socket.
const { write } = Socket.prototype
Socket.prototype.write = function (this: Socket, ...args: Parameters<typeof write>) {
  if (this instanceof TLSSocket && this.remotePort !== undefined)
    appendFileSync(join(process.env.TAP_DIR!, `${this.localPort}-${this.remotePort}`), args[0])
  return write.apply(this, args)
} as typeof write
