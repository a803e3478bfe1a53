// Standby mode: the HTTP port of a replica that was stopped and can be started again. It serves the web UI,
// relayed control API calls and health probes, and responds to announces with an error. The swarm table is
// replaced by an empty placeholder.

import type { LifecycleRequest } from '../../admin/control/cluster.ts'
import { errorCallResponse } from '../../frontend/http/common/messages.ts'
import { type HttpFrontEnd, startHttp } from '../../frontend/http/server.ts'
import { trackerRpc } from '../../frontend/rpc/tracker-service.ts'
import { allocate, limitsFor } from '../../swarm/table/layout.ts'
import { producerBuffers } from '../../threads/producer.ts'
import { Control, controlBuffer, STOPPING } from '../../threads/state.ts'
import { httpLimitsOf } from '../components.ts'
import { createControlRelay, type Member } from '../listeners/http.ts'
import { webUiFile } from '../listeners/web-ui.ts'
import type { BaseServices, RunOptions } from './base-services.ts'

/** Size of the empty swarm table that the HTTP server requires in standby, when it serves no announces. */
const PLACEHOLDER_TABLE_BYTES = 1024 * 1024
/** Capacity of the ring buffers that the HTTP server requires in standby. They stay empty. */
const PLACEHOLDER_RING_CAPACITY = 64

/** The replica's state at the time it stopped. */
type LastRunState = {
  readonly members: readonly Member[]
  /** The bound UDP and HTTP ports. A port that was configured as 0 keeps its number across the restart. */
  readonly udpPort: number
  readonly httpPort: number
  /**
   * The addresses that the HTTP port was bound to. Other configured addresses may not exist on this machine.
   */
  readonly hosts: readonly string[]
}

/** A replica in standby. `T` is the type of a running replica. */
export type StandbyReplica<T> = {
  readonly lifecycleRequested: Promise<LifecycleRequest>
  /** Resolves if the standby HTTP server or the health listener fails. */
  readonly failed: Promise<Error>
  /** Starts the replica with the current configuration. On failure, rejects and stays in standby. */
  start(): Promise<T>
  stop(): Promise<void>
}

export async function enterStandby<T>(
  baseServices: BaseServices,
  options: RunOptions,
  lastRun: LastRunState,
  start: () => Promise<T>,
): Promise<StandbyReplica<T>> {
  const { controlListener, health } = baseServices
  controlListener.enterStandby('')
  let standbyHttp = await openStandbyHttp(baseServices, options, lastRun)
  return {
    get lifecycleRequested() {
      return controlListener.lifecycleRequested
    },
    get failed() {
      return Promise.race([standbyHttp.failed, health.failed])
    },
    async start() {
      await standbyHttp.stop()
      options.setup.pinPorts(lastRun)
      try {
        return await start()
      } catch (error) {
        controlListener.enterStandby((error as Error).message)
        standbyHttp = await openStandbyHttp(baseServices, options, lastRun)
        throw error
      }
    },
    async stop() {
      await standbyHttp.stop()
      await baseServices.close()
    },
  }
}

/** Starts the standby HTTP server. Rejects with ListenError. */
async function openStandbyHttp(
  { controlListener, tls }: BaseServices,
  { setup, version, log }: RunOptions,
  { members, httpPort: port, hosts }: LastRunState,
): Promise<Pick<HttpFrontEnd, 'failed' | 'stop'>> {
  const { config } = setup
  const control = controlBuffer()
  new Control(control).setState(STOPPING)
  const { relay, permissionOf } = createControlRelay({ ...config, tls }, controlListener, async () => members)
  const http = await startHttp({
    ...config,
    ...httpLimitsOf(config),
    hosts,
    port,
    udpPort: 0,
    version,
    tls,
    control,
    store: allocate(limitsFor(PLACEHOLDER_TABLE_BYTES, false), true),
    producer: producerBuffers(PLACEHOLDER_RING_CAPACITY, PLACEHOLDER_RING_CAPACITY),
    rpc: trackerRpc({
      publish: async () => 'refused',
      list: async () => errorCallResponse(503, 'unavailable', controlListener.pendingReason()),
      controlApi: (request) => relay.call(request),
      permissionOf,
    }),
    app: webUiFile,
    stats: () => ({}),
    metricsText: async () => '',
    ready: () => controlListener.ready(),
    live: () => controlListener.live(),
    onError: (err) => log.error({ err }, 'an HTTP request failed'),
  })
  const stop = async (): Promise<void> => {
    await http.stop()
    relay.stop()
  }
  return { failed: http.failed, stop }
}
