// A command line's connection to a running agent: commands with their answers, and what the agent tells of
// itself. Refuses: to connect again by itself; who watches decides that.

import { FAILURE, NO_PERMISSION, TEMPORARY, UNAVAILABLE, USAGE } from '@skep/cli/exit-codes.ts'
import type { CommandInput, ErrorCode, FromAgent, Results } from '@skep/wire/control.ts'
import { CLOSE, CONTROL_PATH, PROTOCOL, tokenProtocol } from '@skep/wire/control-socket.ts'

/** Until the agent greets. */
const PATIENCE_MS = 10_000
const SECURE = /^https:\/\//

/** What keeps a command from being done: a sentence for a person, and how the process ends. */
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

/** `Omit` for each member of a union by itself. */
type Without<T, K extends string> = T extends unknown ? Omit<T, K> : never
export type Ask = Without<CommandInput, 'id' | 'key'>
type Answer<A> = A extends { command: infer C extends keyof Results } ? Results[C] : null

type Waiting = {
  readonly answer: (result: never) => void
  readonly fail: (error: AgentError) => void
  readonly progress: (share: number) => void
}

export class Link {
  private readonly socket: WebSocket
  private readonly waiting = new Map<number, Waiting>()
  private lastId = 0
  private ended: AgentError | null = null
  /** HOST:PORT. */
  readonly place: string
  /** Of its addresses for browsers and players. */
  readonly origin: string
  /** States, patches and details, as they come. */
  heard: (message: FromAgent) => void = () => {}
  /** Once, when the agent or the network ends the connection. */
  lost: (error: AgentError) => void = () => {}

  private constructor(place: string, secure: boolean, socket: WebSocket) {
    this.place = place
    this.origin = `${secure ? 'https' : 'http'}://${place}`
    this.socket = socket
  }

  /** The agent runs on this machine: paths mean the same to both. */
  get local(): boolean {
    return /^(localhost|127\.[0-9.]+|\[::1\]):/.test(this.place)
  }

  /** `said`: HOST:PORT; with `https://` before it by TLS. Rejects: AgentError. */
  static async open(said: string, token: string): Promise<Link> {
    const place = said.replace(SECURE, '')
    const secure = place !== said
    const url = `${secure ? 'wss' : 'ws'}://${place}${CONTROL_PATH}`
    const socket = new WebSocket(url, [PROTOCOL, tokenProtocol(token)])
    const link = new Link(place, secure, socket)
    const late = setTimeout(
      () => link.end(new AgentError(`${place} did not respond within ${PATIENCE_MS / 1000} s`, UNAVAILABLE)),
      PATIENCE_MS,
    )
    try {
      await new Promise<void>((resolve, reject) => {
        link.lost = reject
        link.heard = (message) => message.kind === 'welcome' && resolve()
        socket.onmessage = ({ data }) => link.take(JSON.parse(data as string))
        socket.onerror = () => link.end(noAgent(place, secure))
        socket.onclose = ({ code }) => link.end(endedBy(code, place))
      })
    } finally {
      clearTimeout(late)
    }
    link.lost = () => {}
    link.heard = () => {}
    // From now on it was there, and is lost.
    socket.onerror = null
    return link
  }

  /** Rejects: AgentError. `progress`: 0 to 1, of commands that take their time. */
  ask<const A extends Ask>(ask: A, progress: (share: number) => void = () => {}): Promise<Answer<A>> {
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

  private take(message: FromAgent): void {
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

/** Why a handshake of TLS failed is not told to who opens a WebSocket. */
const noAgent = (place: string, secure: boolean): AgentError =>
  new AgentError(
    secure
      ? `cannot connect to an agent at https://${place}; if its certificate is from a private CA, pass --ca`
      : `cannot connect to an agent at ${place}; start one with skep agent, or pass --agent HOST:PORT (https://HOST:PORT for TLS)`,
    UNAVAILABLE,
  )

const endedBy = (code: number, place: string): AgentError => {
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
