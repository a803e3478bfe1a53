// What no client on this machine can go beyond: SHA-1, writing a file, and TCP between two processes of Node
// over loopback, each with what it costs. Refuses: to be a goal; it stands beside them.

import { spawn } from 'node:child_process'
import { hash } from 'node:crypto'
import { once } from 'node:events'
import { connect } from 'node:net'
import { processSeconds } from '../bench/process-cost.ts'
import { Ballast } from './ballast.ts'

const BUFFER_BYTES = 1 << 20
const BUFFERS = 1024
/** Says its port, then writes so many buffers to whoever connects, as fast as they are taken. */
const SENDER = `
const buffer = Buffer.alloc(${BUFFER_BYTES})
let left = ${BUFFERS}
const server = require('node:net').createServer((socket) => {
  const more = () => { while (left-- > 0) if (!socket.write(buffer)) return; socket.end() }
  socket.on('drain', more)
  more()
})
server.listen(0, '127.0.0.1', () => console.log(server.address().port))`

export type Limit = {
  readonly name: string
  readonly megabytesPerSecond: number
  /** Seconds for 10^9 bytes. */
  readonly cpu: number
}

/** `folder`: where downloads lie. */
export async function limits(folder: string): Promise<Limit[]> {
  const buffer = Buffer.alloc(BUFFER_BYTES)
  const hashing = timed('SHA-1, one thread', () => {
    for (let i = 0; i < BUFFERS; i++) hash('sha1', buffer)
  })
  // Twice: into pages that were in use a moment ago, as downloads get them.
  let file = new Ballast(folder, BUFFERS * BUFFER_BYTES)
  file.close()
  const writing = timed('writing a new file', () => {
    file = new Ballast(folder, BUFFERS * BUFFER_BYTES)
  })
  file.close()
  return [hashing, writing, ...(await tcp())]
}

function timed(name: string, work: () => void): Limit {
  const [from, before] = [performance.now(), process.cpuUsage()]
  work()
  const { user, system } = process.cpuUsage(before)
  return row(name, performance.now() - from, (user + system) / 1e6)
}

const row = (name: string, milliseconds: number, cpuSeconds: number): Limit => {
  const bytes = BUFFER_BYTES * BUFFERS
  return { name, megabytesPerSecond: bytes / 1e3 / milliseconds, cpu: (cpuSeconds * 1e9) / bytes }
}

async function tcp(): Promise<Limit[]> {
  const sender = spawn(process.execPath, ['-e', SENDER], { stdio: ['ignore', 'pipe', 'inherit'] })
  try {
    const [port] = (await once(sender.stdout, 'data')) as [Buffer]
    const [from, before, given] = [performance.now(), process.cpuUsage(), processSeconds(sender.pid!)]
    const buffer = Buffer.alloc(BUFFER_BYTES)
    const onread = { buffer, callback: () => true }
    await once(connect({ port: Number(port.toString()), host: '127.0.0.1', onread }), 'end')
    const milliseconds = performance.now() - from
    const { user, system } = process.cpuUsage(before)
    return [
      row('TCP, receiver', milliseconds, (user + system) / 1e6),
      row('TCP, sender', milliseconds, processSeconds(sender.pid!) - given),
    ]
  } finally {
    sender.kill('SIGKILL')
  }
}
