// Relays calls from a web UI on one replica to an agent that is connected to another. The web UI's replica
// queries all others, and the first that has the agent handles the call. Agent locations are not cached, and
// nothing is buffered for unreachable replicas. The endpoints number their messages, so a lost one ends the
// call and the web UI reconnects.
//
// A message between replicas (threads/relay.ts) consists of RELAY_PREFIX, a type byte, the u32 channel number
// at the web UI's replica, and a body.

import { decodeEndBody, encodeEndBody, RELAY_CLOSE } from '@skep/wire/agent/agent-relay.ts'
import { type Callee, type Caller, type ConnectedAgents, parseCallTarget } from './connections.ts'

/**
 * Prefix that distinguishes these messages from WebTorrent relays, which start with an info_hash. It is part
 * of the protocol between replicas and must not change.
 */
const RELAY_PREFIX = Buffer.from('skep: calls of pages', 'latin1')
const HEAD_BYTES = RELAY_PREFIX.length + 5
/**
 * Message type that asks a replica to connect to an agent if it has it. The body is the agent's identifier
 * and the first message.
 */
const LOOKUP = 1
/** Message type that replies to a lookup if the agent is not connected to the replying replica. */
const NOT_FOUND = 2
const TO_UI = 3
const TO_AGENT = 4
const END_UI = 5
const END_AGENT = 6
/** How long to wait for another replica to report that it has the agent, in milliseconds. */
const LOOKUP_TIMEOUT_MS = 3000
/** Maximum number of concurrent lookups and calls from this replica's web UI clients. */
const MAX_CALLS = 1000
const SERVICE_RESTART = 1012

export const isAgentRelayMessage = (body: Uint8Array): boolean =>
  body.length >= HEAD_BYTES && RELAY_PREFIX.equals(body.subarray(0, RELAY_PREFIX.length))

type OutgoingCall = {
  readonly caller: Caller
  /** Cluster members that have not yet replied whether the agent is connected to them. */
  readonly pendingMembers: Set<number>
  readonly startedMs: number
  /** ID of the cluster member that the agent is connected to, or 0 if not known yet. */
  agentMember: number
}

export class AgentCalls {
  private readonly agents: ConnectedAgents
  private readonly relay: (to: number, body: Uint8Array) => void
  private reachable: ReadonlySet<number> = new Set()
  /** Calls from local web UI clients, by channel. */
  private readonly outgoing = new Map<number, OutgoingCall>()
  /** Calls to local agents, keyed by the calling replica and its channel. */
  private readonly incoming = new Map<string, { readonly from: number; readonly callee: Callee }>()
  private lastChannel = 0

  constructor(agents: ConnectedAgents, relay: (to: number, body: Uint8Array) => void) {
    this.agents = agents
    this.relay = relay
  }

  /**
   * Asks all reachable replicas for the agent named in the web UI's first message. `caller` receives the
   * result later.
   */
  call(message: Uint8Array, caller: Caller, nowMs: number): Callee {
    const noAgent = { deliver() {}, close() {} }
    if (this.reachable.size === 0 || this.outgoing.size >= MAX_CALLS) {
      caller.close(RELAY_CLOSE.agentNotFound, 'this agent is not connected')
      return noAgent
    }
    const channel = ++this.lastChannel
    const outgoing: OutgoingCall = {
      caller,
      pendingMembers: new Set(this.reachable),
      startedMs: nowMs,
      agentMember: 0,
    }
    this.outgoing.set(channel, outgoing)
    for (const member of this.reachable) this.sendTo(member, LOOKUP, channel, message)
    return {
      // Drop data sent before the agent's reply, because the encrypted channel does not exist yet.
      deliver: (bytes) => {
        if (outgoing.agentMember !== 0) this.sendTo(outgoing.agentMember, TO_AGENT, channel, bytes)
      },
      close: () => {
        if (!this.outgoing.delete(channel)) return
        for (const member of outgoing.agentMember === 0 ? this.reachable : [outgoing.agentMember])
          this.sendTo(member, END_AGENT, channel)
      },
    }
  }

