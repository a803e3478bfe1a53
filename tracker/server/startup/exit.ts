// Process exit that does not wait for reads on a hung file system.

import { flushOutput } from '@skep/cli/process-setup.ts'
import { hungReads } from '@skep/cli/files/settled-file.ts'

/**
 * Returns `code` for a normal exit. If a file read is hung, flushes the output and exits immediately instead,
 * because a normal exit would wait for the blocked thread.
 */
export async function exitIfReadsHang(code: number): Promise<number> {
  if (hungReads() === 0) return code
  await flushOutput()
  const { exitNow } = await import('../../native/libc.ts')
  return exitNow(code)
}
