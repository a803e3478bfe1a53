// Tracks the agents connected to this replica and multiplexes web UI calls onto their connections, with one
// channel per call. It does not handle sockets or inspect the relayed data.

import { FairSlots } from '@skep/cli/limits/fair-slots.ts'
import {
  decodeEndBody,
  encodeEndBody,
  encodeFrame,
  FRAME_KIND,
  type Frame,
  NAMEPLATE_LENGTH,
  TARGET_KIND,
} from '@skep/wire/agent/agent-relay.ts'
import { CLOSE } from '@skep/wire/agent/control-socket.ts'

/** Maximum number of concurrent web UI connections (calls) per agent. */
const MAX_UI_CONNECTIONS_PER_AGENT = 64
/**
 * WebSocket close code 1012, Service Restart (IANA registry, RFC 6455 section 7.4). The client should
 * reconnect.
 */
const SERVICE_RESTART = 1012
const INTERNAL_ERROR = 1011
const UI_LIMIT_MESSAGE = `this agent has reached its limit of ${MAX_UI_CONNECTIONS_PER_AGENT} web UI connections`

/** A web UI client, on this or another replica. */
export type WebUiEndpoint = {
  /** A key for the client's IPv4 address or IPv6 /64, or '' if its replica does not report it. */
  readonly network: string
  deliver(bytes: Uint8Array): void
  /** Closes the web UI's connection with a WebSocket close code and reason. */
  close(code: number, reason: string): void
}

/** The agent's end of one relayed connection from a web UI. */
export type AgentEndpoint = {
  deliver(bytes: Uint8Array): void
  /** Tells the agent that the web UI has disconnected. */
  close(): void
}

/**
 * Splits a web UI's first message into the identifier of the agent that it wants and the payload, or returns
 * null if it is malformed. The identifier is a `TARGET_KIND` byte followed by a public key or pairing code,
 * with one character per byte.
 */
export const parseTargetAgent = (
  message: Uint8Array,
): { readonly agentIdentifier: string; readonly firstPayload: Uint8Array } | null => {
  const bytes =
    message[0] === TARGET_KIND.key ? 33 : message[0] === TARGET_KIND.nameplate ? 1 + NAMEPLATE_LENGTH : 0
  if (bytes === 0 || message.length <= bytes) return null
  return {
    agentIdentifier: String.fromCharCode(...message.subarray(0, bytes)),
    firstPayload: message.subarray(bytes),
  }
}

export class ConnectedAgents {
  private readonly agentsByIdentifier = new Map<string, ConnectedAgent>()

  get size(): number {
    return this.agentsByIdentifier.size
  }

  /**
   * Registers an agent that has proven ownership of `key`. `send` writes to its connection. An earlier
   * connection with the same key is presumably dead, and its `onReplacedByNewConnection` callback is called.
   */
  register(key: Uint8Array, send: (frame: Uint8Array) => void, onReplaced: () => void): ConnectedAgent {
    const identifier = String.fromCharCode(TARGET_KIND.key, ...key)
    const agent = new ConnectedAgent(identifier, send, onReplaced)
    this.agentsByIdentifier.get(identifier)?.onReplacedByNewConnection()
    this.agentsByIdentifier.set(identifier, agent)
    return agent
  }

  unregister(agent: ConnectedAgent): void {
    if (this.agentsByIdentifier.get(agent.agentIdentifier) === agent)
      this.agentsByIdentifier.delete(agent.agentIdentifier)
    agent.closeAllWebUis()
  }

  /**
   * Opens a relayed connection from a web UI to an agent. Returns null if the agent is not connected to this
   * replica.
   */
  connectWebUi(identifier: string, first: Uint8Array, caller: WebUiEndpoint): AgentEndpoint | null {
    const agent = this.agentsByIdentifier.get(identifier) ?? this.findByPairingCode(identifier)
    return agent?.connectWebUi(Uint8Array.of(identifier.charCodeAt(0), ...first), caller) ?? null
  }

  private findByPairingCode(identifier: string): ConnectedAgent | undefined {
    if (identifier.charCodeAt(0) !== TARGET_KIND.nameplate) return undefined
    for (const agent of this.agentsByIdentifier.values()) if (agent.pairingCode === identifier) return agent
    return undefined
  }
}

export class ConnectedAgent {
  readonly agentIdentifier: string
  /**
   * The agent's pairing code, prefixed with its `TARGET_KIND` byte. '' if the agent is not in pairing mode.
   */
  pairingCode = ''
  readonly onReplacedByNewConnection: () => void
  private readonly send: (frame: Uint8Array) => void
  private readonly webUisByChannel = new Map<number, WebUiEndpoint>()
  private readonly channelSlots = new FairSlots<number>(MAX_UI_CONNECTIONS_PER_AGENT, (channel) =>
    this.endChannel(channel)?.close(CLOSE.busy, UI_LIMIT_MESSAGE),
  )
  private lastChannelNumber = 0

  constructor(identifier: string, send: (frame: Uint8Array) => void, onReplaced: () => void) {
    this.agentIdentifier = identifier
    this.send = send
    this.onReplacedByNewConnection = onReplaced
  }

  connectWebUi(first: Uint8Array, caller: WebUiEndpoint): AgentEndpoint {
    const channel = ++this.lastChannelNumber
    if (!this.channelSlots.tryAcquire(channel, { identity: '', network: caller.network, isAdmin: false })) {
      caller.close(CLOSE.busy, UI_LIMIT_MESSAGE)
      return { deliver() {}, close() {} }
    }
    this.webUisByChannel.set(channel, caller)
    this.send(encodeFrame(FRAME_KIND.network, channel, Buffer.from(caller.network)))
    this.send(encodeFrame(FRAME_KIND.open, channel, first))
    return {
      deliver: (bytes) => {
        if (this.webUisByChannel.has(channel)) this.send(encodeFrame(FRAME_KIND.data, channel, bytes))
      },
      close: () => void this.endChannel(channel),
    }
  }

  /** Tells the agent that a channel has ended. Returns its web UI, or undefined if it had ended before. */
  private endChannel(channel: number): WebUiEndpoint | undefined {
    const caller = this.webUisByChannel.get(channel)
    this.channelSlots.release(channel)
    if (this.webUisByChannel.delete(channel))
      this.send(encodeFrame(FRAME_KIND.end, channel, encodeEndBody(SERVICE_RESTART, '')))
    return caller
  }

  /** Handles a frame from the agent. Returns false if the frame is invalid. */
  handleFrame({ kind, channel, body }: Frame): boolean {
    const caller = this.webUisByChannel.get(channel)
    switch (kind) {
      case FRAME_KIND.data:
        // The web UI may have disconnected while the agent's frame was in flight.
        caller?.deliver(body)
        return true
      case FRAME_KIND.end: {
        this.webUisByChannel.delete(channel)
        this.channelSlots.release(channel)
        const { code, reason } = decodeEndBody(body)
        caller?.close(code >= 4000 && code < 5000 ? code : INTERNAL_ERROR, reason)
        return true
      }
      case FRAME_KIND.nameplate:
        this.pairingCode =
          body.length === NAMEPLATE_LENGTH ? String.fromCharCode(TARGET_KIND.nameplate, ...body) : ''
        return body.length === NAMEPLATE_LENGTH || body.length === 0
      default:
        return false
    }
  }

  closeAllWebUis(): void {
    for (const caller of this.webUisByChannel.values())
      caller.close(SERVICE_RESTART, 'the agent disconnected from the relay')
    this.webUisByChannel.clear()
  }
}
