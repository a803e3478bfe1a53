// Floods a tracker with large HTTP scrapes. It runs as a separate process, so that it does not disturb the
// generator's timing. Each of 1,000 addresses has one connection with one request in flight. On SIGTERM it
// prints the number of responses.
//
// Usage: `node flood-http.ts PORT REQUESTS_PER_SECOND`

import { connect, type Socket } from 'node:net'

const ADDRESS_COUNT = 1000
const HASHES_PER_SCRAPE = 60
const TICK_MS = 5

const [port, rate] = process.argv.slice(2).map(Number) as [number, number]
const infoHashParameters = Array.from(
  { length: HASHES_PER_SCRAPE },
  (_, i) => `info_hash=${`%${(i + 16).toString(16)}`.repeat(20)}`,
)
const scrapeRequest = `GET /scrape?${infoHashParameters.join('&')} HTTP/1.1\r\nHost: tracker\r\n\r\n`
const idleSockets: Socket[] = []
let responseCount = 0

function openConnection(n: number): void {
  const socket = connect({ port, host: '127.0.0.1', localAddress: `127.210.${n >> 8}.${n & 255 || 1}` })
  socket.on('connect', () => idleSockets.push(socket))
  socket.on('data', () => {
    responseCount++
    idleSockets.push(socket)
  })
  // Reconnect when the tracker closes the connection.
  socket.on('error', () => {})
  socket.on('close', () => setTimeout(openConnection, 100, n))
}

for (let n = 0; n < ADDRESS_COUNT; n++) openConnection(n)
const startedAtMs = performance.now()
let sentCount = 0
setInterval(() => {
  const due = ((performance.now() - startedAtMs) / 1000) * rate
  for (; sentCount < due && idleSockets.length > 0; sentCount++) idleSockets.pop()!.write(scrapeRequest)
  sentCount = Math.max(sentCount, due - rate / 10)
}, TICK_MS)
process.on('SIGTERM', () => {
  process.stdout.write(`${responseCount}\n`, () => process.exit(0))
})
