// The control API of the cluster that runs beside this agent, for pages that were loaded from here: each call
// goes on to its HTTP port with a token that the agent was given. Refuses: to try a replica again that has
// heard a call, as it may have done it; only who cannot be reached is passed over for the next one.

import { request as ask, type ClientRequest, type IncomingMessage, type ServerResponse } from 'node:http'
import type { Duplex } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import { PAGE_PROTOCOL } from '@skep/wire/agent-relay.ts'
import { RELAY_PATH } from '@skep/wire/control-socket.ts'
import { MEMBER_HEADER } from '@skep/wire/relaying.ts'
import { bodyOf } from './body.ts'

/**
 * What is handed on: calls of the cluster, and its lists of swarms. No tokens are made: a device that is
 * revoked here could go on by one.
 */
const CALL = /^\/skep\.(cluster\.v1\.Cluster\/(?!AddToken$)\w+|tracker\.v1\.Tracker\/(List|Watch)Swarms)$/
const REQUEST_MOST_BYTES = 16 * 1024
const HANDED_ON = ['content-type', 'accept', 'connect-protocol-version', 'connect-timeout-ms', MEMBER_HEADER]
/** A replica that is paused takes connections and says nothing. Milliseconds. */
const SILENCE_MS = 15_000

export const takesCall = (path: string): boolean => CALL.test(path)

export class ClusterRelay {
  private readonly origins: readonly string[]
  private readonly token: string
  /** Who is asked first: whoever answered last. */
  private first = 0

  /** `origins`: of its replicas' HTTP ports, such as `http://127.0.0.1:8168`. */
  constructor(origins: readonly string[], token: string) {
    this.origins = origins
    this.token = token
  }

  async answer(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const body = await bodyOf(request, REQUEST_MOST_BYTES)
    if (body === null) return refuse(response, 413, 'resource_exhausted', 'the request is too large')
    const gone = new AbortController()
    response.once('close', () => gone.abort())
    const { origins, first } = this
    for (let tried = 0; tried < origins.length; tried++) {
      const at = (first + tried) % origins.length
      const answer = await this.ask(origins[at]!, request, body, gone.signal)
      if (answer === null) continue
      // Whoever was waited for in vain is not asked first again, also where the page has given up before.
      this.first = answer === 'silent' ? (at + 1) % origins.length : at
      if (gone.signal.aborted) return
      if (answer === 'silent')
        return refuse(response, 504, 'deadline_exceeded', 'the tracker did not respond in time')
      const { 'content-type': type = 'application/json' } = answer.headers
      response.writeHead(answer.statusCode ?? 502, { 'content-type': type, 'cache-control': 'no-store' })
      await pipeline(answer, response).catch(() => response.destroy())
      return
    }
    refuse(response, 503, 'unavailable', 'the local tracker cluster is unreachable')
  }

  /**
   * A page's WebSocket to an agent that dialled out to this cluster: it goes on at a replica, without what
   * was for this agent alone. `rest`: what was read behind the request. Where nobody answers it is ended, and
   * the page asks again.
   */
  handOn({ headers }: IncomingMessage, socket: Duplex, rest: Buffer, tried = 0): void {
    const { origins, first } = this
    const names = ['sec-websocket-key', 'sec-websocket-version'] as const
    const said = Object.fromEntries(names.map((name) => [name, headers[name] ?? '']))
    const asking = ask(`${origins[(first + tried) % origins.length]}${RELAY_PATH}`, {
      headers: {
        ...said,
        connection: 'upgrade',
        upgrade: 'websocket',
        'sec-websocket-protocol': PAGE_PROTOCOL,
      },
      timeout: SILENCE_MS,
    })
    const gone = (): void => void asking.destroy()
    socket.once('close', gone)
    asking.on('upgrade', ({ headers: answer }, far, begun) => {
      asking.setTimeout(0)
      far.setTimeout(0)
      const fields = ['upgrade', 'connection', 'sec-websocket-accept', 'sec-websocket-protocol']
      const lines = fields.map((name) => `${name}: ${String(answer[name])}\r\n`)
      socket.write(`HTTP/1.1 101 Switching Protocols\r\n${lines.join('')}\r\n`)
      socket.write(begun)
      far.write(rest)
      for (const [from, to] of [[socket, far] as const, [far, socket] as const]) {
        from.pipe(to)
        from.once('error', () => to.destroy())
        from.once('close', () => to.destroy())
      }
    })
    asking.on('timeout', gone)
    asking.on('response', () => socket.destroy())
    asking.on('error', () => {
      socket.off('close', gone)
      if (tried + 1 < origins.length && !socket.destroyed)
        this.handOn({ headers } as IncomingMessage, socket, rest, tried + 1)
      else socket.destroy()
    })
    asking.end()
  }

  /** Null: it cannot be reached, and has heard nothing. */
  private ask(
    origin: string,
    { url, headers }: IncomingMessage,
    body: Buffer,
    signal: AbortSignal,
  ): Promise<IncomingMessage | 'silent' | null> {
    const handedOn = Object.fromEntries(
      HANDED_ON.flatMap((name) => (headers[name] === undefined ? [] : [[name, headers[name]]])),
    )
    const authorization = `Bearer ${this.token}`
    return new Promise((resolve) => {
      const asking: ClientRequest = ask(
        `${origin}${url}`,
        // A connection of its own: one that was kept may be closed by the other side just when it is used.
        { method: 'POST', headers: { ...handedOn, authorization }, signal, agent: false },
        (answer) => {
          asking.setTimeout(0)
          resolve(answer)
        },
      )
      asking.setTimeout(SILENCE_MS, () => {
        resolve('silent')
        asking.destroy()
      })
      asking.on('error', ({ code }: NodeJS.ErrnoException) =>
        resolve(code === 'ECONNREFUSED' ? null : 'silent'),
      )
      asking.end(body)
    })
  }
}

/** As the calls' protocol has it, so that pages read one kind of error. */
export function refuse(response: ServerResponse, status: number, code: string, message: string): void {
  response.writeHead(status, { 'content-type': 'application/json', 'cache-control': 'no-store' })
  response.end(JSON.stringify({ code, message }))
}
