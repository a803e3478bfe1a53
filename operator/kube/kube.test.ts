// Tests that the end, failure or abort of a response stream is always detected. Otherwise a watch would hang
// forever.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer, get, type IncomingMessage, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { test } from 'node:test'
import { linesOf } from './kube.ts'

/** Opens a streaming HTTP response on loopback and returns its client and server sides. */
const stream = async (
  t: { after(end: () => void): void },
  signal?: AbortSignal,
): Promise<{ response: IncomingMessage; far: ServerResponse }> => {
  const server = createServer()
  server.listen(0, '127.0.0.1')
  await once(server, 'listening')
  t.after(() => {
    server.closeAllConnections()
    server.close()
  })
  const received = once(server, 'request')
  const request = get({
    port: (server.address() as AddressInfo).port,
    host: '127.0.0.1',
    ...(signal === undefined ? {} : { signal }),
  })
  request.on('error', () => {})
  const [, far] = (await received) as [IncomingMessage, ServerResponse]
  far.writeHead(200)
  far.flushHeaders()
  const [response] = (await once(request, 'response')) as [IncomingMessage]
  return { response, far }
}

test('lines are reassembled from arbitrary chunks, and a clean end resolves', async (t) => {
  const { response, far } = await stream(t)
  const lines: string[] = []
  const done = linesOf(response, (line) => lines.push(line))
  const bytes = Buffer.from('{"a":1}\n{"name":"größe"}\n\n{"b":2}\n')
  for (const byte of bytes) far.write(Buffer.from([byte]))
  far.end()
  await done
  assert.deepEqual(lines, ['{"a":1}', '{"name":"größe"}', '{"b":2}'])
})

test('a broken connection rejects with ApiError', async (t) => {
  const { response, far } = await stream(t)
  const lines: string[] = []
  const done = linesOf(response, (line) => lines.push(line))
  far.write('{"a":1}\n{"half')
  await once(response, 'data')
  far.socket!.destroy()
  await assert.rejects(done, { name: 'ApiError', code: 0 })
  assert.deepEqual(lines, ['{"a":1}'])
})

test('an aborted stream rejects with ApiError', async (t) => {
  const stop = new AbortController()
  const { response } = await stream(t, stop.signal)
  const done = linesOf(response, () => {})
  stop.abort()
  await assert.rejects(done, { name: 'ApiError', code: 0 })
})
