// Client for the tracker's gRPC/Connect API with failover between replicas. It sticks with the first replica
// that responds, and tries the next only if a replica is unreachable or unavailable. Errors are converted to
// messages with a cause and a suggested fix.

import type { AgentOptions } from 'node:https'
import { type Client, Code, ConnectError, createClient } from '@connectrpc/connect'
import { createConnectTransport } from '@connectrpc/connect-node'
import { FAILURE, TEMPORARY, UNAVAILABLE } from '@skep/cli/exit-codes.ts'
import { Tracker } from '@skep/wire/proto/gen/skep/tracker/v1/tracker_pb.js'
import { bearerInterceptor } from '../ctl/common/client.ts'
import { explainTlsError } from '../ctl/common/tls-options.ts'

export type TrackerClient = Client<typeof Tracker>
/**
 * Timeout for unary calls, long enough to outlast an election. It is shorter if there are other replicas to
 * try.
 */
const TIMEOUT_MS = 30_000
const FAILOVER_TIMEOUT_MS = 8000
/** Idle timeout for streams. The server sends a keepalive message every 15 s. */
const STREAM_IDLE_MS = 40_000

/** A failed or rejected call, with the message to print and the process exit code. */
export class CallError extends Error {
  readonly exitCode: number
  readonly code: Code
  constructor(message: string, exitCode: number, code: Code) {
    super(message)
    this.exitCode = exitCode
    this.code = code
  }
}

export type ServiceTarget = {
  readonly urls: readonly string[]
  /** TLS trust options for HTTPS. */
  readonly secure?: AgentOptions | null
}

export class FailoverClient {
  private readonly endpoints: readonly { readonly url: string; readonly client: TrackerClient }[]
  private readonly timeoutMs: number
  private activeIndex = 0

  /**
   * `urls` are base URLs such as `http://127.0.0.1:8168`. `tokens` lists the active token first; if it is
   * empty, calls are unauthenticated.
   */
  constructor({ urls, secure = null }: ServiceTarget, tokens: readonly string[] = []) {
    const interceptors = tokens.length === 0 ? [] : [bearerInterceptor(tokens)]
    this.timeoutMs = urls.length > 1 ? FAILOVER_TIMEOUT_MS : TIMEOUT_MS
    const more = secure === null ? {} : { nodeOptions: secure }
    const common = { interceptors, httpVersion: '1.1', defaultTimeoutMs: this.timeoutMs, ...more } as const
    this.endpoints = urls.map((baseUrl) => {
      return { url: baseUrl, client: createClient(Tracker, createConnectTransport({ baseUrl, ...common })) }
    })
  }

  /** URL of the replica currently in use. */
  get url(): string {
    return this.endpoints[this.activeIndex]!.url
  }

  /** Makes a unary call, trying each replica in turn if one is unavailable. Rejects with `CallError`. */
  async call<T>(call: (client: TrackerClient) => Promise<T>): Promise<T> {
    for (let tried = 1; ; tried++)
      try {
        return await call(this.endpoints[this.activeIndex]!.client)
      } catch (error) {
        this.failOver(error, tried < this.endpoints.length)
      }
  }

  /**
   * Makes a streaming call. It fails over only before the first message. A stream that stays idle is treated
   * as broken, because a crashed host does not close its connections. Rejects with `CallError`.
   */
  async *stream<T>(
    call: (client: TrackerClient, signal: AbortSignal) => AsyncIterable<T>,
    signal: AbortSignal,
  ): AsyncGenerator<T> {
    for (let tried = 1; ; tried++) {
      let started = false
      const idleAbort = new AbortController()
      let timer = setTimeout(() => idleAbort.abort(), this.timeoutMs)
      try {
        const either = AbortSignal.any([signal, idleAbort.signal])
        for await (const message of call(this.endpoints[this.activeIndex]!.client, either)) {
          clearTimeout(timer)
          started = true
          // The idle timer does not run during the yield, so that a slow consumer does not trigger it.
          yield message
          timer = setTimeout(() => idleAbort.abort(), STREAM_IDLE_MS)
        }
        return
      } catch (error) {
        const timeout = new ConnectError('the stream timed out without a message', Code.DeadlineExceeded)
        this.failOver(idleAbort.signal.aborted ? timeout : error, !started && tried < this.endpoints.length)
      } finally {
        clearTimeout(timer)
      }
    }
  }

  /**
   * Switches to the next replica if the error is specific to this one. Throws `CallError` unless the call
   * should be retried.
   */
  private failOver(error: unknown, canRetry: boolean): void {
    const { url } = this
    const shouldFailOver =
      networkErrorCode(error) !== null ||
      (error instanceof ConnectError && FAILOVER_CODES.includes(error.code))
    if (shouldFailOver) this.activeIndex = (this.activeIndex + 1) % this.endpoints.length
    if (!shouldFailOver || !canRetry) throw callError(error, url)
  }
}

/**
 * RPC error codes after which the next replica is tried: the current one has no leader, is stopping, or timed
 * out.
 */
const FAILOVER_CODES: readonly Code[] = [Code.Unavailable, Code.DeadlineExceeded]

/** Returns the network error's code if the server could not be reached, or null otherwise. */
function networkErrorCode(error: unknown): string | null {
  if (!(error instanceof ConnectError)) return null
  const text = `${String(error.cause)} ${(error.cause as NodeJS.ErrnoException)?.code} ${error.message}`
  const found =
    /ECONNREFUSED|ENOTFOUND|EAI_AGAIN|ECONNRESET|E(HOST|NET)UNREACH|ETIMEDOUT|socket hang up/.exec(text)
  return found === null ? null : found[0]
}

const TRANSIENT_CODES: readonly Code[] = [
  Code.Unavailable,
  Code.DeadlineExceeded,
  Code.ResourceExhausted,
  Code.Aborted,
]

/** Converts a `ConnectError` to a `CallError`. Any other error is a bug and is rethrown. */
function callError(error: unknown, url: string): CallError {
  if (!(error instanceof ConnectError)) throw error
  const reason = networkErrorCode(error)
  if (reason !== null)
    return new CallError(
      `cannot connect to ${url} (${reason}). Check that the tracker is running, or set --http HOST:PORT`,
      UNAVAILABLE,
      Code.Unavailable,
    )
  const { code, rawMessage } = error
  const tlsProblem = explainTlsError(error.cause)
  if (tlsProblem !== null) return new CallError(`${url} ${tlsProblem}`, FAILURE, code)
  if (rawMessage === 'HTTP 307')
    return new CallError(`${url} requires TLS; select the CA to trust with --ca`, FAILURE, code)
  if (code === Code.Unimplemented || (code === Code.Unknown && /^HTTP /.test(rawMessage)))
    return new CallError(
      `${url} does not support this call (${rawMessage}); it is not a Skep tracker, or an older version`,
      FAILURE,
      code,
    )
  return new CallError(`${url}: ${rawMessage}`, TRANSIENT_CODES.includes(code) ? TEMPORARY : FAILURE, code)
}
