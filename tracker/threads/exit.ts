// Process exit that does not wait for reads on a hung file system.

import { hasNativeCalls } from '@skep/native/koffi.ts'
import { exitNow } from '@skep/native/process.ts'
import { printErrorLines } from '@skep/runtime/errors.ts'
import { countHungReads } from '@skep/runtime/files/settled-file.ts'
import { flushOutput } from '@skep/runtime/process-setup.ts'

/**
 * Returns `code` for a normal exit. If a file read is hung, flushes the output and exits immediately instead,
 * because a normal exit would wait for the blocked thread. Without native calls, it says so and returns.
 */
export async function forceExitIfFileReadHangs(code: number): Promise<number> {
  if (countHungReads() === 0) return code
  await flushOutput()
  if (hasNativeCalls()) exitNow(code)
  printErrorLines('waiting for a file read that hangs; send SIGKILL to exit now')
  return code
}
