// Starts the replica thread and waits until the replica is a cluster member. Meanwhile the HTTP port and the
// control API report what startup is waiting for. There is no timeout, but a stop request aborts the wait.

import type { MessagePort } from 'node:worker_threads'
import type { Logger } from '@skep/cli/log.ts'
import type { AccessFiles } from '../../admin/access/lists.ts'
import type { TrackerConfig } from '../../config/types.ts'
import { openReplica, ReplicaFailed, type ReplicaHandle } from '../../replica/thread/handle.ts'
import type { ProducerBuffers } from '../../threads/producer.ts'
import { bootstrapSettingsOf, clusterOptionsOf, controlAddressOf, withStartupSignal } from '../components.ts'
import type { OpenControlListener } from '../listeners/control-listener.ts'
import { openStartupServer } from '../listeners/startup-server.ts'
import { openPeersFile } from './peers-file.ts'
import { openReplicaTls } from './replica-tls.ts'

export type MemberStartupOptions = {
  readonly config: TrackerConfig
  readonly hosts: readonly string[]
  readonly version: string
  readonly log: Logger
  readonly signal: AbortSignal
  readonly controlListener: OpenControlListener
  readonly control: SharedArrayBuffer
  readonly producers: readonly ProducerBuffers[]
  /** Message port to the WebSocket front end. */
  readonly relays: MessagePort
  /** Access lists, which are applied before any client is served. */
  readonly lists: AccessFiles
}

/**
 * Resolves once the replica is a member. `httpPort` is the port to listen on, which differs from the
 * configured one if that was 0. Rejects with ReplicaFailed or ListenError.
 */
export async function openMember(
  options: MemberStartupOptions,
): Promise<{ readonly replica: ReplicaHandle; readonly httpPort: number }> {
  const { config, hosts, version, log, controlListener, control, producers, relays } = options
  const { keys } = controlListener
  const seedAddresses = await openPeersFile(config.peersFile, options.signal)
  if (seedAddresses !== null) controlListener.watch(seedAddresses)
  const certificates = await openReplicaTls(config, options.signal)
  if (certificates !== null) controlListener.watch(certificates)
  controlListener.replicaTls = certificates
  certificates?.subscribe(() => {
    const until = new Date(certificates.expiresAt).toISOString()
    log.info({ expiresAt: until, authorities: certificates.authorities }, 'replica TLS certificate reloaded')
  })
  const startupServer = openStartupServer({
    hosts,
    port: config.httpPort,
    pendingReason: () => controlListener.pendingReason(),
    opened: (http) =>
      log.info({ http, control: controlListener.port }, `waiting: ${controlListener.pendingReason()}`),
  })
  const onStatus = (reason: string): void => {
    controlListener.setPendingReason(reason)
    if (reason !== '') log.info(reason)
  }
  const own = { version, controlAddress: controlAddressOf(config, controlListener.port), onStatus }
  const watched = { keys, seedAddresses, certificates }
  const cluster = clusterOptionsOf(config, keys.keys, seedAddresses?.value ?? null, certificates?.pem ?? null)
  const bootstrap = { bootstrapSettings: bootstrapSettingsOf(config), control, producers, relays, cluster }
  const until = AbortSignal.any([options.signal, controlListener.stopSignal])
  const opening = withStartupSignal(until, (signal) =>
    openReplica({ ...config, ...bootstrap, ...own, ...watched, signal }),
  ).then((opened) => withAccessLists(opened, options.lists, until))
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
async function withAccessLists(
  replica: ReplicaHandle,
  lists: AccessFiles,
  signal: AbortSignal,
): Promise<ReplicaHandle> {
  const failed = replica.failed.then((error) => {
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
export const ownMemberNumber = async ({ status }: Pick<ReplicaHandle, 'status'>): Promise<number> =>
  (await status()).members.find((m) => m.self)?.number ?? 0
