// The CLI's WebSocket connection to a running agent. It matches responses to commands and passes on state
// updates. Reconnecting is left to the caller.

import { FAILURE, NO_PERMISSION, TEMPORARY, UNAVAILABLE, USAGE } from '@skep/cli/exit-codes.ts'
import type { CommandInput, ErrorCode, FromAgent, Results } from '@skep/wire/agent/control.ts'
import { CLOSE, CONTROL_PATH, PROTOCOL, tokenProtocol } from '@skep/wire/agent/control-socket.ts'

/** Time to wait for the agent's `welcome` message. */
const CONNECT_TIMEOUT_MS = 10_000
const SECURE = /^https:\/\//

/** A command failure, with a message for the user and the process exit code. */
export class AgentError extends Error {
  readonly exitCode: number

  constructor(message: string, exitCode: number) {
    super(message)
    this.exitCode = exitCode
  }
}

const EXIT_CODE: { readonly [code in ErrorCode]: number } = {
  malformed: USAGE,
  unknown: FAILURE,
  forbidden: NO_PERMISSION,
  impossible: FAILURE,
  busy: TEMPORARY,
  internal: FAILURE,
}

/** `Omit`, distributed over the members of a union. */
type Without<T, K extends string> = T extends unknown ? Omit<T, K> : never
export type AgentRequest = Without<CommandInput, 'id' | 'key'>
type ResultOf<A> = A extends { command: infer C extends keyof Results } ? Results[C] : null

type PendingRequest = {
  readonly answer: (result: never) => void
  readonly fail: (error: AgentError) => void
  readonly progress: (share: number) => void
}

export class Link {
  private readonly socket: WebSocket
  private readonly waiting = new Map<number, PendingRequest>()
  private lastId = 0
  private ended: AgentError | null = null
  /** The agent's address, as HOST:PORT. */
  readonly place: string
  /** Origin of the agent's HTTP URLs for browsers and media players. */
  readonly origin: string
  /** Called for each message that is not a reply or progress report, such as states, patches and details. */
  heard: (message: FromAgent) => void = () => {}
  /** Called once when the agent or the network closes the connection. */
  lost: (error: AgentError) => void = () => {}

  private constructor(place: string, secure: boolean, socket: WebSocket) {
    this.place = place
    this.origin = `${secure ? 'https' : 'http'}://${place}`
    this.socket = socket
  }

  /** True if the agent is on a loopback address, so that it shares the CLI's file system paths. */
  get local(): boolean {
    return /^(localhost|127\.[0-9.]+|\[::1\]):/.test(this.place)
  }

  /** Connects to `HOST:PORT`, or with TLS to `https://HOST:PORT`. Rejects with an `AgentError`. */
  static async open(address: string, token: string): Promise<Link> {
    const place = address.replace(SECURE, '')
    const secure = place !== address
    const url = `${secure ? 'wss' : 'ws'}://${place}${CONTROL_PATH}`
    const socket = new WebSocket(url, [PROTOCOL, tokenProtocol(token)])
    const link = new Link(place, secure, socket)
    const timeout = setTimeout(
      () =>
        link.end(
          new AgentError(`${place} did not respond within ${CONNECT_TIMEOUT_MS / 1000} s`, UNAVAILABLE),
        ),
      CONNECT_TIMEOUT_MS,
    )
    try {
      await new Promise<void>((resolve, reject) => {
        link.lost = reject
        link.heard = (message) => message.kind === 'welcome' && resolve()
        socket.onmessage = ({ data }) => link.handleMessage(JSON.parse(data as string))
        socket.onerror = () => link.end(unreachableError(place, secure))
        socket.onclose = ({ code }) => link.end(closeError(code, place))
      })
    } finally {
      clearTimeout(timeout)
    }
    link.lost = () => {}
    link.heard = () => {}
    // From here on, `onclose` reports a failure as a lost connection rather than an unreachable agent.
    socket.onerror = null
    return link
  }

  /**
   * Sends a command and returns its result. For long-running commands, `progress` is called with a fraction
   * from 0 to 1. Rejects with an `AgentError`.
   */
  ask<const A extends AgentRequest>(
    ask: A,
    progress: (share: number) => void = () => {},
  ): Promise<ResultOf<A>> {
    return new Promise((answer, fail) => {
      if (this.ended !== null) return fail(this.ended)
      const id = ++this.lastId
      this.waiting.set(id, { answer, fail, progress })
      this.socket.send(JSON.stringify({ ...ask, id }))
    })
  }

  close(): void {
    this.lost = () => {}
    this.socket.close()
  }

  private handleMessage(message: FromAgent): void {
    if (message.kind === 'progress') this.waiting.get(message.id)?.progress(message.progress)
    else if (message.kind !== 'reply') this.heard(message)
    else {
      const waiting = this.waiting.get(message.id)
      this.waiting.delete(message.id)
      if ('error' in message)
        waiting?.fail(new AgentError(message.error.message, EXIT_CODE[message.error.code] ?? FAILURE))
      else waiting?.answer(message.result as never)
    }
  }

  private end(error: AgentError): void {
    if (this.ended !== null) return
    this.ended = error
    for (const { fail } of this.waiting.values()) fail(error)
    this.waiting.clear()
    this.lost(error)
    this.socket.close()
  }
}

/** The WebSocket API does not expose why a TLS handshake failed, so the message lists both likely causes. */
const unreachableError = (place: string, secure: boolean): AgentError =>
  new AgentError(
    secure
      ? `cannot connect to an agent at https://${place}; if its certificate is from a private CA, pass --ca`
      : `cannot connect to an agent at ${place}; start one with skep agent, or pass --agent HOST:PORT (https://HOST:PORT for TLS)`,
    UNAVAILABLE,
  )

const closeError = (code: number, place: string): AgentError => {
  if (code === CLOSE.unauthorized)
    return new AgentError(
      `the agent at ${place} rejected the token; check --data-dir or --token-file`,
      NO_PERMISSION,
    )
  if (code === CLOSE.busy) return new AgentError(`the agent at ${place} has too many connections`, TEMPORARY)
  if (code === CLOSE.stopping) return new AgentError(`the agent at ${place} is shutting down`, TEMPORARY)
  if (code === CLOSE.malformed)
    return new AgentError(`the agent at ${place} uses a different protocol version`, FAILURE)
  return new AgentError(`the connection to ${place} was lost (code ${code})`, TEMPORARY)
}
