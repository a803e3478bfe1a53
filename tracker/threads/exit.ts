// Process exit that does not wait for reads on a hung file system.

import { countHungReads } from '@skep/runtime/files/settled-file.ts'
import { flushOutput } from '@skep/runtime/process-setup.ts'

/**
 * Returns `code` for a normal exit. If a file read is hung, flushes the output and exits immediately instead,
 * because a normal exit would wait for the blocked thread.
 */
export async function forceExitIfFileReadHangs(code: number): Promise<number> {
  if (countHungReads() === 0) return code
  await flushOutput()
  const { exitNow } = await import('./libc.ts')
  return exitNow(code)
}
