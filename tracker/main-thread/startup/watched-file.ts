// Opens a file that a replica needs at startup and reloads later.

import { SettledFile } from '@skep/runtime/files/settled-file.ts'
import { WatchedFile } from '@skep/runtime/files/watched-file.ts'
import { ReplicaFailed } from '../../replica-thread/handle.ts'

/**
 * Reads a file and watches it for changes. `label` starts the error messages. Rejects with ReplicaFailed if
 * the file is unreadable or `parse` throws.
 */
export async function openWatchedFile<T>(
  label: string,
  path: string,
  maxBytes: number,
  parse: (text: string) => T | Promise<T>,
  signal: AbortSignal,
): Promise<WatchedFile<T>> {
  const found = await new SettledFile(path, maxBytes).readWhenSettled(signal)
  if (found.kind === 'error') throw new ReplicaFailed('refused', `${label} ${path}: ${found.error}`)
  if (found.kind !== 'text') throw new ReplicaFailed('stopped', 'stopped during startup')
  try {
    const value = await parse(found.text)
    return new WatchedFile({ label, paths: [path], maxBytes, parse, value, stamps: [found.stamp] })
  } catch (error) {
    throw new ReplicaFailed('refused', (error as Error).message)
  }
}
