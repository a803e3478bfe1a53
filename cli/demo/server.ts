// The one address of the demo's web UI. It is a reverse proxy for the agents, which check every token and
// origin themselves, and it adds the demo's API (lib/wire/demo.ts). A phone thus accepts one certificate.

import { once } from 'node:events'
import {
  createServer,
  type IncomingHttpHeaders,
  type IncomingMessage,
  type Server,
  type ServerResponse,
} from 'node:http'
import { createServer as createTlsServer } from 'node:https'
import type { AddressInfo, Socket } from 'node:net'
import { type AgentClient, connectAgent } from '@skep/agent/commands/connection.ts'
import { limitUnauthenticatedConnections } from '@skep/runtime/limits/server-connections.ts'
import type { KeyPair } from '@skep/runtime/tls/certificate-authority.ts'
import { TOKEN_PATTERN } from '@skep/wire/agent/pairing.ts'
import { DEMO_FAULTS, DEMO_PREFIX, type DemoState } from '@skep/wire/demo.ts'
import { createProxyServer } from 'httpxy'
import { connect, type DemoAgent } from './agents.ts'
import { type Faults, RefusedError } from './faults.ts'

const MAX_UNAUTHENTICATED_CONNECTIONS = 256
const STATE_INTERVAL_MS = 100
const API_PATH = '/demo/'
/** The request headers that the web UI and media players need. */
const FORWARDED_HEADER_PATTERN =
  /^(host|origin|authorization|user-agent|range|connection|upgrade|transfer-encoding|accept(-encoding)?|(content|connect|if|sec-websocket|skep)-.+)$/

/** What the API needs. It exists only once the demo has started. */
export type DemoControls = { readonly faults: Faults; readonly state: () => DemoState }

export class DemoServer {
  controls: DemoControls | null = null
  private readonly agents: readonly DemoAgent[]
  private readonly proxy = createProxyServer({ agent: false })

  constructor(agents: readonly DemoAgent[]) {
    this.agents = agents
  }

  /** Listens on a free port of `host`, with TLS if there is a certificate. Resolves with the origin. */
  async listen(host: string, certificate: KeyPair | null): Promise<string> {
    const server: Server = certificate === null ? createServer() : createTlsServer(certificate)
    const exempt = limitUnauthenticatedConnections(server, MAX_UNAUTHENTICATED_CONNECTIONS)
    server.on('request', (request, response) =>
      this.handle(request, response, exempt).catch((error: Error) =>
        response.headersSent ? response.destroy() : respond(response, 503, error.message),
      ),
    )
    server.on('upgrade', (request, socket: Socket, head) => {
      socket.on('error', () => socket.destroy())
      const agent = this.route(request)
      if (agent === undefined) return socket.destroy()
      // The agent closes a WebSocket without a valid token at once.
      exempt(socket)
      return this.proxy.ws(request, socket, { target: agent.url }, head).catch(() => socket.destroy())
    })
    await once(server.listen(0, host), 'listening')
    return `${certificate === null ? 'http' : 'https'}://${host}:${(server.address() as AddressInfo).port}`
  }

  /** Returns the agent that a request's path names, and changes the request to what that agent gets. */
  private route(request: IncomingMessage): DemoAgent | undefined {
    const agent = this.agents.find((each) => request.url!.startsWith(`${pathOf(each)}/`))
    if (agent === undefined) return undefined
    request.url = request.url!.slice(pathOf(agent).length)
    request.headers = forwardedHeadersOf(request.headers)
    return agent
  }

  private async handle(
    request: IncomingMessage,
    response: ServerResponse,
    exempt: (socket: Socket) => void,
  ): Promise<void> {
    const agent = this.route(request)
    if (agent === undefined)
      return void response.writeHead(302, { location: `${pathOf(this.agents[0]!)}/` }).end()
    if (this.controls === null) return respond(response, 503, 'the demo is still starting')
    if (!request.url!.startsWith(API_PATH)) {
      // The agent has accepted the token of a successful call.
      response.once('finish', () => {
        if (request.url!.startsWith('/skep.') && response.statusCode === 200) exempt(request.socket)
      })
      return await this.proxy.web(request, response, { target: agent.url })
    }
    await using signedIn = await signIn(agent, request.headers.authorization)
    if (signedIn === null) return respond(response, 401, 'a valid token is required; pair this device again')
    exempt(request.socket)
    const [path = '', query] = request.url!.slice(API_PATH.length).split('?')
    const call = `${request.method} ${path}`
    if (call === 'GET state') return await streamState(response, signedIn, this.controls.state)
    if (call === 'POST pair') return respond(response, 200, JSON.stringify(await this.pairingCodes(agent)))
    const replica = new URLSearchParams(query).get('replica')
    const fault = DEMO_FAULTS.find((each) => call === `POST ${each}`)
    try {
      if (fault !== undefined) await this.controls.faults.cause(fault, replica)
      else if (call === 'POST recover') await this.controls.faults.recover(replica ?? '')
      else return respond(response, 404, 'the demo has no such call')
      respond(response, 200, '')
    } catch (error) {
      if (!(error instanceof RefusedError)) throw error
      respond(response, 409, error.message)
    }
  }

  /** Returns a new pairing code of each agent other than `own`, by name. */
  private async pairingCodes(own: DemoAgent): Promise<Record<string, string>> {
    const codes: Record<string, string> = {}
    for (const agent of this.agents.filter((each) => each !== own)) {
      await using client = await connect(agent)
      codes[agent.name] = (await client.request({ command: 'pair' })).code
    }
    return codes
  }
}

/** Drops all headers that the agents do not need, because the proxy cannot forward every header safely. */
export function forwardedHeadersOf(headers: IncomingHttpHeaders): IncomingHttpHeaders {
  return Object.fromEntries(Object.entries(headers).filter(([name]) => FORWARDED_HEADER_PATTERN.test(name)))
}

/** Returns the path of an agent's web UI, without a final slash. */
export function pathOf({ name }: DemoAgent): string {
  return DEMO_PREFIX + name
}

/** Connects to the agent with the request's token. Resolves with null if the agent rejects that token. */
async function signIn({ url }: DemoAgent, authorization = ''): Promise<AgentClient | null> {
  const token = authorization.replace(/^Bearer /, '')
  if (!TOKEN_PATTERN.test(token)) return null
  return await connectAgent(url, { token }).catch((error: { code?: string }) => {
    if (error.code === 'unauthorized') return null
    throw error
  })
}

/** Sends each new state until the browser disconnects, or until its device is revoked. */
async function streamState(
  response: ServerResponse,
  signedIn: AgentClient,
  state: () => DemoState,
): Promise<void> {
  if (response.closed) return
  response.writeHead(200, { 'content-type': 'application/x-ndjson', 'cache-control': 'no-store' })
  let sent = ''
  const sendIfChanged = (): void => {
    const line = `${JSON.stringify(state())}\n`
    if (line !== sent && !response.writableNeedDrain) response.write((sent = line))
  }
  sendIfChanged()
  const timer = setInterval(sendIfChanged, STATE_INTERVAL_MS)
  signedIn.onDisconnect = () => response.destroy()
  await once(response, 'close').finally(() => clearInterval(timer))
}

function respond(response: ServerResponse, status: number, text: string): void {
  response.writeHead(status, { 'content-type': 'text/plain; charset=utf-8', 'cache-control': 'no-store' })
  response.end(text)
}
