// Sets up `--udp-engine xdp` at the very start of the process, and then drops the capabilities that this
// needs (udp/xdp/capabilities.ts). If it fails, the tracker starts with regular sockets.

import { statSync } from 'node:fs'
import { originalUmask } from '@skep/cli/process-setup.ts'
import type { TrackerConfig } from '../../config/types.ts'
import type { XdpAttachment } from '../../frontend/udp/xdp/attach.ts'

/** The result of setting up AF_XDP: an attachment for one start of the UDP workers, or an error. */
export class XdpSetup {
  /** Why AF_XDP is unavailable. */
  unavailableReason: string
  private attachment: XdpAttachment | null

  constructor(attachment: XdpAttachment | null, error: string) {
    this.attachment = attachment
    this.unavailableReason = error
  }

  /**
   * Returns the XDP attachment on the first call and null afterwards. It cannot be reused, because its
   * sockets close when the workers stop. The process cannot reopen them: it drops the required Linux
   * capabilities at startup.
   */
  takeAttachment(): XdpAttachment | null {
    const { attachment } = this
    this.attachment = null
    if (attachment !== null)
      this.unavailableReason =
        'the replica was restarted from standby, and only a new process has the required capabilities'
    return attachment
  }
}

/** Returns the AF_XDP setup, or null if AF_XDP was not requested. May replace this process with exec. */
export async function setUpXdp(
  config: TrackerConfig,
  file: string | null,
  signal: AbortSignal,
): Promise<XdpSetup | null> {
  if (config.udpEngine !== 'xdp') return null
  try {
    const { attachDropCapsAndReexec, inheritedAttachment } = await import(
      '../../frontend/udp/xdp/capabilities.ts'
    )
    const attachment = inheritedAttachment(process.env)
    if (attachment !== null) return new XdpSetup(attachment, '')
    if (process.connected)
      throw new Error(
        'the process cannot re-execute itself, because its parent is connected through an IPC channel',
      )
    if (file !== null && !statSync(file).isFile())
      throw new Error(
        `${file} is not a regular file, so it cannot be read again after the process re-executes itself`,
      )
    // Restore the user's umask, which the re-executed process reads before it sets its own.
    const previousUmask = process.umask(originalUmask)
    await attachDropCapsAndReexec(config.udpInterface!, config.udpPort, signal).finally(() =>
      process.umask(previousUmask),
    )
    return null
  } catch (error) {
    return new XdpSetup(null, (error as Error).message)
  }
}
