// Process exit that does not wait for a hung file system.

import { hasNativeCalls } from '@skep/native/koffi.ts'
import { exitNow, killAfterSeconds } from '@skep/native/process.ts'
import { printErrorLines } from '@skep/runtime/errors.ts'
import { IO } from '@skep/runtime/exit-codes.ts'
import { countHungReads } from '@skep/runtime/files/settled-file.ts'
import type { Logger } from '@skep/runtime/log.ts'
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

/** Ends the process if it still runs after `seconds`. That is as safe as a crash: synced data is kept. */
export function setExitDeadline(seconds: number, log: Logger): void {
  // The timer cannot run while this thread is blocked, as in a normal exit that waits for the disk.
  // Linux ignores the alarm for PID 1, so in a container the runtime's grace period covers that case.
  if (hasNativeCalls()) killAfterSeconds(seconds + 3)
  setTimeout(async () => {
    log.fatal(`the replica did not stop within ${seconds} s, so it exits now; check whether its disk hangs`)
    await flushOutput()
    if (hasNativeCalls()) exitNow(IO)
    process.kill(process.pid, 'SIGKILL')
  }, seconds * 1000).unref()
}
