// Opens the HTTP port and wires up its services: publishing through the Raft log, the swarm listing thread,
// token permissions, and the WebSocket front end for browsers. The HTTP and WebSocket front ends stop
// together. A failure of the listing thread does not stop the replica.

import type { MessagePort } from 'node:worker_threads'
import type { Logger } from '@skep/cli/log.ts'
import { formatEndpoint } from '@skep/cli/options/values.ts'
import type { Tokens } from '../../admin/auth/tokens.ts'
import type { WatchedKeys } from '../../admin/keys/network-key.ts'
import type { TrackerConfig } from '../../config/types.ts'
import { type HttpFrontEnd, type HttpOptions, startHttp } from '../../frontend/http/server.ts'
import { startListing } from '../../frontend/listing/start.ts'
import type { NamedPeers } from '../../frontend/rpc/peer-names.ts'
import type { RpcPermission } from '../../frontend/rpc/permissions.ts'
import { trackerRpc } from '../../frontend/rpc/tracker-service.ts'
import { startWebFrontEnd } from '../../frontend/ws/front-end.ts'
import type { ReplicaHandle } from '../../replica/thread/handle.ts'
import type { ProducerBuffers } from '../../threads/producer.ts'
import { ApiAuthenticator } from './api-auth.ts'
import { ControlRelay, type ControlRelayOptions } from './control-relay.ts'
import type { Tls } from './tls.ts'
import { webUiFile } from './web-ui.ts'

type Options = Omit<HttpOptions, 'rpc' | 'app' | 'webSockets' | 'tls'> & {
  readonly named: NamedPeers
  readonly tls: Tls | null
  readonly controlHost: string
  readonly log: Logger
  /** Ring buffers that carry browser peers' changes to the replica thread. */
  readonly web: ProducerBuffers
  readonly relayAgents: TrackerConfig['relayAgents']
  readonly relays: MessagePort
}

/** `webCounters` returns the WebSocket front end's counters. */
type HttpPort = HttpFrontEnd & { warnings(): string[]; webCounters(): Record<string, number> }

type ControlAccess = {
  readonly keys: WatchedKeys
  readonly tokens: Pick<Tokens, 'authenticate'>
  /** Port of the control API. */
  readonly port: number
}

export type Member = Awaited<ReturnType<ControlRelayOptions['members']>>[number]

/** Creates the token permission check and the relay from the HTTP port to the control API of any member. */
export function createControlRelay(
  { tls, controlHost }: Pick<Options, 'tls' | 'controlHost'>,
  { keys, tokens, port }: ControlAccess,
  members: () => Promise<readonly Member[]>,
) {
  const authenticator = new ApiAuthenticator(keys, tokens)
  const permissionOf = (authorization: string, address: string): RpcPermission =>
    authenticator.permissionOf(authorization, address)
  const relay = new ControlRelay({
    tokens,
    permissionOf,
    certificate: tls?.certificate ?? null,
    members,
    localEndpoint: formatEndpoint({ host: localAddressOf(controlHost), port }),
  })
  return { relay, permissionOf, warnings: () => authenticator.warnings() }
}

/** Starts the HTTP and WebSocket front ends. Rejects with the same errors as `startHttp`. */
export async function openHttp(
  { log, ...options }: Options,
  controlAccess: ControlAccess,
  replica: ReplicaHandle,
): Promise<HttpPort> {
  const { relay, permissionOf, warnings } = createControlRelay(
    options,
    controlAccess,
    async () => (await replica.status()).members,
  )
  const listing = startListing(replica.store, (error) =>
    log.error({ err: error }, 'the swarm listing thread failed; the next listing request restarts it'),
  )
  const web = await startWebFrontEnd({ ...options, producer: options.web })
  const http = await startHttp({
    ...options,
    rpc: trackerRpc({
      publish: replica.publish,
      list: (request) => listing.call(request),
      controlApi: (request) => relay.call(request),
      permissionOf,
      peerNames: options.named,
    }),
    app: webUiFile,
    webSockets: web.upgrade,
  })
  return {
    port: http.port,
    hosts: http.hosts,
    failed: http.failed,
    counters: () => http.counters(),
    webCounters: () => web.counters(),
    warnings,
    stop: async () => {
      await web.stop()
      await listing.finish()
      await http.stop()
      await listing.stop()
      relay.stop()
    },
  }
}

/** Returns the local address at which a server bound to `host` can be reached. */
const localAddressOf = (host: string): string =>
  host === '0.0.0.0' ? '127.0.0.1' : host === '::' ? '::1' : host
