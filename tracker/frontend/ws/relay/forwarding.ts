// Relays calls from a web UI on one replica to an agent that is connected to another. The web UI's replica
// queries all others, and the first that has the agent handles the call. Agent locations are not cached, and
// nothing is buffered for unreachable replicas. The endpoints number their messages, so a lost one ends the
// call and the web UI reconnects.
//
// A message between replicas (threads/relay.ts) consists of MARK, a type byte, the u32 channel number at the
// web UI's replica, and a body.

import { decodeEnd, encodeEnd, RELAY_CLOSE } from '@skep/wire/agent/agent-relay.ts'
import { type Callee, type Caller, type ConnectedAgents, parseCallTarget } from './connections.ts'

/** Prefix that distinguishes these messages from WebTorrent relays, which start with an info_hash. */
const MARK = Buffer.from('skep: calls of pages', 'latin1')
const HEAD_BYTES = MARK.length + 5
/** Looks up an agent. The body is the agent's identifier and the first message. */
const LOOKUP = 1
/** The agent is not connected to this replica. */
const NOT_FOUND = 2
const TO_UI = 3
const TO_AGENT = 4
const END_UI = 5
const END_AGENT = 6
/** Timeout for a lookup, in milliseconds. */
const LOOKUP_TIMEOUT_MS = 3000
/** Maximum number of concurrent lookups and calls from this replica's web UI clients. */
const MAX_CALLS = 1000
const SERVICE_RESTART = 1012

export const isCall = (body: Uint8Array): boolean =>
  body.length >= HEAD_BYTES && MARK.equals(body.subarray(0, MARK.length))

type OutgoingCall = {
  readonly caller: Caller
  /** Members that have not replied yet. */
  readonly awaited: Set<number>
  readonly askedMs: number
  /** The member that has the agent, or 0 if not known yet. */
  home: number
}

export class AgentCalls {
  private readonly lines: ConnectedAgents
  private readonly relay: (to: number, body: Uint8Array) => void
  private reachable: ReadonlySet<number> = new Set()
  /** Calls from local web UI clients, by channel. */
  private readonly outgoing = new Map<number, OutgoingCall>()
  /** Calls to local agents, keyed by the calling replica and its channel. */
  private readonly incoming = new Map<string, { readonly from: number; readonly callee: Callee }>()
  private last = 0

  constructor(lines: ConnectedAgents, relay: (to: number, body: Uint8Array) => void) {
    this.lines = lines
    this.relay = relay
  }

  /** Starts a call with the web UI's first message. `caller` receives the result later. */
  call(message: Uint8Array, caller: Caller, nowMs: number): Callee {
    const noAgent = { hear() {}, ended() {} }
    if (this.reachable.size === 0 || this.outgoing.size >= MAX_CALLS) {
      caller.ended(RELAY_CLOSE.agentNotFound, 'this agent is not connected')
      return noAgent
    }
    const channel = ++this.last
    const outgoing: OutgoingCall = { caller, awaited: new Set(this.reachable), askedMs: nowMs, home: 0 }
    this.outgoing.set(channel, outgoing)
    for (const member of this.reachable) this.sendTo(member, LOOKUP, channel, message)
    return {
      // Drop data sent before the agent's reply, because the encrypted channel does not exist yet.
      hear: (bytes) => {
        if (outgoing.home !== 0) this.sendTo(outgoing.home, TO_AGENT, channel, bytes)
      },
      ended: () => {
        if (!this.outgoing.delete(channel)) return
        for (const member of outgoing.home === 0 ? this.reachable : [outgoing.home])
          this.sendTo(member, END_AGENT, channel)
      },
    }
  }

  private sendTo(to: number, kind: number, channel: number, body: Uint8Array = new Uint8Array(0)): void {
    const bytes = new Uint8Array(HEAD_BYTES + body.length)
    bytes.set(MARK)
    bytes[MARK.length] = kind
    new DataView(bytes.buffer).setUint32(MARK.length + 1, channel)
    bytes.set(body, HEAD_BYTES)
    this.relay(to, bytes)
  }

  relayed(from: number, bytes: Uint8Array): void {
    const channel = new DataView(bytes.buffer, bytes.byteOffset).getUint32(MARK.length + 1)
    const body = bytes.subarray(HEAD_BYTES)
    switch (bytes[MARK.length]) {
      case LOOKUP:
        this.handleLookup(from, channel, body)
        return
      case TO_AGENT:
        this.incoming.get(`${from}/${channel}`)?.callee.hear(body)
        return
      case END_AGENT:
        this.forget(`${from}/${channel}`)
        return
      default:
        this.handleReply(from, bytes[MARK.length]!, channel, body)
    }
  }

  private handleLookup(from: number, channel: number, message: Uint8Array): void {
    const called = parseCallTarget(message)
    const key = `${from}/${channel}`
    const caller: Caller = {
      hear: (bytes) => this.sendTo(from, TO_UI, channel, bytes),
      ended: (code, reason) => {
        this.incoming.delete(key)
        this.sendTo(from, END_UI, channel, encodeEnd(code, reason))
      },
    }
    const callee = called === null ? null : this.lines.call(called.who, called.first, caller)
    if (callee === null) this.sendTo(from, NOT_FOUND, channel)
    else this.incoming.set(key, { from, callee })
  }

  private handleReply(from: number, kind: number, channel: number, body: Uint8Array): void {
    const outgoing = this.outgoing.get(channel)
    // Another replica replied first, or the web UI has disconnected. An agent connected to two replicas
    // replies twice.
    if (outgoing === undefined || (outgoing.home !== 0 && outgoing.home !== from)) {
      if (kind === TO_UI) this.sendTo(from, END_AGENT, channel)
      return
    }
    if (kind === NOT_FOUND) {
      outgoing.awaited.delete(from)
      if (outgoing.awaited.size === 0) this.end(channel, RELAY_CLOSE.agentNotFound, 'this agent is not connected')
      return
    }
    outgoing.home = from
    if (kind === TO_UI) outgoing.caller.hear(body)
    else if (kind === END_UI) {
      const { code, reason } = decodeEnd(body)
      this.end(channel, code, reason)
    }
  }

  private end(channel: number, code: number, reason: string): void {
    const outgoing = this.outgoing.get(channel)
    this.outgoing.delete(channel)
    outgoing?.caller.ended(code, reason)
  }

  private forget(key: string): void {
    const incoming = this.incoming.get(key)
    this.incoming.delete(key)
    incoming?.callee.ended()
  }

  /** Sets the members that are currently reachable, and ends the calls through all others. */
  reached(members: readonly number[]): void {
    this.reachable = new Set(members)
    for (const [channel, { home }] of this.outgoing)
      if (home !== 0 && !this.reachable.has(home))
        this.end(channel, SERVICE_RESTART, 'the replica that relays this agent is unreachable')
    for (const [key, { from }] of this.incoming) if (!this.reachable.has(from)) this.forget(key)
  }

  sweep(nowMs: number): void {
    for (const [channel, { home, askedMs }] of this.outgoing)
      if (home === 0 && nowMs - askedMs > LOOKUP_TIMEOUT_MS)
        this.end(channel, RELAY_CLOSE.agentNotFound, 'this agent is not connected')
  }
}
