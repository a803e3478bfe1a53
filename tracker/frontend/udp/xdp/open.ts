// Opens a worker's AF_XDP queues. It never throws: a queue that cannot be opened is left to the regular
// socket on the same port, and the result gives the reason.

import type { OpenXdpQueues, XdpAssignment } from './assignment.ts'
import { type XdpLimits, XdpQueue } from './queue.ts'

export function openQueues({ attachment, queueIds }: XdpAssignment, limits: XdpLimits): OpenXdpQueues {
  const opened: XdpQueue[] = []
  let lastError = ''
  for (const queue of queueIds)
    try {
      opened.push(new XdpQueue(attachment, queue, limits))
    } catch (error) {
      lastError = `queue ${queue} of ${attachment.interfaceName}: ${(error as Error).message}`
    }
  return {
    sockets: opened.flatMap(({ virtualSockets }) => virtualSockets),
    socketsToPoll: opened.map(({ virtualSockets }) => virtualSockets[0]),
    queueCount: opened.length,
    error: lastError,
  }
}
