// The operator's connection to one agent's control port. It connects when it is first used, and again after a
// failure. Responses are validated, because whoever can create a pod can pose as an agent in that namespace.
//
// Commands carry the credentials of origins, so the connection uses TLS with the agents' token as its key.

import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { formatEndpoint } from '@skep/runtime/options/values.ts'
import { derivePsk, pskConnectOptions } from '@skep/runtime/tls/psk.ts'
import { ControlClient } from '@skep/wire/agent/client.ts'
import type { AgentRequest, Reply } from '@skep/wire/agent/control.ts'
import {
  CONTROL_PATH,
  MAX_CONTROL_MESSAGE_BYTES,
  PROTOCOL,
  tokenSubprotocol,
} from '@skep/wire/agent/control-socket.ts'
import { type DatasetRow, datasetListSchema } from '@skep/wire/agent/datasets.ts'
import * as v from 'valibot'
import { WebSocket } from 'ws'

/** How long a reconcile waits for the response to a poll. */
const POLL_WAIT_MS = 1000
const CONNECT_TIMEOUT_MS = 5000
/** An agent that does not respond to a command within this time is unavailable. */
const TIMEOUT_MS = 15_000

const replySchema = v.pipe(
  v.string(),
  v.parseJson(),
  v.object({
    kind: v.literal('reply'),
    id: v.number(),
    result: v.optional(v.unknown()),
    error: v.optional(v.object({ message: v.string() })),
  }),
)

export class AgentClient {
  /** The error of the last command about a dataset, by the dataset's name. */
  readonly commandErrors = new Map<string, string>()
  /** The time of the last successful poll, by the reconciler's clock. */
  respondedAtMs = -Infinity
  private socket: WebSocket | null = null
  private readonly client = new ControlClient(
    (command) => this.socket!.send(JSON.stringify(command)),
    ({ message }) => new Error(message),
  )
  private runningPoll: Promise<void> | null = null
  private lastResult: DatasetRow[] | Error = new Error('the agent has not responded yet')
  /** The peers that the agent got on this connection. */
  private sentPeers = ''

  /** True if the last poll has not been answered yet. Such an agent gets no commands. */
  get isSlow(): boolean {
    return this.runningPoll !== null
  }

  /**
   * Connects if necessary, updates the agent's list of cluster peers and returns its datasets. If the agent
   * is slow, the poll continues in the background, and the result is that of the previous one.
   */
  async poll(address: string, port: number, token: string, peers: readonly string[]): Promise<DatasetRow[]> {
    if (this.runningPoll === null) {
      this.runningPoll = this.listDatasets(address, port, token, peers)
        .catch((error: Error) => error)
        .then((result) => {
          this.lastResult = result
          this.runningPoll = null
        })
      await Promise.race([this.runningPoll, sleep(POLL_WAIT_MS, null, { ref: false })])
    }
    if (this.lastResult instanceof Error) throw this.lastResult
    return this.lastResult
  }

  private async listDatasets(
    address: string,
    port: number,
    token: string,
    peers: readonly string[],
  ): Promise<DatasetRow[]> {
    if (this.socket === null) await this.connect(formatEndpoint({ host: address, port }), token)
    const isNew = peers.join() !== this.sentPeers
    const result = await this.request({ command: 'datasets', ...(isNew && { peers: [...peers] }) })
    this.sentPeers = peers.join()
    return v.parse(datasetListSchema, result, { abortEarly: true }).datasets
  }

  /** Returns the .torrent file of a version in base64, with the comment that lists its origins. */
  async exportTorrent(infoHash: string): Promise<string> {
    const result = await this.request({ command: 'export', torrent: infoHash, passkeys: true })
    return v.parse(v.object({ torrent: v.string() }), result).torrent
  }

  /** Sends a command and returns its result. A timeout closes the connection. */
  async request(command: AgentRequest): Promise<unknown> {
    if (this.socket === null) throw new Error('the connection to the agent was lost')
    const timer = setTimeout(
      () => this.close(`the agent did not respond within ${TIMEOUT_MS / 1000} s`),
      TIMEOUT_MS,
    )
    return await this.client.request(command).finally(() => clearTimeout(timer))
  }

  close(reason = 'the connection was closed'): void {
    this.socket?.terminate()
    this.socket = null
    this.client.rejectAll(new Error(reason))
  }

  private async connect(endpoint: string, token: string): Promise<void> {
    const socket = new WebSocket(`wss://${endpoint}${CONTROL_PATH}`, [PROTOCOL, tokenSubprotocol(token)], {
      ...pskConnectOptions(derivePsk(token, 'agent')),
      maxPayload: MAX_CONTROL_MESSAGE_BYTES,
      perMessageDeflate: false,
    })
    // Every error is followed by `close`, which reports it.
    socket.on('error', () => {})
    socket.on('close', () => {
      if (this.socket === socket) this.close('the connection to the agent was lost')
    })
    socket.on('message', (data) => {
      const reply = v.safeParse(replySchema, String(data))
      if (reply.success) this.client.receive(reply.output as Reply)
    })
    await once(socket, 'open', { signal: AbortSignal.timeout(CONNECT_TIMEOUT_MS) }).catch((error: Error) => {
      socket.terminate()
      throw new Error(`cannot connect to the agent: ${explainConnectError(error)}`)
    })
    this.socket = socket
    this.sentPeers = ''
  }
}

function explainConnectError({ name, code = '', message }: NodeJS.ErrnoException): string {
  if (name === 'AbortError') return `no response within ${CONNECT_TIMEOUT_MS / 1000} s`
  return /^EPROTO$|^ERR_SSL_|CERT|^UNABLE_TO_/.test(code)
    ? 'it has another token, or a release before 0.11.0; restart its pod, or upgrade its chart'
    : message
}
