// Keeps the XDP program's maps of local addresses and denied networks up to date. If an update fails, the
// program is detached at once, and the regular sockets serve all traffic.

import type { StoreBuffers } from '../../../swarm/table/layout.ts'
import { Store } from '../../../swarm/table/store.ts'
import { XdpAddressMap } from './addresses.ts'
import { detach, type XdpAttachment } from './attach.ts'
import { XdpDenyList } from './denied.ts'

/** Interval between updates of the XDP program's maps, in milliseconds. */
const SYNC_INTERVAL_MS = 1000

export type XdpHandle = {
  /**
   * Returns the number of datagrams from denied networks that the program dropped before any worker saw them.
   */
  droppedDatagramCount(): number
  /** Stops updating the BPF maps and detaches the XDP program. */
  detach(): void
}

export function startMapSync(
  attachment: XdpAttachment,
  hosts: readonly string[],
  buffers: StoreBuffers,
): XdpHandle {
  const addresses = new XdpAddressMap(attachment, hosts)
  const denied = new XdpDenyList(attachment, new Store(buffers))
  let attached = true
  let dropped = 0
  const stopAndDetach = (): void => {
    clearInterval(timer)
    if (attached) detach(attachment)
    attached = false
  }
  const attempt = (call: () => void): void => {
    try {
      if (attached) call()
    } catch {
      stopAndDetach()
    }
  }
  const sync = (): void => {
    addresses.sync()
    denied.sync()
  }
  const count = (): void => {
    dropped = denied.droppedDatagramCount()
  }
  const timer = setInterval(() => attempt(sync), SYNC_INTERVAL_MS)
  timer.unref()
  attempt(sync)
  return {
    droppedDatagramCount() {
      attempt(count)
      return dropped
    },
    detach: stopAndDetach,
  }
}
