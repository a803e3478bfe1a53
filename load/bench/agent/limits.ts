// Measures this machine's upper bounds for any client, as throughput and CPU cost: SHA-1, writing a file, and
// loopback TCP between two Node.js processes.

import { spawn } from 'node:child_process'
import { hash } from 'node:crypto'
import { once } from 'node:events'
import { connect } from 'node:net'
import { processCpuSeconds } from '../../stats/process-cost.ts'
import { PageReserve } from './page-reserve.ts'

const BUFFER_BYTES = 1 << 20
const BUFFER_COUNT = 1024
/**
 * Source of a process that prints its port, then writes `BUFFER_COUNT` buffers to the first connection as
 * fast as it can.
 */
const TCP_SENDER_SCRIPT = `
const buffer = Buffer.alloc(${BUFFER_BYTES})
let left = ${BUFFER_COUNT}
const server = require('node:net').createServer((socket) => {
  const more = () => { while (left-- > 0) if (!socket.write(buffer)) return; socket.end() }
  socket.on('drain', more)
  more()
})
server.listen(0, '127.0.0.1', () => console.log(server.address().port))`

export type ThroughputLimit = {
  readonly operationName: string
  readonly megabytesPerSecond: number
  /** CPU seconds per 10^9 bytes. */
  readonly cpuSecondsPerGigabyte: number
}

/** Runs the measurements. `folder` is the download folder. */
export async function measureMachineLimits(folder: string): Promise<ThroughputLimit[]> {
  const buffer = Buffer.alloc(BUFFER_BYTES)
  const hashing = measureThroughput('SHA-1, one thread', () => {
    for (let i = 0; i < BUFFER_COUNT; i++) hash('sha1', buffer)
  })
  // Write twice and time the second write. It reuses recently freed pages, as the downloads do.
  let file = new PageReserve(folder, BUFFER_COUNT * BUFFER_BYTES)
  file.close()
  const writing = measureThroughput('writing a new file', () => {
    file = new PageReserve(folder, BUFFER_COUNT * BUFFER_BYTES)
  })
  file.close()
  return [hashing, writing, ...(await measureTcpThroughput())]
}

function measureThroughput(name: string, work: () => void): ThroughputLimit {
  const [from, before] = [performance.now(), process.cpuUsage()]
  work()
  const { user, system } = process.cpuUsage(before)
  return toThroughputLimit(name, performance.now() - from, (user + system) / 1e6)
}

const toThroughputLimit = (
  operationName: string,
  milliseconds: number,
  cpuSeconds: number,
): ThroughputLimit => {
  const bytes = BUFFER_BYTES * BUFFER_COUNT
  return {
    operationName,
    megabytesPerSecond: bytes / 1e3 / milliseconds,
    cpuSecondsPerGigabyte: (cpuSeconds * 1e9) / bytes,
  }
}

async function measureTcpThroughput(): Promise<ThroughputLimit[]> {
  const sender = spawn(process.execPath, ['-e', TCP_SENDER_SCRIPT], { stdio: ['ignore', 'pipe', 'inherit'] })
  try {
    const [port] = (await once(sender.stdout, 'data')) as [Buffer]
    const [from, before, senderCpuBefore] = [
      performance.now(),
      process.cpuUsage(),
      processCpuSeconds(sender.pid!),
    ]
    const buffer = Buffer.alloc(BUFFER_BYTES)
    const onread = { buffer, callback: () => true }
    await once(connect({ port: Number(port.toString()), host: '127.0.0.1', onread }), 'end')
    const milliseconds = performance.now() - from
    const { user, system } = process.cpuUsage(before)
    return [
      toThroughputLimit('TCP, receiver', milliseconds, (user + system) / 1e6),
      toThroughputLimit('TCP, sender', milliseconds, processCpuSeconds(sender.pid!) - senderCpuBefore),
    ]
  } finally {
    sender.kill('SIGKILL')
  }
}
