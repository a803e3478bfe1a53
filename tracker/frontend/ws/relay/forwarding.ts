// Relays calls from a web UI on one replica to an agent that is connected to another. The web UI's replica
// queries all others, and the first that has the agent handles the call. Agent locations are not cached, and
// nothing is buffered for unreachable replicas. The endpoints number their messages, so a lost one ends the
// call and the web UI reconnects.
//
// A message between replicas (threads/relay.ts) consists of RELAY_PREFIX, a type byte, the u32 channel number
// at the web UI's replica, and a body.

import { decodeEndBody, encodeEndBody, RELAY_CLOSE } from '@skep/wire/agent/agent-relay.ts'
import {
  type AgentEndpoint,
  type ConnectedAgents,
  parseTargetAgent,
  type WebUiEndpoint,
} from './connections.ts'

/**
 * Prefix that distinguishes these messages from WebTorrent relays, which start with an info_hash. It is part
 * of the protocol between replicas and must not change.
 */
const RELAY_PREFIX = Buffer.from('skep: calls of pages', 'latin1')
const MESSAGE_HEADER_BYTES = RELAY_PREFIX.length + 5
/**
 * Message type that asks a replica to connect to an agent if it has it. The body is the agent's identifier
 * and the first message.
 */
const MESSAGE_LOOKUP_AGENT = 1
/** Message type that replies to a lookup if the agent is not connected to the replying replica. */
const MESSAGE_AGENT_NOT_FOUND = 2
const MESSAGE_DATA_TO_WEB_UI = 3
const MESSAGE_DATA_TO_AGENT = 4
const MESSAGE_CLOSE_WEB_UI_SIDE = 5
const MESSAGE_CLOSE_AGENT_SIDE = 6
/**
 * Message type that precedes a lookup. The body is the key of the web UI's network. It is sent on channel 0,
 * which is never in use, so that version 0.4.0 ignores it.
 */
const MESSAGE_CLIENT_NETWORK = 7
/** How long to wait for another replica to report that it has the agent, in milliseconds. */
const AGENT_LOOKUP_TIMEOUT_MS = 3000
const SERVICE_RESTART = 1012

export const isAgentRelayMessage = (body: Uint8Array): boolean =>
  body.length >= MESSAGE_HEADER_BYTES && RELAY_PREFIX.equals(body.subarray(0, RELAY_PREFIX.length))

type OutgoingUiConnection = {
  readonly webUi: WebUiEndpoint
  /** Cluster members that have not yet replied whether the agent is connected to them. */
  readonly membersYetToReply: Set<number>
  readonly startedMs: number
  /** ID of the cluster member that the agent is connected to, or 0 if not known yet. */
  agentMemberId: number
}

export class CrossReplicaAgentRelay {
  private readonly agents: ConnectedAgents
  private readonly sendToReplica: (to: number, body: Uint8Array) => void
  private reachableMembers: ReadonlySet<number> = new Set()
  /** Connections from this replica's web UI clients to agents on other replicas, by channel number. */
  private readonly outgoingByChannel = new Map<number, OutgoingUiConnection>()
  /**
   * Connections from web UI clients on other replicas to this replica's agents, by member ID and channel
   * number.
   */
  private readonly incomingByMemberAndChannel = new Map<
    string,
    { readonly fromMember: number; readonly agent: AgentEndpoint }
  >()
  /** The network of the client in each member's next lookup, by member ID. */
  private readonly nextClientNetworkByMember = new Map<number, string>()
  private lastChannelNumber = 0

  constructor(agents: ConnectedAgents, relay: (to: number, body: Uint8Array) => void) {
    this.agents = agents
    this.sendToReplica = relay
  }

  /**
   * Asks all reachable replicas for the agent named in the web UI's first message. `caller` receives the
   * result later.
   */
  connectToRemoteAgent(message: Uint8Array, webUi: WebUiEndpoint, nowMs: number): AgentEndpoint {
    const noAgent = { deliver() {}, close() {} }
    if (this.reachableMembers.size === 0) {
      webUi.close(RELAY_CLOSE.agentNotFound, 'this agent is not connected')
      return noAgent
    }
    const channel = ++this.lastChannelNumber
    const outgoing: OutgoingUiConnection = {
      webUi,
      membersYetToReply: new Set(this.reachableMembers),
      startedMs: nowMs,
      agentMemberId: 0,
    }
    this.outgoingByChannel.set(channel, outgoing)
    for (const member of this.reachableMembers) {
      this.sendTo(member, MESSAGE_CLIENT_NETWORK, 0, Buffer.from(webUi.network))
      this.sendTo(member, MESSAGE_LOOKUP_AGENT, channel, message)
    }
    return {
      // Drop data that the web UI sends before the agent has replied, because their encrypted channel does
      // not exist yet.
      deliver: (bytes) => {
        if (outgoing.agentMemberId !== 0)
          this.sendTo(outgoing.agentMemberId, MESSAGE_DATA_TO_AGENT, channel, bytes)
      },
      close: () => {
        if (!this.outgoingByChannel.delete(channel)) return
        for (const member of outgoing.agentMemberId === 0 ? this.reachableMembers : [outgoing.agentMemberId])
          this.sendTo(member, MESSAGE_CLOSE_AGENT_SIDE, channel)
      },
    }
  }

