// Authenticated client for the control API. It never retries a request that may have taken effect. During key
// rotation, a rejected token is retried with the next one. Client-streaming calls are sent only once, with
// the token that last worked. Leader-only calls are forwarded to the leader (leader.ts).

import type { AgentOptions } from 'node:https'
import { type Client, Code, ConnectError, createClient, type Interceptor } from '@connectrpc/connect'
import { createConnectTransport } from '@connectrpc/connect-node'
import { Cluster } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { type FailoverOptions, failoverInterceptor } from './failover.ts'
import { leaderForwardingInterceptor } from './leader.ts'

export type ClusterClient = Client<typeof Cluster>

/**
 * Creates a client for a URL such as `http://127.0.0.1:8169`. `tokens` lists the active token first, and
 * `secure` holds the TLS trust options. Calls reject with `ConnectError`.
 */
export function clusterClient(
  url: string,
  tokens: readonly string[],
  secure: AgentOptions | null = null,
  failover: FailoverOptions | null = null,
): ClusterClient {
  const getStatus = (at: string, timeoutMs: number) =>
    clusterClient(at, tokens, secure).status({}, { timeoutMs })
  const interceptors: Interceptor[] = [
    ...(failover === null ? [] : [failoverInterceptor(url, failover, getStatus)]),
    leaderForwardingInterceptor(() => client),
    bearerInterceptor(tokens),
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

/**
 * Returns an interceptor that adds a bearer token. If the token is rejected, it tries the next one and keeps
 * using the one that works.
 */
export function bearerInterceptor(tokens: readonly string[]): Interceptor {
  let activeIndex = 0
  return (next) => async (request) => {
    if (request.method.methodKind === 'client_streaming') {
      request.header.set('authorization', `Bearer ${tokens[activeIndex] ?? ''}`)
      return await next(request)
    }
    const messages = request.stream ? await Array.fromAsync(request.message) : []
    for (let tried = 1; ; tried++) {
      request.header.set('authorization', `Bearer ${tokens[activeIndex] ?? ''}`)
      try {
        return await next(request.stream ? { ...request, message: toAsyncGenerator(messages) } : request)
      } catch (error) {
        const isTokenRejected = error instanceof ConnectError && error.code === Code.Unauthenticated
        if (!isTokenRejected || tried >= tokens.length) throw error
        activeIndex = (activeIndex + 1) % tokens.length
      }
    }
  }
}

async function* toAsyncGenerator<T>(messages: readonly T[]): AsyncGenerator<T> {
  yield* messages
}
