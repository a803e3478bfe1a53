// Serves qBittorrent's Web API v2 on the control port: login, sessions, request bodies and errors. The
// control server has already checked `Host`, `Origin` and TLS. Without a session every path responds with
// 403, because that status makes tools log in.

import type { IncomingMessage, ServerResponse } from 'node:http'
import type { Logger } from '@skep/runtime/log.ts'
import { MAX_CONTROL_MESSAGE_BYTES } from '@skep/wire/agent/control-socket.ts'
import type { CommandHandler } from '../../handlers/handlers.ts'
import { CommandError } from '../../session/state/command-error.ts'
import type { AccessControl } from '../auth/access.ts'
import type { Principal } from '../auth/devices.ts'
import { readBody } from '../control/body.ts'
import { QBITTORRENT_API_PREFIX } from '../control/server.ts'
import { Backend } from './backend.ts'
import { type ApiResponse, createEndpoints, type Endpoint, text } from './endpoints.ts'
import { ApiError, Form } from './form.ts'
import { LoginQueue } from './login-queue.ts'
import type { ReportedOptions } from './preferences.ts'
import { LoginSessions } from './sessions.ts'

const MAX_LOGIN_BODY_BYTES = 8192
/** Enough for the hashes of all torrents. Only `torrents/add` may send more. */
const MAX_FORM_BODY_BYTES = 8 * 1024 * 1024
/** Maximum number of requests in progress per user or device, as for a control WebSocket. */
const MAX_REQUESTS_IN_FLIGHT = 64

export type QbittorrentApiOptions = {
  readonly agent: CommandHandler
  readonly accessControl: AccessControl
  readonly config: ReportedOptions
  readonly log: Logger
}

export class QbittorrentApi {
  private readonly options: QbittorrentApiOptions
  private readonly endpoints: ReadonlyMap<string, Endpoint>
  private readonly sessions = new LoginSessions()
  private readonly loginQueue = new LoginQueue()
  private readonly requestCounts = new WeakMap<Principal, { inFlight: number }>()

  constructor(options: QbittorrentApiOptions) {
    this.options = options
    this.endpoints = createEndpoints(new Backend(options.agent, options.config, options.log))
  }

  /** Never rejects. `admit` charges the connection to a user or device, or closes it and returns false. */
  async handleRequest(
    request: IncomingMessage,
    response: ServerResponse,
    admit: (principal: Principal) => boolean,
  ): Promise<void> {
    const [, path = '', query = ''] = /^([^?]*)\??(.*)$/s.exec(
      request.url!.slice(QBITTORRENT_API_PREFIX.length),
    )!
    const { type, body } = await this.respond(request, response, path, query, admit).catch((error: Error) => {
      const isExpected = error instanceof ApiError || error instanceof CommandError
      if (!isExpected && !request.socket.destroyed)
        this.options.log.error({ err: error, path }, 'internal error in the qBittorrent API')
      response.statusCode = statusOf(error)
      return text(isExpected ? error.message : 'internal error; see the agent log')
    })
    const bytes = typeof body === 'string' ? Buffer.from(body) : body
    response.writeHead(response.statusCode, {
      'content-type': type,
      'content-length': bytes.length,
      'cache-control': 'no-store',
    })
    response.end(bytes)
  }

  private async respond(
    request: IncomingMessage,
    response: ServerResponse,
    path: string,
    query: string,
    admit: (principal: Principal) => boolean,
  ): Promise<ApiResponse> {
    if (path === 'auth/login') return await this.logIn(request, response)
    const { authorization = '', cookie = '' } = request.headers
    const sessionId = /(?:^|;)\s*SID="?(\w+)/.exec(cookie)?.[1] ?? ''
    const principal =
      this.sessions.use(sessionId, Date.now()) ??
      (/^Bearer /i.test(authorization) ? await this.authenticate(request, '') : null)
    if (principal === null || !admit(principal)) throw new ApiError(403, 'Forbidden')
    if (path === 'auth/logout') {
      checkMethod(request, true)
      this.sessions.close(sessionId)
      return text('')
    }
    const endpoint = this.endpoints.get(path)
    if (endpoint === undefined) throw new ApiError(404, 'Not Found')
    checkMethod(request, endpoint.needsPost)
    const count = this.requestCounts.getOrInsert(principal, { inFlight: 0 })
    if (count.inFlight >= MAX_REQUESTS_IN_FLIGHT)
      throw new ApiError(429, `${MAX_REQUESTS_IN_FLIGHT} requests are in progress, which is the limit`)
    count.inFlight++
    try {
      const maxBytes = path === 'torrents/add' ? MAX_CONTROL_MESSAGE_BYTES : MAX_FORM_BODY_BYTES
      return await endpoint.respond(await readForm(request, query, maxBytes))
    } finally {
      count.inFlight--
    }
  }

  private async logIn(request: IncomingMessage, response: ServerResponse): Promise<ApiResponse> {
    checkMethod(request, true)
    const form = await readForm(request, '', MAX_LOGIN_BODY_BYTES)
    const principal = await this.authenticate(request, form.text('password')?.trim() ?? '')
    if (principal === null) return text('Fails.')
    const secure = 'encrypted' in request.socket ? '; Secure' : ''
    response.setHeader(
      'set-cookie',
      `SID=${this.sessions.open(principal, Date.now())}; HttpOnly; SameSite=Strict; Path=/${secure}`,
    )
    return text('Ok.')
  }

  /** Checks a password and the request's bearer token, subject to the rate limit. */
  private authenticate({ socket, headers }: IncomingMessage, password: string): Promise<Principal | null> {
    const { accessControl } = this.options
    return this.loginQueue.run(
      socket.remoteAddress ?? '',
      () =>
        accessControl.findPrincipalByToken(password) ??
        accessControl.authenticateBearer(headers.authorization),
    )
  }
}

/** A forbidden path is reported as 409, because 403 would make the tool log in again. */
function statusOf(error: Error): number {
  return error instanceof ApiError
    ? error.status
    : error instanceof CommandError
      ? error.code === 'malformed'
        ? 400
        : 409
      : 500
}

function checkMethod({ method }: IncomingMessage, needsPost: boolean): void {
  if (method !== 'POST' && (needsPost || (method !== 'GET' && method !== 'HEAD')))
    throw new ApiError(405, 'Method Not Allowed')
}

async function readForm(request: IncomingMessage, query: string, maxBytes: number): Promise<Form> {
  const body = Number(request.headers['content-length']) > maxBytes ? null : await readBody(request, maxBytes)
  if (body === null) throw new ApiError(413, `the request body is larger than the limit of ${maxBytes} bytes`)
  return new Form(query, request.headers['content-type'], body)
}
