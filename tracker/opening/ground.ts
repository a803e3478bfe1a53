// What of a replica is there before it is a member, and stays while it is stopped to be started again: the
// data folder with the cluster's secret, TLS, the control API and the port of probes. Refuses: the log, the
// table and everything that answers clients.

import type { Logger } from '@skep/cli/log.ts'
import type { Setup } from '../config/changed.ts'
import type { XdpOffer } from '../start/engine.ts'
import { type OpenDoor, openDoor } from './door.ts'
import { openFolder } from './folder.ts'
import { type OpenHealth, openHealth } from './health.ts'
import { hostsOf } from './parts.ts'
import { openTls, type Tls } from './tls.ts'

export type RunOptions = {
  readonly setup: Setup
  readonly version: string
  readonly log: Logger
  /** Ends a start that still waits for other replicas. */
  readonly signal: AbortSignal
  /** Of `--udp-engine xdp`. */
  readonly xdp: XdpOffer | null
}

export type Ground = {
  readonly networkKey: Awaited<ReturnType<typeof openFolder>>
  readonly tls: Tls | null
  readonly door: OpenDoor
  readonly health: OpenHealth
  close(): Promise<void>
}

/** Rejects when a part cannot start; what had started is stopped first. */
export async function openGround(options: RunOptions): Promise<Ground> {
  const { setup, version, log, signal } = options
  const { config, sources } = setup
  const hosts = hostsOf(config, sources)
  const stops: (() => unknown)[] = []
  const close = async (): Promise<void> => {
    for (const each of stops.splice(0).reverse()) await each()
  }
  try {
    // The data folder, for this user alone, and in it the cluster's secret: nobody could ask without it.
    const networkKey = await openFolder(config, log, signal)
    stops.push(networkKey.stop)
    const tls = await openTls(config, log, signal)
    stops.push(() => tls?.certificate.stop())

    // The control API is there from now on, for whoever has the token: it can tell what is awaited. It goes
    // last, so that Stop itself is answered.
    const door = await openDoor(setup, version, networkKey.watched, tls, log)
    stops.push(() => door.close())

    // Probes have a port and a thread of their own: nothing that is done here keeps them waiting.
    const health = await openHealth(config, sources, hosts, () => ({
      live: door.live(),
      ready: door.ready(),
    }))
    stops.push(health.close)

    const native = await import('../native/give-back.ts').catch(() => null)
    if (native !== null) stops.push(native.giveBackMemory())
    return { networkKey, tls, door, health, close }
  } catch (error) {
    await close()
    throw error
  }
}
