// Opens a worker's AF_XDP queues. It never throws: a queue that cannot be opened is left to the regular
// socket on the same port, and the result gives the reason.

import { type XdpLimits, XdpQueue } from './queue.ts'
import type { XdpOpened, XdpShare } from './assignment.ts'

export function openQueues({ place, queues }: XdpShare, limits: XdpLimits): XdpOpened {
  const opened: XdpQueue[] = []
  let fault = ''
  for (const queue of queues)
    try {
      opened.push(new XdpQueue(place, queue, limits))
    } catch (error) {
      fault = `queue ${queue} of ${place.interface}: ${(error as Error).message}`
    }
  return {
    sockets: opened.flatMap(({ sides }) => sides),
    polled: opened.map(({ sides }) => sides[0]),
    queues: opened.length,
    fault,
  }
}
