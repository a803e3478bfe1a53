// Proxies the web UI's cluster API calls to the tracker cluster that runs alongside this agent, adding the
// agent's cluster token. A call is retried on the next replica only if no connection was established, because
// a replica that received the call may already have executed it. The exception is a status from any replica.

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
/** The web UI polls the status of any replica, and so finds one that responds before its other calls do. */
const STATUS_PATH = '/skep.cluster.v1.Cluster/Status'
/** After this time, that call moves on to the next replica. Otherwise a frozen one would hide its own fault. */
const STATUS_TIMEOUT_MS = 700

export function isClusterApiPath(path: string): boolean {
  return PROXIED_PATH_PATTERN.test(path)
}

export class ClusterProxy {
  private readonly replicaOrigins: readonly string[]
  private readonly clusterToken: string
  /** Index of the replica to try first, normally the last one that responded. */
  private preferredReplicaIndex = 0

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
    const isStatusOfAnyReplica = request.url === STATUS_PATH && !request.headers[MEMBER_HEADER]
    const hasQuickAttempt = isStatusOfAnyReplica && replicaOrigins.length > 1
    // After a quick attempt, the same replica gets the last one, because it may be the only one that runs.
    for (let tried = 0; tried < replicaOrigins.length + Number(hasQuickAttempt); tried++) {
      const at = (preferredReplicaIndex + tried) % replicaOrigins.length
      const canMoveOn = hasQuickAttempt && tried === 0
      const timeoutMs = canMoveOn ? STATUS_TIMEOUT_MS : RESPONSE_TIMEOUT_MS
      const upstreamResponse = await this.callReplica(
        replicaOrigins[at]!,
        request,
        body,
        clientClosed.signal,
        timeoutMs,
      )
      if (upstreamResponse === null) continue
      if (upstreamResponse === 'no-response' && canMoveOn && !clientClosed.signal.aborted) continue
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

  /**
   * Sends the call to one replica. Resolves to null if no connection was established, and to `'no-response'`
   * on a later timeout or error.
   */
  private callReplica(
    origin: string,
    { url, headers }: IncomingMessage,
    body: Buffer,
    signal: AbortSignal,
    timeoutMs: number,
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
          timeout: timeoutMs,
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
