// Reads a small HTTP request body into memory.

import type { IncomingMessage } from 'node:http'

/** Returns the body, or null as soon as it exceeds `maxBytes`. Rejects if the client disconnects early. */
export async function readRequestBody(request: IncomingMessage, maxBytes: number): Promise<Buffer | null> {
  const chunks: Buffer[] = []
  let bytes = 0
  for await (const chunk of request as AsyncIterable<Buffer>) {
    bytes += chunk.length
    if (bytes > maxBytes) return null
    chunks.push(chunk)
  }
  return Buffer.concat(chunks)
}
