// Opens a worker's AF_XDP queues. It never throws: a queue that cannot be opened is left to the regular
// socket on the same port, and the result gives the reason.

import type { OpenXdpQueues, XdpAssignment } from './assignment.ts'
import { type XdpLimits, XdpQueue } from './queue.ts'

export function openQueues({ attachment, queues }: XdpAssignment, limits: XdpLimits): OpenXdpQueues {
  const opened: XdpQueue[] = []
  let lastError = ''
  for (const queue of queues)
    try {
      opened.push(new XdpQueue(attachment, queue, limits))
    } catch (error) {
      lastError = `queue ${queue} of ${attachment.interface}: ${(error as Error).message}`
    }
  return {
    sockets: opened.flatMap(({ virtualSockets }) => virtualSockets),
    socketsToPoll: opened.map(({ virtualSockets }) => virtualSockets[0]),
    queues: opened.length,
    error: lastError,
  }
}
