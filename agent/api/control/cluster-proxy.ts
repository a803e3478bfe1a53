// Proxies the web UI's cluster API calls to the tracker cluster that runs alongside this agent, adding the
// agent's cluster token. A call is retried on the next replica only if no connection was established, because
// a replica that received the call may already have executed it. The web UI's polls are the
// exception: they move on from a frozen replica, which would otherwise hide its own fault for seconds.

import { request as ask, type ClientRequest, type IncomingMessage, type ServerResponse } from 'node:http'
import { pipeline } from 'node:stream/promises'
import { MEMBER_HEADER } from '@skep/wire/tracker/relay-headers.ts'
import { readBody } from './body.ts'

/**
 * Paths that are proxied: the Cluster service and the swarm listings. `AddToken` is excluded, because a
 * device could use a cluster token to keep its access after being revoked here.
 */
const PROXIED_PATH_PATTERN =
  /^\/skep\.(cluster\.v1\.Cluster\/(?!AddToken$)\w+|tracker\.v1\.Tracker\/(List|Watch)Swarms)$/
const MAX_REQUEST_BYTES = 16 * 1024
const FORWARDED_REQUEST_HEADERS = [
  'content-type',
  'accept',
  'connect-protocol-version',
  'connect-timeout-ms',
  MEMBER_HEADER,
]
/** Response timeout in milliseconds. A suspended replica accepts connections but never responds. */
const RESPONSE_TIMEOUT_MS = 15_000
/** The calls that the web UI repeats every second. They change nothing. */
const POLL_PATH_PATTERN = /\/(Status|ListShards|Events)$/
/** A replica counts as frozen if its own status takes this long. Other polls may wait for other replicas. */
const FROZEN_AFTER_MS = 700

export function isClusterApiPath(path: string): boolean {
  return PROXIED_PATH_PATTERN.test(path)
}

export class ClusterProxy {
  private readonly replicaOrigins: readonly string[]
  private readonly clusterToken: string
  /** Index of the replica to try first, normally the last one that responded. */
  private preferredReplicaIndex = 0
  /** Aborts the polls that wait for the preferred replica. */
  private waitingPolls = new AbortController()

  /** `origins` are the replicas' HTTP origins, such as `http://127.0.0.1:8168`. */
  constructor(origins: readonly string[], token: string) {
    this.replicaOrigins = origins
    this.clusterToken = token
  }

  async proxyCall(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const body = await readBody(request, MAX_REQUEST_BYTES)
    if (body === null)
      return sendConnectError(response, 413, 'resource_exhausted', 'the request body is too large')
    const clientClosed = new AbortController()
    response.once('close', () => clientClosed.abort())
    const { replicaOrigins, preferredReplicaIndex } = this
    const isRepeatable = POLL_PATH_PATTERN.test(request.url!) && replicaOrigins.length > 1
    // A poll finally returns to the first replica, which may be slow and the only one that runs.
    for (let tried = 0; tried < replicaOrigins.length + Number(isRepeatable); tried++) {
      const at = (preferredReplicaIndex + tried) % replicaOrigins.length
      const upstreamResponse = await (isRepeatable && tried === 0
        ? this.pollPreferredReplica(request, body, clientClosed.signal)
        : this.callReplica(replicaOrigins[at]!, request, body, clientClosed.signal))
      if (upstreamResponse === null) continue
      // If this replica failed, later calls try the next one first, even if this client has left. A call that
      // names a member proves nothing, because that member may be the one that failed.
      const hasFailed = upstreamResponse === 'no-response' || upstreamResponse.statusCode === 503
      if (!request.headers[MEMBER_HEADER] && this.preferredReplicaIndex === preferredReplicaIndex)
        this.preferredReplicaIndex = (at + Number(hasFailed)) % replicaOrigins.length
      if (clientClosed.signal.aborted) return
      if (upstreamResponse === 'no-response')
        return sendConnectError(response, 504, 'deadline_exceeded', 'the tracker did not respond in time')
      const { 'content-type': type = 'application/json' } = upstreamResponse.headers
      response.writeHead(upstreamResponse.statusCode ?? 502, {
        'content-type': type,
        'cache-control': 'no-store',
      })
      await pipeline(upstreamResponse, response).catch(() => response.destroy())
      return
    }
    sendConnectError(response, 503, 'unavailable', 'the local tracker cluster is unreachable')
  }

  /** Like `callReplica`, but also resolves to null if the replica turns out to be frozen. */
  private async pollPreferredReplica(request: IncomingMessage, body: Buffer, clientClosed: AbortSignal) {
    const { replicaOrigins, preferredReplicaIndex: at, waitingPolls } = this
    const moveOn = (): void => {
      if (waitingPolls !== this.waitingPolls) return
      this.preferredReplicaIndex = (at + 1) % replicaOrigins.length
      this.waitingPolls = new AbortController()
      waitingPolls.abort()
    }
    const isOwnStatus = request.url!.endsWith('/Status') && !request.headers[MEMBER_HEADER]
    const timer = isOwnStatus ? setTimeout(moveOn, FROZEN_AFTER_MS) : undefined
    const signal = AbortSignal.any([clientClosed, waitingPolls.signal])
    const result = await this.callReplica(replicaOrigins[at]!, request, body, signal)
    clearTimeout(timer)
    return waitingPolls.signal.aborted ? null : result
  }

  /**
   * Sends the call to one replica. Resolves to null if no connection was established, and to `'no-response'`
   * on a later timeout or error.
   */
  private callReplica(
    origin: string,
    { url, headers }: IncomingMessage,
    body: Buffer,
    signal: AbortSignal,
  ): Promise<IncomingMessage | 'no-response' | null> {
    const forwarded = Object.fromEntries(
      FORWARDED_REQUEST_HEADERS.flatMap((name) =>
        headers[name] === undefined ? [] : [[name, headers[name]]],
      ),
    )
    const authorization = `Bearer ${this.clusterToken}`
    return new Promise((resolve) => {
      const upstreamRequest: ClientRequest = ask(
        `${origin}${url}`,
        // Use a new connection: the replica could close a pooled one just as it is reused.
        {
          method: 'POST',
          headers: { ...forwarded, authorization },
          signal,
          agent: false,
          timeout: RESPONSE_TIMEOUT_MS,
        },
        (upstreamResponse) => {
          upstreamRequest.setTimeout(0)
          resolve(upstreamResponse)
        },
      )
      let isConnected = false
      upstreamRequest.on('socket', (socket) => socket.once('connect', () => (isConnected = true)))
      upstreamRequest.on('timeout', () => upstreamRequest.destroy(new Error('timeout')))
      upstreamRequest.on('error', () => resolve(isConnected || signal.aborted ? 'no-response' : null))
      upstreamRequest.end(body)
    })
  }
}

/** Sends an error in the Connect protocol's JSON format, so that the web UI handles only one error format. */
export function sendConnectError(
  response: ServerResponse,
  status: number,
  code: string,
  message: string,
): void {
  response.writeHead(status, { 'content-type': 'application/json', 'cache-control': 'no-store' })
  response.end(JSON.stringify({ code, message }))
}
