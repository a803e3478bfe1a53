// WebSocket connections of the agent relay: agents that have connected to this cluster, and the web UI
// clients that call them. Rejects agents that are not authorized or cannot prove their key. Disconnects
// clients that are idle, send oversized messages or do not read.

import type { IncomingMessage } from 'node:http'
import type { Duplex } from 'node:stream'
import { FairSlots } from '@skep/cli/limits/fair-slots.ts'
import {
  AGENT_PROTOCOL,
  decodeFrame,
  encodeFrame,
  FRAME_KIND,
  MAX_RELAYED_BYTES,
  REGISTER_PROLOGUE,
  RELAY_CLOSE,
  RELAY_HEARTBEAT_MS,
  WEB_UI_PROTOCOL,
} from '@skep/wire/agent/agent-relay.ts'
import { CLOSE, encodeCloseReason } from '@skep/wire/agent/control-socket.ts'
import { KEY_BYTES, noiseInitiate } from '@skep/wire/crypto/noise.ts'
import { type RawData, type WebSocket, WebSocketServer } from 'ws'
import { addressKeyOf } from '../../http/common/scheduling.ts'
import type { WebCounts } from '../connection/counters.ts'
import type { AddressWorkBudget, Handshake } from '../connection/server.ts'
import { messageLimits } from '../connection/server.ts'
import { type AgentEndpoint, type ConnectedAgent, ConnectedAgents, parseTargetAgent } from './connections.ts'
import { CrossReplicaAgentRelay } from './forwarding.ts'
import { type AgentRelayShards, type ConnectToAgent, searchingAllShards } from './shards.ts'

/** Maximum numbers of agents and of web UI clients per replica. */
const MAX_AGENTS = 1000
const MAX_UI_CLIENTS = 1000
/**
 * Maximum number of outgoing bytes that are buffered for a web UI before it is disconnected. End-to-end flow
 * control normally stops the sender much earlier (wire/crypto/secure-channel.ts).
 */
const MAX_UNSENT_BYTES_PER_UI = 512 * 1024
const MAX_UNSENT_BYTES_PER_AGENT = 8 * 1024 * 1024
/** Time limit for an agent to identify itself, or for a web UI client to name an agent, in milliseconds. */
const IDENTIFY_TIMEOUT_MS = 10_000
/** WebSocket close codes for an internal error and for a service restart. */
const INTERNAL_ERROR = 1011
const SERVICE_RESTART = 1012
const AGENT_LIMIT_MESSAGE = `this replica has reached its limit of ${MAX_AGENTS} relayed agents`
const UI_LIMIT_MESSAGE = `this replica has reached its limit of ${MAX_UI_CLIENTS} web UI connections`
const EMPTY = new Uint8Array(0)

export type AgentSocketsOptions = {
  readonly counts: WebCounts
  readonly now: () => number
  /** Returns the reason for rejecting an agent, or '' if it is admitted. */
  readonly agentRejectionReason: (request: Handshake) => string
  /** Returns the number of the most recently admitted passkey or client key, or 0 for none. */
  readonly admittedCredentialNumber: () => number
  /** Returns a function that is true as long as the most recently admitted credential is valid. */
  readonly createNotRevokedCheck: () => () => boolean
  /** Sends a message to another replica. */
  readonly sendToReplica: (to: number, body: Uint8Array) => void
  /** If absent, agents are looked for only in this cluster. */
  readonly shards?: AgentRelayShards | undefined
}

type RelayClient = {
  readonly webSocket: WebSocket
  readonly connectedAtMs: number
  pongReceived: boolean
  isCredentialValid: () => boolean
  /** True once the agent has identified itself or the web UI client has named an agent. */
  isAgentIdentifierKnown: boolean
}

export class AgentSockets {
  private readonly options: AgentSocketsOptions
  private readonly server = new WebSocketServer({
    noServer: true,
    clientTracking: false,
    perMessageDeflate: false,
    allowSynchronousEvents: false,
    ...messageLimits(MAX_RELAYED_BYTES),
    handleProtocols: (protocols) => (protocols.has(AGENT_PROTOCOL) ? AGENT_PROTOCOL : WEB_UI_PROTOCOL),
  })
  private readonly agents = new ConnectedAgents()
  readonly crossReplicaRelay: CrossReplicaAgentRelay
  private readonly clients = new Set<RelayClient>()
  /** Each slot is held by the function that disconnects its client. */
  private readonly agentSlots = new FairSlots<() => void>(MAX_AGENTS, (disconnect) => disconnect())
  private readonly webUiSlots = new FairSlots<() => void>(MAX_UI_CLIENTS, (disconnect) => disconnect())
  private readonly connectToAgent: ConnectToAgent
  private lastHeartbeatMs = 0

