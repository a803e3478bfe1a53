// Tracks the agents connected to this replica and multiplexes web UI calls onto their connections, with one
// channel per call. It does not handle sockets or inspect the relayed data.

import {
  decodeEnd,
  encodeEnd,
  encodeFrame,
  FRAME,
  type Frame,
  NAMEPLATE_LENGTH,
  TARGET,
} from '@skep/wire/agent/agent-relay.ts'
import { CLOSE } from '@skep/wire/agent/control-socket.ts'

/** Maximum number of concurrent calls per agent. */
const MAX_CALLS_PER_AGENT = 64
/**
 * WebSocket close code 1012, Service Restart (IANA registry, RFC 6455 section 7.4). The client should
 * reconnect.
 */
const SERVICE_RESTART = 1012
const INTERNAL_ERROR = 1011

/** A web UI client, on this or another replica. */
export type Caller = {
  hear(bytes: Uint8Array): void
  /** Ends the call with a WebSocket close code and reason. */
  ended(code: number, reason: string): void
}

/** An agent, as seen by one caller. */
export type Callee = {
  hear(bytes: Uint8Array): void
  /** Signals that the caller has disconnected. */
  ended(): void
}

/**
 * Splits a call's first message into the agent identifier and the payload, or returns null if it is
 * malformed. The identifier is a `TO` byte followed by a public key or pairing code, with one character per
 * byte.
 */
export const parseCallTarget = (
  message: Uint8Array,
): { readonly who: string; readonly first: Uint8Array } | null => {
  const bytes = message[0] === TARGET.key ? 33 : message[0] === TARGET.nameplate ? 1 + NAMEPLATE_LENGTH : 0
  if (bytes === 0 || message.length <= bytes) return null
  return { who: String.fromCharCode(...message.subarray(0, bytes)), first: message.subarray(bytes) }
}

export class ConnectedAgents {
  private readonly agents = new Map<string, ConnectedAgent>()

  get size(): number {
    return this.agents.size
  }

  /**
   * Registers an agent that has proven ownership of `key`. `send` writes to its connection. An earlier
   * connection with the same key is presumably dead, and its `replaced` callback is called.
   */
  hold(key: Uint8Array, send: (frame: Uint8Array) => void, replaced: () => void): ConnectedAgent {
    const who = String.fromCharCode(TARGET.key, ...key)
    const agent = new ConnectedAgent(who, send, replaced)
    this.agents.get(who)?.replaced()
    this.agents.set(who, agent)
    return agent
  }

  leave(agent: ConnectedAgent): void {
    if (this.agents.get(agent.who) === agent) this.agents.delete(agent.who)
    agent.gone()
  }

  /** Starts a call. Returns null if the agent is not connected to this replica. */
  call(who: string, first: Uint8Array, caller: Caller): Callee | null {
    const agent = this.agents.get(who) ?? this.findByPairingCode(who)
    return agent?.call(Uint8Array.of(who.charCodeAt(0), ...first), caller) ?? null
  }

  private findByPairingCode(who: string): ConnectedAgent | undefined {
    if (who.charCodeAt(0) !== TARGET.nameplate) return undefined
    for (const agent of this.agents.values()) if (agent.plate === who) return agent
    return undefined
  }
}

export class ConnectedAgent {
  readonly who: string
  /** The agent's pairing code, as a call identifier. '' if it is not in pairing mode. */
  plate = ''
  readonly replaced: () => void
  private readonly send: (frame: Uint8Array) => void
  private readonly calls = new Map<number, Caller>()
  private last = 0

  constructor(who: string, send: (frame: Uint8Array) => void, replaced: () => void) {
    this.who = who
    this.send = send
    this.replaced = replaced
  }

  call(first: Uint8Array, caller: Caller): Callee {
    const channel = ++this.last
    if (this.calls.size >= MAX_CALLS_PER_AGENT) {
      caller.ended(CLOSE.busy, `this agent has reached its limit of ${MAX_CALLS_PER_AGENT} web UI connections`)
      return { hear() {}, ended() {} }
    }
    this.calls.set(channel, caller)
    this.send(encodeFrame(FRAME.open, channel, first))
    return {
      hear: (bytes) => {
        if (this.calls.has(channel)) this.send(encodeFrame(FRAME.data, channel, bytes))
      },
      ended: () => {
        if (this.calls.delete(channel))
          this.send(encodeFrame(FRAME.end, channel, encodeEnd(SERVICE_RESTART, '')))
      },
    }
  }

  /** Handles a frame from the agent. Returns false if the frame is invalid. */
  heard({ kind, channel, body }: Frame): boolean {
    const caller = this.calls.get(channel)
    switch (kind) {
      case FRAME.data:
        // The caller may have disconnected while the frame was in flight.
        caller?.hear(body)
        return true
      case FRAME.end: {
        this.calls.delete(channel)
        const { code, reason } = decodeEnd(body)
        caller?.ended(code >= 4000 && code < 5000 ? code : INTERNAL_ERROR, reason)
        return true
      }
      case FRAME.nameplate:
        this.plate = body.length === NAMEPLATE_LENGTH ? String.fromCharCode(TARGET.nameplate, ...body) : ''
        return body.length === NAMEPLATE_LENGTH || body.length === 0
      default:
        return false
    }
  }

  gone(): void {
    for (const caller of this.calls.values())
      caller.ended(SERVICE_RESTART, 'the agent disconnected from the relay')
    this.calls.clear()
  }
}