  private sendTo(to: number, kind: number, channel: number, body: Uint8Array = new Uint8Array(0)): void {
    const bytes = new Uint8Array(MESSAGE_HEADER_BYTES + body.length)
    bytes.set(RELAY_PREFIX)
    bytes[RELAY_PREFIX.length] = kind
    new DataView(bytes.buffer).setUint32(RELAY_PREFIX.length + 1, channel)
    bytes.set(body, MESSAGE_HEADER_BYTES)
    this.sendToReplica(to, bytes)
  }

  handleReplicaMessage(from: number, bytes: Uint8Array): void {
    const channel = new DataView(bytes.buffer, bytes.byteOffset).getUint32(RELAY_PREFIX.length + 1)
    const body = bytes.subarray(MESSAGE_HEADER_BYTES)
    switch (bytes[RELAY_PREFIX.length]) {
      case MESSAGE_CLIENT_NETWORK:
        this.nextClientNetworkByMember.set(from, new TextDecoder().decode(body))
        return
      case MESSAGE_LOOKUP_AGENT:
        this.handleLookup(from, channel, body)
        return
      case MESSAGE_DATA_TO_AGENT:
        this.incomingByMemberAndChannel.get(`${from}/${channel}`)?.agent.deliver(body)
        return
      case MESSAGE_CLOSE_AGENT_SIDE:
        this.closeIncomingConnection(`${from}/${channel}`)
        return
      default:
        this.handleReply(from, bytes[RELAY_PREFIX.length]!, channel, body)
    }
  }

  private handleLookup(fromMember: number, channel: number, message: Uint8Array): void {
    const target = parseTargetAgent(message)
    const key = `${fromMember}/${channel}`
    const network = this.nextClientNetworkByMember.get(fromMember) ?? ''
    this.nextClientNetworkByMember.delete(fromMember)
    let isClosed = false
    const caller: WebUiEndpoint = {
      network,
      deliver: (bytes) => this.sendTo(fromMember, MESSAGE_DATA_TO_WEB_UI, channel, bytes),
      close: (code, reason) => {
        isClosed = true
        this.incomingByMemberAndChannel.delete(key)
        this.sendTo(fromMember, MESSAGE_CLOSE_WEB_UI_SIDE, channel, encodeEndBody(code, reason))
      },
    }
    const agent =
      target === null ? null : this.agents.connectWebUi(target.agentIdentifier, target.firstPayload, caller)
    if (agent === null) this.sendTo(fromMember, MESSAGE_AGENT_NOT_FOUND, channel)
    else if (!isClosed) this.incomingByMemberAndChannel.set(key, { fromMember, agent })
  }

  private handleReply(from: number, kind: number, channel: number, body: Uint8Array): void {
    const outgoing = this.outgoingByChannel.get(channel)
    // Ignore the reply if the web UI has disconnected or is already served by another replica, which happens
    // when an agent is connected to two replicas.
    if (outgoing === undefined || (outgoing.agentMemberId !== 0 && outgoing.agentMemberId !== from)) {
      if (kind === MESSAGE_DATA_TO_WEB_UI) this.sendTo(from, MESSAGE_CLOSE_AGENT_SIDE, channel)
      return
    }
    if (kind === MESSAGE_AGENT_NOT_FOUND) {
      outgoing.membersYetToReply.delete(from)
      if (outgoing.membersYetToReply.size === 0)
        this.closeOutgoingConnection(channel, RELAY_CLOSE.agentNotFound, 'this agent is not connected')
      return
    }
    outgoing.agentMemberId = from
    if (kind === MESSAGE_DATA_TO_WEB_UI) outgoing.webUi.deliver(body)
    else if (kind === MESSAGE_CLOSE_WEB_UI_SIDE) {
      const { code, reason } = decodeEndBody(body)
      this.closeOutgoingConnection(channel, code, reason)
    }
  }

  private closeOutgoingConnection(channel: number, code: number, reason: string): void {
    const outgoing = this.outgoingByChannel.get(channel)
    this.outgoingByChannel.delete(channel)
    outgoing?.webUi.close(code, reason)
  }

  private closeIncomingConnection(key: string): void {
    const incoming = this.incomingByMemberAndChannel.get(key)
    this.incomingByMemberAndChannel.delete(key)
    incoming?.agent.close()
  }

  /**
   * Sets the cluster members that are currently reachable, and closes the connections that are relayed
   * through any other member.
   */
  setReachableMembers(members: readonly number[]): void {
    this.reachableMembers = new Set(members)
    for (const [channel, { agentMemberId: owner }] of this.outgoingByChannel)
      if (owner !== 0 && !this.reachableMembers.has(owner))
        this.closeOutgoingConnection(
          channel,
          SERVICE_RESTART,
          'the replica that relays this agent is unreachable',
        )
    for (const [key, { fromMember }] of this.incomingByMemberAndChannel)
      if (!this.reachableMembers.has(fromMember)) this.closeIncomingConnection(key)
  }

  expireAgentLookups(nowMs: number): void {
    for (const [channel, { agentMemberId: owner, startedMs }] of this.outgoingByChannel)
      if (owner === 0 && nowMs - startedMs > AGENT_LOOKUP_TIMEOUT_MS)
        this.closeOutgoingConnection(channel, RELAY_CLOSE.agentNotFound, 'this agent is not connected')
  }
}
