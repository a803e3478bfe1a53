// Tracks the agents connected to this replica and multiplexes web UI calls onto their connections, with one
// channel per call. It does not handle sockets or inspect the relayed data.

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
const MAX_CALLS_PER_AGENT = 64
/**
 * WebSocket close code 1012, Service Restart (IANA registry, RFC 6455 section 7.4). The client should
 * reconnect.
 */
const SERVICE_RESTART = 1012
const INTERNAL_ERROR = 1011

/** A web UI client, on this or another replica. */
export type Caller = {
  deliver(bytes: Uint8Array): void
  /** Ends the call with a WebSocket close code and reason. */
  close(code: number, reason: string): void
}

/** The agent's end of one relayed connection from a web UI. */
export type Callee = {
  deliver(bytes: Uint8Array): void
  /** Signals that the caller has disconnected. */
  close(): void
}

/**
 * Splits a call's first message into the agent identifier and the payload, or returns null if it is
 * malformed. The identifier is a `TARGET_KIND` byte followed by a public key or pairing code, with one
 * character per byte.
 */
export const parseCallTarget = (
  message: Uint8Array,
): { readonly identifier: string; readonly first: Uint8Array } | null => {
  const bytes =
    message[0] === TARGET_KIND.key ? 33 : message[0] === TARGET_KIND.nameplate ? 1 + NAMEPLATE_LENGTH : 0
  if (bytes === 0 || message.length <= bytes) return null
  return { identifier: String.fromCharCode(...message.subarray(0, bytes)), first: message.subarray(bytes) }
}

export class ConnectedAgents {
  private readonly agents = new Map<string, ConnectedAgent>()

  get size(): number {
    return this.agents.size
  }

  /**
   * Registers an agent that has proven ownership of `key`. `send` writes to its connection. An earlier
   * connection with the same key is presumably dead, and its `onReplaced` callback is called.
   */
  register(key: Uint8Array, send: (frame: Uint8Array) => void, onReplaced: () => void): ConnectedAgent {
    const identifier = String.fromCharCode(TARGET_KIND.key, ...key)
    const agent = new ConnectedAgent(identifier, send, onReplaced)
    this.agents.get(identifier)?.onReplaced()
    this.agents.set(identifier, agent)
    return agent
  }

  unregister(agent: ConnectedAgent): void {
    if (this.agents.get(agent.identifier) === agent) this.agents.delete(agent.identifier)
    agent.disconnect()
  }

  /**
   * Opens a relayed connection from a web UI to an agent. Returns null if the agent is not connected to this
   * replica.
   */
  call(identifier: string, first: Uint8Array, caller: Caller): Callee | null {
    const agent = this.agents.get(identifier) ?? this.findByPairingCode(identifier)
    return agent?.call(Uint8Array.of(identifier.charCodeAt(0), ...first), caller) ?? null
  }

  private findByPairingCode(identifier: string): ConnectedAgent | undefined {
    if (identifier.charCodeAt(0) !== TARGET_KIND.nameplate) return undefined
    for (const agent of this.agents.values()) if (agent.pairingCode === identifier) return agent
    return undefined
  }
}

export class ConnectedAgent {
  readonly identifier: string
  /**
   * The agent's pairing code, prefixed with its `TARGET_KIND` byte. '' if the agent is not in pairing mode.
   */
  pairingCode = ''
  readonly onReplaced: () => void
  private readonly send: (frame: Uint8Array) => void
  private readonly calls = new Map<number, Caller>()
  private lastChannel = 0

  constructor(identifier: string, send: (frame: Uint8Array) => void, onReplaced: () => void) {
    this.identifier = identifier
    this.send = send
    this.onReplaced = onReplaced
  }

  call(first: Uint8Array, caller: Caller): Callee {
    const channel = ++this.lastChannel
    if (this.calls.size >= MAX_CALLS_PER_AGENT) {
      caller.close(
        CLOSE.busy,
        `this agent has reached its limit of ${MAX_CALLS_PER_AGENT} web UI connections`,
      )
      return { deliver() {}, close() {} }
    }
    this.calls.set(channel, caller)
    this.send(encodeFrame(FRAME_KIND.open, channel, first))
    return {
      deliver: (bytes) => {
        if (this.calls.has(channel)) this.send(encodeFrame(FRAME_KIND.data, channel, bytes))
      },
      close: () => {
        if (this.calls.delete(channel))
          this.send(encodeFrame(FRAME_KIND.end, channel, encodeEndBody(SERVICE_RESTART, '')))
      },
    }
  }

  /** Handles a frame from the agent. Returns false if the frame is invalid. */
  handleFrame({ kind, channel, body }: Frame): boolean {
    const caller = this.calls.get(channel)
    switch (kind) {
      case FRAME_KIND.data:
        // The caller may have disconnected while the frame was in flight.
        caller?.deliver(body)
        return true
      case FRAME_KIND.end: {
        this.calls.delete(channel)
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

  disconnect(): void {
    for (const caller of this.calls.values())
      caller.close(SERVICE_RESTART, 'the agent disconnected from the relay')
    this.calls.clear()
  }
}
