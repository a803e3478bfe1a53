// Downloads a whole file in chunks over the control connection, for agents reached through the relay. Chunks
// are kept as Blobs, which browsers store outside the JavaScript heap.

import type { FileChunk } from '@skep/wire/agent/control.ts'
import { formatBytes as sizeOf } from '../model/format.ts'
import { lazyMessages } from './lazy-messages.ts'
import { send } from './outbox.ts'
import { language } from './preferences.ts'

/**
 * Maximum file size in bytes. The browser holds the whole file until it is complete, and phones have little
 * space.
 */
const MAX_FILE_BYTES = 1e9
/** Number of concurrent chunk requests, to hide the relay's latency. */
const CONCURRENT_READS = 4

type DownloadRequest = {
  readonly torrent: string
  readonly file: number
  /** Reports progress from 0 to 1. */
  readonly onProgress: (share: number) => void
  readonly signal: AbortSignal
}

/**
 * Resolves to the file, or to null if `signal` aborts. Rejects if the agent rejects a read or the file is too
 * large.
 */
export async function downloadFile({
  torrent,
  file,
  onProgress,
  signal,
}: DownloadRequest): Promise<Blob | null> {
  const readChunk = async (from: number): Promise<FileChunk> =>
    (await send({ command: 'read', torrent, file, from })) as FileChunk
  const first = await readChunk(0)
  const { sizeBytes, type } = first
  if (sizeBytes > MAX_FILE_BYTES)
    throw new Error(lazyMessages.value.tooLarge(sizeOf(MAX_FILE_BYTES, language.value)))
  const parts = [chunkToBlob(first)]
  const step = parts[0]!.size
  let receivedBytes = step
  let next = 1
  const fetchSome = async (): Promise<void> => {
    while (next * step < sizeBytes && !signal.aborted) {
      const at = next++
      const part = chunkToBlob(await readChunk(at * step))
      parts[at] = part
      receivedBytes += part.size
      onProgress(receivedBytes / sizeBytes)
    }
  }
  if (step > 0) await Promise.all(Array.from({ length: CONCURRENT_READS }, fetchSome))
  return signal.aborted ? null : new Blob(parts, { type })
}

const chunkToBlob = ({ bytes }: FileChunk): Blob =>
  new Blob([Uint8Array.from(atob(bytes), (character) => character.charCodeAt(0))])
