// Sets up `--udp-engine xdp` at the very start of the process, and then drops the capabilities that this
// needs (udp/xdp/rights.ts). If it fails, the tracker starts with regular sockets.

import { statSync } from 'node:fs'
import { usersUmask } from '@skep/cli/process-setup.ts'
import type { TrackerConfig } from '../../config/types.ts'
import type { XdpAttachment } from '../../frontend/udp/xdp/attach.ts'

/** An attached AF_XDP interface that can be taken once. */
export class XdpOffer {
  /** Why AF_XDP is unavailable. */
  why: string
  private place: XdpAttachment | null

  constructor(place: XdpAttachment | null, why: string) {
    this.place = place
    this.why = why
  }

  /**
   * Returns the attachment on the first call and null afterwards. Its sockets close with the workers, and
   * reopening them would need the dropped capabilities.
   */
  take(): XdpAttachment | null {
    const { place } = this
    this.place = null
    if (place !== null) this.why = 'the replica was restarted from standby, and only a new process has the required capabilities'
    return place
  }
}

/** Returns the AF_XDP offer, or null if AF_XDP was not requested. May replace this process with exec. */
export async function offerXdp(
  config: TrackerConfig,
  file: string | null,
  signal: AbortSignal,
): Promise<XdpOffer | null> {
  if (config.udpEngine !== 'xdp') return null
  try {
    const { becomeWithout, handedPlace } = await import('../../frontend/udp/xdp/capabilities.ts')
    const place = handedPlace(process.env)
    if (place !== null) return new XdpOffer(place, '')
    if (process.connected) throw new Error('the process cannot re-execute itself, because its parent is connected through an IPC channel')
    if (file !== null && !statSync(file).isFile()) throw new Error(`${file} is not a regular file, so it cannot be read again after the process re-executes itself`)
    // Restore the user's umask, which the re-executed process reads before it sets its own.
    const ours = process.umask(usersUmask)
    await becomeWithout(config.udpInterface!, config.udpPort, signal).finally(() => process.umask(ours))
    return null
  } catch (error) {
    return new XdpOffer(null, (error as Error).message)
  }
}
