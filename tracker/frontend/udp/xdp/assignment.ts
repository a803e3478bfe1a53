// Types for the AF_XDP queues assigned to a worker. It makes no system calls, so it can be loaded on any
// platform.

import type { UdpSocket } from '../socket/socket.ts'
import type { XdpAttachment } from './attach.ts'

/** The queues of an interface that one worker serves. */
export type XdpShare = { readonly place: XdpAttachment; readonly queues: readonly number[] }

type PolledSocket = UdpSocket & { readonly fd: number }
export type XdpOpened = {
  readonly sockets: readonly PolledSocket[]
  /** The sockets to poll, one per queue. */
  readonly polled: readonly PolledSocket[]
  readonly queues: number
  /** The reason why some queues are not served, or '' if all are. */
  readonly fault: string
}

export const NO_XDP: XdpOpened = { sockets: [], polled: [], queues: 0, fault: '' }

/** Assigns the queues to workers round-robin and returns those of `worker`. Returns null without AF_XDP. */
export function shareOf(place: XdpAttachment | null, worker: number, workers: number): XdpShare | null {
  if (place === null) return null
  return { place, queues: [...place.sockets.keys()].filter((queue) => queue % workers === worker) }
}
