// Types for the AF_XDP queues assigned to a worker. It makes no system calls, so it can be loaded on any
// platform.

import type { UdpSocket } from '../socket/socket.ts'
import type { XdpAttachment } from './attach.ts'

/** The queues of an interface that one worker serves. */
export type XdpAssignment = { readonly attachment: XdpAttachment; readonly queueIds: readonly number[] }

type PolledSocket = UdpSocket & { readonly fd: number }
export type OpenXdpQueues = {
  readonly sockets: readonly PolledSocket[]
  /** The sockets to pass to poll(2), one per AF_XDP queue. */
  readonly socketsToPoll: readonly PolledSocket[]
  readonly queueCount: number
  /** The reason why some queues are not served, or '' if all are. */
  readonly error: string
}

export const NO_XDP_QUEUES: OpenXdpQueues = { sockets: [], socketsToPoll: [], queueCount: 0, error: '' }

/** Assigns the queues to workers round-robin and returns those of `worker`. Returns null without AF_XDP. */
export function assignQueuesToWorker(
  attachment: XdpAttachment | null,
  worker: number,
  workers: number,
): XdpAssignment | null {
  if (attachment === null) return null
  return {
    attachment,
    queueIds: [...attachment.socketFdsByQueue.keys()].filter((queue) => queue % workers === worker),
  }
}