  constructor(options: AgentSocketsOptions) {
    this.options = options
    this.crossReplicaRelay = new CrossReplicaAgentRelay(this.agents, options.sendToReplica)
    const connectHere: ConnectToAgent = (message, webUi) => {
      const target = parseTargetAgent(message)
      const local = target && this.agents.connectWebUi(target.agentIdentifier, target.firstPayload, webUi)
      return local ?? this.crossReplicaRelay.connectToRemoteAgent(message, webUi, options.now())
    }
    this.connectToAgent = options.shards ? searchingAllShards(options.shards, connectHere) : connectHere
  }

  get agentCount(): number {
    return this.agents.size
  }

  /** Number of sockets, including those that have not identified themselves yet. */
  get size(): number {
    return this.clients.size
  }

  get webUiCount(): number {
    return this.webUiSlots.size
  }

  upgrade(socket: Duplex, handshake: Handshake, rest: Buffer, share: AddressWorkBudget): void {
    const headers = Object.fromEntries(handshake.headerFields)
    const request = { method: handshake.method, url: handshake.path, headers } as unknown as IncomingMessage
    this.server.handleUpgrade(request, socket, rest, (webSocket) => {
      const client = {
        webSocket,
        connectedAtMs: this.options.now(),
        pongReceived: true,
        isAgentIdentifierKnown: false,
        isCredentialValid: () => true,
      }
      this.clients.add(client)
      webSocket.on('error', () => webSocket.terminate())
      webSocket.on('pong', () => {
        client.pongReceived = true
      })
      webSocket.once('close', () => this.clients.delete(client))
      if (webSocket.protocol === AGENT_PROTOCOL) this.acceptAgent(client, handshake, share)
      else this.acceptWebUi(client, headers, share)
      // The HTTP server paused the socket before handing it over, so resume reading.
      webSocket.resume()
    })
  }

  private acceptAgent(client: RelayClient, handshake: Handshake, share: AddressWorkBudget): void {
    const { counts } = this.options
    const { webSocket } = client
    const rejection = this.options.agentRejectionReason(handshake)
    let connected: ConnectedAgent | null = null
    const unregister = (): void => {
      if (connected !== null) this.agents.unregister(connected)
    }
    const disconnectAsBusy = (): void => {
      unregister()
      webSocket.close(CLOSE.busy, AGENT_LIMIT_MESSAGE)
    }
    const identity = String(this.options.admittedCredentialNumber() || '')
    const owner = { identity, network: addressKeyOf(share.clientAddress), isAdmin: false }
    if (rejection !== '' || !this.agentSlots.tryAcquire(disconnectAsBusy, owner)) {
      counts.agentsRefused++
      if (rejection === '') disconnectAsBusy()
      else closeWithSanitizedReason(webSocket, CLOSE.unauthorized, rejection)
      return
    }
    client.isCredentialValid = this.options.createNotRevokedCheck()
    const send = (frame: Uint8Array): void => this.send(webSocket, frame, MAX_UNSENT_BYTES_PER_AGENT)
    let proof: { readonly key: Uint8Array; readonly finish: (answer: Uint8Array) => object | null } | null =
      null
    this.receiveWithinBudget(webSocket, share, (bytes) => {
      const frame = connected === null ? null : decodeFrame(bytes)
      if (connected !== null) {
        if (frame === null || !connected.handleFrame(frame))
          webSocket.close(CLOSE.malformed, 'invalid relay frame')
      } else if (proof === null) {
        const challenge = bytes.length === KEY_BYTES ? createKeyChallenge(bytes) : null
        if (challenge === null) return webSocket.close(CLOSE.malformed, 'invalid public key')
        proof = { key: bytes, finish: challenge.finish }
        send(challenge.message)
      } else if (proof.finish(bytes) === null)
        webSocket.close(CLOSE.malformed, 'proof of key ownership failed')
      else {
        counts.agents++
        client.isAgentIdentifierKnown = true
        connected = this.agents.register(proof.key, send, () => webSocket.terminate())
        send(encodeFrame(FRAME_KIND.heartbeat, 0, EMPTY))
      }
    })
    webSocket.once('close', () => {
      this.agentSlots.release(disconnectAsBusy)
      unregister()
    })
  }

