// A load driver for HTTP and HTTPS, with one request in flight per connection.

import { execFileSync } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { connect } from 'node:net'
import { join } from 'node:path'
import { connect as connectTls } from 'node:tls'

export const CONNECTION_COUNT = 32
const RESPONSE_TIMEOUT_MS = 60_000

/**
 * How a client uses a connection: for many requests, for one with `Connection: close` like libtorrent, or for
 * one without that header like rTorrent.
 */
export type ConnectionUse = 'keep-alive' | 'close' | 'disconnect'
export type HttpTarget = { readonly port: number; readonly usesTls: boolean; readonly use: ConnectionUse }

/** Returns a function that yields the items in a scattered order for `seconds`, and then null. */
export function iterateScattered<T>(items: readonly T[], seconds: number): () => T | null {
  const endMs = performance.now() + seconds * 1000
  let n = 0
  return () => (performance.now() > endMs ? null : items[(n++ * 7919) % items.length]!)
}

/**
 * Requests the paths from `next` until it returns null, and returns the number of responses. Rejects if a
 * connection fails or a status is not 200.
 */
export async function sendRequests(
  { port, usesTls, use }: HttpTarget,
  next: () => string | null,
  onBody?: (body: Buffer) => void,
): Promise<number> {
  const headers = `Host: 127.0.0.1\r\n${use === 'close' ? 'Connection: close\r\n' : ''}`
  // The certificate is not verified, because only the server's cost is measured.
  const options = { port, host: '127.0.0.1', rejectUnauthorized: false }
  let responses = 0
  const useConnection = (firstPath: string) =>
    new Promise((resolve, reject) => {
      const socket = usesTls ? connectTls(options) : connect(options)
      const send = (path: string | null) =>
        path === null ? socket.destroy() : socket.write(`GET ${path} HTTP/1.1\r\n${headers}\r\n`, 'latin1')
      let received: Buffer | null = null
      socket.setNoDelay().on('error', reject).on('close', resolve)
      socket.setTimeout(RESPONSE_TIMEOUT_MS, () => socket.destroy(new Error('a request got no response')))
      socket.on('data', (chunk: Buffer) => {
        received = received === null ? chunk : Buffer.concat([received, chunk])
        const headBytes = received.indexOf('\r\n\r\n')
        if (headBytes < 0) return
        const [head, body] = [received.toString('latin1', 0, headBytes), received.subarray(headBytes + 4)]
        if (body.length < Number(/content-length: *(\d+)/i.exec(head)?.[1])) return
        if (!head.startsWith('HTTP/1.1 200 ')) return void socket.destroy(new Error(head))
        received = null
        responses++
        onBody?.(body)
        send(use === 'keep-alive' ? next() : null)
      })
      send(firstPath)
    })
  const runClient = async (): Promise<void> => {
    for (let path = next(); path !== null; path = next()) await useConnection(path)
  }
  await Promise.all(Array.from({ length: CONNECTION_COUNT }, runClient))
  return responses
}

const WRK_SCRIPT = String.raw`local requests = {}
for path in io.lines('paths') do
  requests[#requests + 1] = 'GET ' .. path .. ' HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n'
end
local n = 0
function request() n = n + 1; return requests[1 + (n * 7919) % #requests] end`

/**
 * Requests the paths with keep-alive from wrk, which can saturate faster servers. Returns the response count.
 */
export function runWrk(port: number, paths: readonly string[], seconds: number, cwd: string): number {
  writeFileSync(join(cwd, 'paths'), paths.join('\n'))
  writeFileSync(join(cwd, 'wrk.lua'), WRK_SCRIPT)
  const args = ['-t1', `-c${CONNECTION_COUNT}`, `-d${seconds}`, '-swrk.lua', `http://127.0.0.1:${port}`]
  const output = execFileSync('wrk', args, { cwd, encoding: 'utf8' })
  if (/Socket errors|Non-2xx/.test(output)) throw new Error(`wrk reported errors: ${output}`)
  return Number(/(\d+) requests in/.exec(output)![1])
}