  private sendTo(to: number, kind: number, channel: number, body: Uint8Array = new Uint8Array(0)): void {
    const bytes = new Uint8Array(HEAD_BYTES + body.length)
    bytes.set(RELAY_PREFIX)
    bytes[RELAY_PREFIX.length] = kind
    new DataView(bytes.buffer).setUint32(RELAY_PREFIX.length + 1, channel)
    bytes.set(body, HEAD_BYTES)
    this.relay(to, bytes)
  }

  handleRelayed(from: number, bytes: Uint8Array): void {
    const channel = new DataView(bytes.buffer, bytes.byteOffset).getUint32(RELAY_PREFIX.length + 1)
    const body = bytes.subarray(HEAD_BYTES)
    switch (bytes[RELAY_PREFIX.length]) {
      case LOOKUP:
        this.handleLookup(from, channel, body)
        return
      case TO_AGENT:
        this.incoming.get(`${from}/${channel}`)?.callee.deliver(body)
        return
      case END_AGENT:
        this.removeIncomingCall(`${from}/${channel}`)
        return
      default:
        this.handleReply(from, bytes[RELAY_PREFIX.length]!, channel, body)
    }
  }

  private handleLookup(from: number, channel: number, message: Uint8Array): void {
    const target = parseCallTarget(message)
    const key = `${from}/${channel}`
    const caller: Caller = {
      deliver: (bytes) => this.sendTo(from, TO_UI, channel, bytes),
      close: (code, reason) => {
        this.incoming.delete(key)
        this.sendTo(from, END_UI, channel, encodeEndBody(code, reason))
      },
    }
    const callee = target === null ? null : this.agents.call(target.identifier, target.first, caller)
    if (callee === null) this.sendTo(from, NOT_FOUND, channel)
    else this.incoming.set(key, { from, callee })
  }

  private handleReply(from: number, kind: number, channel: number, body: Uint8Array): void {
    const outgoing = this.outgoing.get(channel)
    // Another replica replied first, or the web UI has disconnected. An agent connected to two replicas
    // replies twice.
    if (outgoing === undefined || (outgoing.agentMember !== 0 && outgoing.agentMember !== from)) {
      if (kind === TO_UI) this.sendTo(from, END_AGENT, channel)
      return
    }
    if (kind === NOT_FOUND) {
      outgoing.pendingMembers.delete(from)
      if (outgoing.pendingMembers.size === 0)
        this.endOutgoingCall(channel, RELAY_CLOSE.agentNotFound, 'this agent is not connected')
      return
    }
    outgoing.agentMember = from
    if (kind === TO_UI) outgoing.caller.deliver(body)
    else if (kind === END_UI) {
      const { code, reason } = decodeEndBody(body)
      this.endOutgoingCall(channel, code, reason)
    }
  }

  private endOutgoingCall(channel: number, code: number, reason: string): void {
    const outgoing = this.outgoing.get(channel)
    this.outgoing.delete(channel)
    outgoing?.caller.close(code, reason)
  }

  private removeIncomingCall(key: string): void {
    const incoming = this.incoming.get(key)
    this.incoming.delete(key)
    incoming?.callee.close()
  }

  /** Sets the members that are currently reachable, and ends the calls through all others. */
  setReachable(members: readonly number[]): void {
    this.reachable = new Set(members)
    for (const [channel, { agentMember: owner }] of this.outgoing)
      if (owner !== 0 && !this.reachable.has(owner))
        this.endOutgoingCall(channel, SERVICE_RESTART, 'the replica that relays this agent is unreachable')
    for (const [key, { from }] of this.incoming) if (!this.reachable.has(from)) this.removeIncomingCall(key)
  }

  sweep(nowMs: number): void {
    for (const [channel, { agentMember: owner, startedMs }] of this.outgoing)
      if (owner === 0 && nowMs - startedMs > LOOKUP_TIMEOUT_MS)
        this.endOutgoingCall(channel, RELAY_CLOSE.agentNotFound, 'this agent is not connected')
  }
}
