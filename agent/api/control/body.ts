// The small bodies of HTTP requests and responses, which are held in memory.

export type ControlHttpResponse = { readonly code: number; readonly text: string; readonly type?: string }

/** Returns the body, or null as soon as it exceeds `maxBytes`. Rejects if the stream fails or ends early. */
export async function readBody(stream: AsyncIterable<Buffer>, maxBytes: number): Promise<Buffer | null> {
  const chunks: Buffer[] = []
  let bytes = 0
  for await (const chunk of stream) {
    bytes += chunk.length
    if (bytes > maxBytes) return null
    chunks.push(chunk)
  }
  return Buffer.concat(chunks)
}
