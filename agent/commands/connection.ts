// The CLI's WebSocket connection to a running agent. It matches responses to commands and passes on state
// updates. Reconnecting is left to the caller.

import { addAbortListener } from 'node:events'
import { ExitError } from '@skep/runtime/command.ts'
import { FAILURE, NO_PERMISSION, TEMPORARY, UNAVAILABLE, USAGE } from '@skep/runtime/exit-codes.ts'
import type { CommandInput, ErrorCode, MessageFromAgent, ResultOf } from '@skep/wire/agent/control.ts'
import { CLOSE, CONTROL_PATH, PROTOCOL, tokenSubprotocol } from '@skep/wire/agent/control-socket.ts'
import { WebSocket } from 'ws'

/** Time to wait for the agent's `welcome` message. */
const CONNECT_TIMEOUT_MS = 10_000
const HTTPS_PREFIX_PATTERN = /^https:\/\//

const EXIT_CODE_BY_ERROR: { readonly [code in ErrorCode]: number } = {
  malformed: USAGE,
  unknown: FAILURE,
  forbidden: NO_PERMISSION,
  impossible: FAILURE,
  busy: TEMPORARY,
  internal: FAILURE,
}

/** `Omit`, distributed over the members of a union. */
type DistributiveOmit<T, K extends string> = T extends unknown ? Omit<T, K> : never
export type AgentRequest = DistributiveOmit<CommandInput, 'id' | 'key'>

type PendingRequest = {
  readonly resolve: (result: never) => void
  readonly reject: (error: ExitError) => void
  readonly onProgress: (fraction: number) => void
}

export class AgentClient {
  private readonly socket: WebSocket
  private readonly pendingRequestsById = new Map<number, PendingRequest>()
  private lastRequestId = 0
  private closeError: ExitError | null = null
  /** Origin of the agent's HTTP URLs for browsers and media players. */
  readonly httpOrigin: string
  /** True if the agent is on this machine, by any of its addresses, so that it shares the CLI's paths. */
  isAgentLocal = false
  /** Called for each message that is not a reply or progress report, such as states, patches and details. */
  onMessage: (message: MessageFromAgent) => void = () => {}
  /** Called once when the agent or the network closes the connection. */
  onDisconnect: (error: Error) => void = () => {}

  private constructor(address: string, secure: boolean, socket: WebSocket) {
    this.httpOrigin = `${secure ? 'https' : 'http'}://${address}`
    this.socket = socket
    // An error is always followed by a `close` event, which reports it.
    socket.on('error', () => {})
    socket.once('upgrade', ({ socket: { localAddress, remoteAddress = '' } }) => {
      this.isAgentLocal = remoteAddress === localAddress || remoteAddress.startsWith('127.')
    })
  }

  /**
   * Connects to `HOST:PORT`, or with TLS to `https://HOST:PORT`. Rejects with an `ExitError`. `signal` closes
   * the connection.
   */
  static async open(address: string, token: string, signal?: AbortSignal): Promise<AgentClient> {
    signal?.throwIfAborted()
    const hostPort = address.replace(HTTPS_PREFIX_PATTERN, '')
    const secure = hostPort !== address
    const url = `${secure ? 'wss' : 'ws'}://${hostPort}${CONTROL_PATH}`
    const socket = new WebSocket(url, [PROTOCOL, tokenSubprotocol(token)])
    const client = new AgentClient(hostPort, secure, socket)
    if (signal) {
      const listener = addAbortListener(signal, () => client.closeWithError(signal.reason))
      socket.once('close', listener[Symbol.dispose])
    }
    const timeout = setTimeout(
      () =>
        client.closeWithError(
          new ExitError(`${hostPort} did not respond within ${CONNECT_TIMEOUT_MS / 1000} s`, UNAVAILABLE),
        ),
      CONNECT_TIMEOUT_MS,
    )
    try {
      await new Promise<void>((resolve, reject) => {
        client.onDisconnect = reject
        client.onMessage = (message) => message.kind === 'welcome' && resolve()
        socket.onmessage = ({ data }) => client.handleMessage(JSON.parse(data as string))
        socket.onerror = () => client.closeWithError(unreachableError(hostPort, secure))
        socket.onclose = ({ code }) => client.closeWithError(closeError(code, hostPort))
      })
    } finally {
      clearTimeout(timeout)
    }
    client.onDisconnect = () => {}
    client.onMessage = () => {}
    // Now that the socket is connected, let `onclose` report errors, as a lost connection.
    socket.onerror = null
    return client
  }

  /**
   * Sends a command and returns its result. For long-running commands, `onProgress` is called with a
   * fraction from 0 to 1. Rejects with an `ExitError`.
   */
  request<const A extends AgentRequest>(
    command: A,
    onProgress: (fraction: number) => void = () => {},
  ): Promise<ResultOf<A>> {
    return new Promise((resolve, reject) => {
      if (this.closeError !== null) return reject(this.closeError)
      const id = ++this.lastRequestId
      this.pendingRequestsById.set(id, { resolve, reject, onProgress })
      this.socket.send(JSON.stringify({ ...command, id }))
    })
  }

  close(): void {
    this.onDisconnect = () => {}
    this.socket.close()
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.close()
  }

  private handleMessage(message: MessageFromAgent): void {
    if (message.kind === 'progress') this.pendingRequestsById.get(message.id)?.onProgress(message.progress)
    else if (message.kind !== 'reply') this.onMessage(message)
    else {
      const waiting = this.pendingRequestsById.get(message.id)
      this.pendingRequestsById.delete(message.id)
      if ('error' in message)
        waiting?.reject(
          new ExitError(message.error.message, EXIT_CODE_BY_ERROR[message.error.code] ?? FAILURE),
        )
      else waiting?.resolve(message.result as never)
    }
  }

  private closeWithError(error: ExitError): void {
    if (this.closeError !== null) return
    this.closeError = error
    for (const { reject } of this.pendingRequestsById.values()) reject(error)
    this.pendingRequestsById.clear()
    this.onDisconnect(error)
    this.socket.close()
  }
}

/** Connects to the control port of a running agent, at a URL such as `http://127.0.0.1:5550`. */
export function connectAgent(
  url: string,
  { token, signal }: { readonly token: string; readonly signal?: AbortSignal },
): Promise<AgentClient> {
  return AgentClient.open(new URL(url).origin.replace('http://', ''), token, signal)
}

/** Returns the error for a failed connection, with the most likely fix. */
function unreachableError(address: string, secure: boolean): ExitError {
  return new ExitError(
    secure
      ? `cannot connect to an agent at https://${address}; if its certificate is from a private CA, pass --ca`
      : `cannot connect to an agent at ${address}; start one with skep agent, or pass --control HOST:PORT (https://HOST:PORT for TLS)`,
    UNAVAILABLE,
  )
}

function closeError(code: number, address: string): ExitError {
  if (code === CLOSE.unauthorized)
    return new ExitError(
      `the agent at ${address} rejected the token; check --data-dir or --token-file`,
      NO_PERMISSION,
    )
  if (code === CLOSE.busy) return new ExitError(`the agent at ${address} has too many connections`, TEMPORARY)
  if (code === CLOSE.stopping) return new ExitError(`the agent at ${address} is shutting down`, TEMPORARY)
  if (code === CLOSE.malformed)
    return new ExitError(`the agent at ${address} uses a different protocol version`)
  return new ExitError(`the connection to ${address} was lost (code ${code})`, TEMPORARY)
}
