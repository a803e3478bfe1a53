// Floods a tracker with large HTTP scrapes. It runs as a separate process, so that it does not disturb the
// generator's timing. Each of 1,000 addresses has one connection with one request in flight. On SIGTERM it
// prints the number of responses.
//
// Usage: `node load/bench/flood/http.ts PORT REQUESTS_PER_SECOND`

import { connect, type Socket } from 'node:net'

const ADDRESSES = 1000
const SCRAPED = 60
const TICK_MS = 5

const [port, rate] = process.argv.slice(2).map(Number) as [number, number]
const hashes = Array.from(
  { length: SCRAPED },
  (_, i) => `info_hash=${`%${(i + 16).toString(16)}`.repeat(20)}`,
)
const request = `GET /scrape?${hashes.join('&')} HTTP/1.1\r\nHost: tracker\r\n\r\n`
const idle: Socket[] = []
let answered = 0

function open(n: number): void {
  const socket = connect({ port, host: '127.0.0.1', localAddress: `127.210.${n >> 8}.${n & 255 || 1}` })
  socket.on('connect', () => idle.push(socket))
  socket.on('data', () => {
    answered++
    idle.push(socket)
  })
  // Reconnect when the tracker closes the connection.
  socket.on('error', () => {})
  socket.on('close', () => setTimeout(open, 100, n))
}

for (let n = 0; n < ADDRESSES; n++) open(n)
const begin = performance.now()
let sent = 0
setInterval(() => {
  const due = ((performance.now() - begin) / 1000) * rate
  for (; sent < due && idle.length > 0; sent++) idle.pop()!.write(request)
  sent = Math.max(sent, due - rate / 10)
}, TICK_MS)
process.on('SIGTERM', () => {
  process.stdout.write(`${answered}\n`, () => process.exit(0))
})
