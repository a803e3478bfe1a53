// Memory that is held until a download needs it. A virtual machine may give pages that were free for two
// seconds back to its host, and filling them again costs three times as much: without this, whoever starts
// soonest after the last file was removed writes cheapest. Refuses: to treat one client unlike another.

import { closeSync, ftruncateSync, openSync, rmSync, writeSync } from 'node:fs'
import { join } from 'node:path'

const WRITE_BYTES = 1 << 20
/** Free before they are needed: more than the fastest client writes between two looks. */
const AHEAD_BYTES = 128 << 20

export class Ballast {
  private readonly fd: number
  private readonly bytes: number

  /** Writes a file without a name, where the downloads will lie. */
  constructor(folder: string, bytes: number) {
    const path = join(folder, 'ballast')
    this.fd = openSync(path, 'w')
    this.bytes = bytes
    rmSync(path)
    const buffer = Buffer.alloc(WRITE_BYTES, 1)
    for (let done = 0; done < bytes; ) done += writeSync(this.fd, buffer)
  }

  /** So much was downloaded by now. */
  giveWay(bytes: number): void {
    ftruncateSync(this.fd, Math.max(0, this.bytes - bytes - AHEAD_BYTES))
  }

  close(): void {
    closeSync(this.fd)
  }
}
