// Authenticated client for the control API. It never retries a request that may have taken effect. During key
// rotation, a rejected token is retried with the next one. Client-streaming calls are sent only once, with
// the token that last worked. Leader-only calls are forwarded to the leader (leader.ts).

import { type Client, ConnectError, createClient, type Interceptor } from '@connectrpc/connect'
import { createConnectTransport } from '@connectrpc/connect-node'
import { Cluster } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { REJECTION_HEADER } from '@skep/wire/tracker/relay-headers.ts'
import { bearerInterceptor, type ClientTlsOptions, maySendToken } from './bearer.ts'
import { type FailoverOptions, failoverInterceptor } from './failover.ts'
import { leaderForwardingInterceptor } from './leader.ts'

export type ClusterClient = Client<typeof Cluster>

/** Gives a rejected streaming call its reason, instead of only the HTTP status. */
const rejectionInterceptor: Interceptor = (next) => (request) =>
  next(request).catch((error: unknown) => {
    const { code, metadata } = ConnectError.from(error)
    const reason = metadata.get(REJECTION_HEADER)
    throw reason === null ? error : new ConnectError(decodeURIComponent(reason), code, metadata)
  })

/**
 * Creates a client for a URL such as `http://127.0.0.1:8169`. `tokens` lists the active token first, and
 * `secure` holds the TLS trust options. Calls reject with `ConnectError`.
 */
export function clusterClient(
  url: string,
  tokens: readonly string[],
  secure: ClientTlsOptions | null = null,
  failover: FailoverOptions | null = null,
): ClusterClient {
  const getStatus = (at: string, timeoutMs: number) =>
    clusterClient(at, tokens, secure).status({}, { timeoutMs })
  const interceptors: Interceptor[] = [
    ...(failover === null ? [] : [failoverInterceptor(url, failover, getStatus)]),
    leaderForwardingInterceptor(
      () => client,
      (at) => maySendToken(at, secure),
    ),
    bearerInterceptor(tokens, secure),
    rejectionInterceptor,
  ]
  const client: ClusterClient = createClient(
    Cluster,
    // Compression would take most of the time of a backup.
    createConnectTransport({
      acceptCompression: [],
      baseUrl: url,
      httpVersion: '1.1',
      interceptors,
      nodeOptions: secure ?? {},
    }),
  )
  return client
}
