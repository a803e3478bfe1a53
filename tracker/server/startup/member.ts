// Starts the replica thread and waits until the replica is a cluster member. Meanwhile the HTTP port and the
// control API report what startup is waiting for. There is no timeout, but a stop request aborts the wait.

import type { MessagePort } from 'node:worker_threads'
import type { Logger } from '@skep/cli/log.ts'
import type { AccessFileWatchers } from '../../admin/access/lists.ts'
import type { TrackerConfig } from '../../config/types.ts'
import { openReplica, ReplicaFailed, type ReplicaHandle } from '../../replica/thread/handle.ts'
import type { ShardFrontEnds } from '../../shard/forward/network.ts'
import { DEFAULT_SETTINGS } from '../../swarm/table/settings.ts'
import type { FrontEndRingBuffers } from '../../threads/producer.ts'
import { requestTimeoutMsOf } from '../../threads/timeouts.ts'
import {
  advertisedControlAddressOf,
  bootstrapSettingsOf,
  clusterOptionsOf,
  runAbortableDuringStartup,
} from '../components.ts'
import type { OpenControlListener } from '../listeners/control-listener.ts'
import { openStartupServer } from '../listeners/startup-server.ts'
import { openPeersFile } from './peers-file.ts'

export type MemberStartupOptions = {
  readonly config: TrackerConfig
  readonly hosts: readonly string[]
  readonly version: string
  readonly log: Logger
  readonly signal: AbortSignal
  readonly controlListener: OpenControlListener
  readonly servingStateBuffer: SharedArrayBuffer
  readonly frontEndRingBuffers: readonly FrontEndRingBuffers[]
  /** Message port to the WebSocket front end. */
  readonly webRtcSignalingPort: MessagePort
  readonly shardFrontEnds: ShardFrontEnds
  /** Access lists, which are applied before any client is served. */
  readonly accessFiles: AccessFileWatchers
}

/**
 * Resolves once the replica is a member. `httpPort` is the port to listen on, which differs from the
 * configured one if that was 0. Rejects with ReplicaFailed or ListenError.
 */
export async function startReplicaAndAwaitMembership(
  options: MemberStartupOptions,
): Promise<{ readonly replica: ReplicaHandle; readonly httpPort: number }> {
  const { config, hosts, version, log, controlListener } = options
  const { servingStateBuffer, frontEndRingBuffers, webRtcSignalingPort } = options
  const { watchedNetworkKeys } = controlListener
  const seedAddressUpdates = await openPeersFile(config.peersFile, options.signal)
  if (seedAddressUpdates !== null) controlListener.registerWatchedFile(seedAddressUpdates)
  const startupServer = openStartupServer({
    hosts,
    port: config.httpPort,
    describeStartupWait: () => controlListener.membershipPendingReason(),
    onListening: (http) =>
      log.info(
        { http, control: controlListener.port },
        `waiting: ${controlListener.membershipPendingReason()}`,
      ),
  })
  const onStatusMessage = (reason: string): void => {
    controlListener.setMembershipPendingReason(reason)
    if (reason !== '') log.info(reason)
  }
  const own = {
    requestTimeoutMs: requestTimeoutMsOf(config),
    softwareVersion: version,
    controlAddress: advertisedControlAddressOf(config, controlListener.port),
    onStatusMessage,
    onWarning: (message: string) => log.warn(message),
  }
  const watched = { networkKeyUpdates: watchedNetworkKeys, seedAddressUpdates }
  const cluster = clusterOptionsOf(config, watchedNetworkKeys.keys, seedAddressUpdates?.value ?? null)
  const bootstrap = {
    bootstrapSettings: { ...DEFAULT_SETTINGS, ...bootstrapSettingsOf(config) },
    servingStateBuffer,
    frontEndRingBuffers,
    webSocketRelayPort: webRtcSignalingPort,
    shardFrontEnds: options.shardFrontEnds,
    cluster,
  }
  const storage = {
    storesPeerDetails: config.peerDetails,
    snapshotThresholdLogBytes: config.snapshotLogBytes,
  }
  const until = AbortSignal.any([options.signal, controlListener.stopSignal])
  const opening = runAbortableDuringStartup(until, (signal) =>
    openReplica({ ...config, ...storage, ...bootstrap, ...own, ...watched, signal }),
  ).then((opened) => applyAccessListsOrStopReplica(opened, options.accessFiles, until))
  let boundPort = 0
  const replica = await Promise.race([opening, startupServer.failed]).finally(async () => {
    boundPort = await startupServer.close()
  })
  return { replica, httpPort: boundPort === 0 ? config.httpPort : boundPort }
}

/**
 * Returns the replica once the access lists are applied. Stops it and rejects if that fails or `signal`
 * aborts.
 */
async function applyAccessListsOrStopReplica(
  replica: ReplicaHandle,
  lists: AccessFileWatchers,
  signal: AbortSignal,
): Promise<ReplicaHandle> {
  const failed = replica.whenFailed.then((error) => {
    throw error
  })
  try {
    await Promise.race([lists.applyAndWatch(replica, signal), failed])
    if (signal.aborted) throw new ReplicaFailed('stopped', 'stopped during startup')
    return replica
  } catch (error) {
    await replica.stop({ purge: false })
    throw error
  }
}

/**
 * Returns this replica's member number, the short cluster-wide ID shown to users, or 0 if it is not known
 * yet.
 */
export const ownShortId = async ({ status }: Pick<ReplicaHandle, 'status'>): Promise<number> =>
  (await status()).members.find((m) => m.isLocalReplica)?.shortMemberId ?? 0