  private acceptWebUi(client: RelayClient, headers: Record<string, string>, share: AddressWorkBudget): void {
    const { webSocket } = client
    const { counts } = this.options
    const { origin, host } = headers
    if (origin !== undefined && URL.parse(origin)?.host !== host) {
      webSocket.close(CLOSE.unauthorized, 'cross-origin connections are not allowed')
      return
    }
    let callee: AgentEndpoint | null = null
    const disconnectAsBusy = (): void => {
      callee?.close()
      webSocket.close(CLOSE.busy, UI_LIMIT_MESSAGE)
    }
    const network = addressKeyOf(share.clientAddress)
    if (!this.webUiSlots.tryAcquire(disconnectAsBusy, { identity: '', network, isAdmin: false })) {
      disconnectAsBusy()
      return
    }
    const caller = {
      network,
      deliver: (bytes: Uint8Array) => this.send(webSocket, bytes, MAX_UNSENT_BYTES_PER_UI),
      close: (code: number, reason: string) => {
        if (code === RELAY_CLOSE.agentNotFound) counts.agentNotConnected++
        closeWithSanitizedReason(webSocket, code, reason)
      },
    }
    this.receiveWithinBudget(webSocket, share, (bytes) => {
      if (callee !== null) return callee.deliver(bytes)
      if (parseTargetAgent(bytes) === null)
        return webSocket.close(CLOSE.malformed, 'the first message must identify an agent')
      client.isAgentIdentifierKnown = true
      counts.webUiConnections++
      callee = this.connectToAgent(bytes, caller)
    })
    webSocket.once('close', () => {
      this.webUiSlots.release(disconnectAsBusy)
      callee?.close()
    })
  }

  /**
   * Passes messages to `onMessage`. Pauses the socket until the next iteration once its address has used up
   * its work budget.
   */
  private receiveWithinBudget(
    webSocket: WebSocket,
    share: AddressWorkBudget,
    onMessage: (bytes: Uint8Array) => void,
  ): void {
    webSocket.on('message', (data: RawData, isBinary) => {
      if (webSocket.readyState !== webSocket.OPEN) return
      if (!isBinary) return webSocket.close(CLOSE.malformed, 'messages must be binary')
      const bytes = Uint8Array.from(data as Buffer)
      this.options.counts.agentBytes += bytes.length
      onMessage(bytes)
      share.chargeForMessage(bytes.length, bytes.length)
      if (share.hasBudgetLeft()) return
      webSocket.pause()
      share.deferToNextIteration({ runTimeSlice: () => webSocket.resume() })
    })
  }

  private send(webSocket: WebSocket, bytes: Uint8Array, maxUnreadBytes: number): void {
    if (webSocket.bufferedAmount > maxUnreadBytes) {
      this.options.counts.closedSlowReader++
      webSocket.terminate()
    } else webSocket.send(bytes)
  }

  /** Sends heartbeats and enforces timeouts. Call several times per second. */
  runPeriodicChecks(nowMs: number): void {
    this.crossReplicaRelay.expireAgentLookups(nowMs)
    if (nowMs - this.lastHeartbeatMs < RELAY_HEARTBEAT_MS) return
    this.lastHeartbeatMs = nowMs
    for (const client of this.clients) {
      const { webSocket, isAgentIdentifierKnown, pongReceived, connectedAtMs } = client
      if (!pongReceived || (!isAgentIdentifierKnown && nowMs - connectedAtMs > IDENTIFY_TIMEOUT_MS)) {
        this.options.counts.closedIdle++
        webSocket.terminate()
        continue
      }
      if (!client.isCredentialValid())
        closeWithSanitizedReason(
          webSocket,
          CLOSE.unauthorized,
          "the agent's passkey or client key was revoked",
        )
      client.pongReceived = false
      webSocket.ping()
      if (isAgentIdentifierKnown && webSocket.protocol === AGENT_PROTOCOL)
        this.send(webSocket, encodeFrame(FRAME_KIND.heartbeat, 0, EMPTY), MAX_UNSENT_BYTES_PER_AGENT)
    }
  }

  /** Closes all connections with a code that makes clients reconnect to another replica at once. */
  closeAllGracefully(reason: string): void {
    for (const { webSocket } of this.clients) closeWithSanitizedReason(webSocket, CLOSE.stopping, reason)
  }

  terminateAll(): void {
    for (const { webSocket } of this.clients) webSocket.terminate()
  }
}

/**
 * Closes a socket with a code and reason from a remote party. They are sanitized first, because `ws` throws
 * on values that a close frame cannot carry.
 */
function closeWithSanitizedReason(webSocket: WebSocket, code: number, reason: string): void {
  const allowed =
    code === CLOSE.stopping ||
    code === INTERNAL_ERROR ||
    code === SERVICE_RESTART ||
    (code >= 4000 && code < 5000)
  webSocket.close(allowed ? code : INTERNAL_ERROR, Buffer.from(encodeCloseReason(reason)))
}

/**
 * Starts the Noise handshake that challenges an agent to prove its key. Returns null if the key is invalid.
 */
function createKeyChallenge(key: Uint8Array): ReturnType<typeof noiseInitiate> | null {
  try {
    return noiseInitiate(key, REGISTER_PROLOGUE)
  } catch {
    return null
  }
}
