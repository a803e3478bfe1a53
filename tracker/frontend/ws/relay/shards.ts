// Relays calls from a web UI to an agent that is connected to another shard. If the web UI's shard does not
// have the agent, the other shards are asked in turn, each over a channel to one of its replicas. The first
// message on a channel is the web UI's network, and its close reason is a WebSocket close code and a text.

import { RELAY_CLOSE } from '@skep/wire/agent/agent-relay.ts'
import type { ShardRoutes } from '../../../shard/ring/routes.ts'
import type { Channel, ShardChannels } from '../../../shard/transport/channels.ts'
import type { AgentEndpoint, WebUiEndpoint } from './connections.ts'

const SERVICE = 'agent-relay'
const SERVICE_RESTART = 1012

/** Connects a web UI to the agent that its first message names. */
export type ConnectToAgent = (firstMessage: Uint8Array, webUi: WebUiEndpoint) => AgentEndpoint

export type AgentRelayShards = {
  readonly routes: Pick<ShardRoutes, 'localShard' | 'shards'>
  readonly channels: ShardChannels
}

/** Extends the search for an agent from this shard to all shards, and serves the searches of other shards. */
export function searchingAllShards(
  { routes, channels }: AgentRelayShards,
  connectHere: ConnectToAgent,
): ConnectToAgent {
  channels.listen(SERVICE, (channel) => serveOtherShard(channel, connectHere))
  return (firstMessage, webUi) => {
    const remainingShards = routes.shards().flatMap(({ id }) => (id === routes.localShard ? [] : [id]))
    let remoteAgent: AgentEndpoint | null = null
    const searcher: WebUiEndpoint = {
      network: webUi.network,
      deliver(bytes) {
        remainingShards.length = 0
        webUi.deliver(bytes)
      },
      close(code, reason) {
        const shard = code === RELAY_CLOSE.agentNotFound ? remainingShards.shift() : undefined
        if (shard === undefined) webUi.close(code, reason)
        else remoteAgent = connectThrough(channels.open(shard, SERVICE), firstMessage, searcher)
      },
    }
    const localAgent = connectHere(firstMessage, searcher)
    return {
      deliver: (bytes) => (remoteAgent ?? localAgent).deliver(bytes),
      close: () => (remoteAgent ?? localAgent).close(),
    }
  }
}

function connectThrough(channel: Channel, firstMessage: Uint8Array, webUi: WebUiEndpoint): AgentEndpoint {
  let hasAgent = false
  channel.send(Buffer.from(webUi.network))
  channel.send(new Uint8Array(firstMessage))
  channel.receive({
    onMessage(bytes) {
      hasAgent = true
      webUi.deliver(bytes)
    },
    onClose(reason) {
      const [, code, text] = /^(\d{4}) (.*)$/s.exec(reason) ?? []
      if (code !== undefined) webUi.close(Number(code), text!)
      else if (hasAgent) webUi.close(SERVICE_RESTART, 'the replica that relays this agent is unreachable')
      else webUi.close(RELAY_CLOSE.agentNotFound, 'this agent is not connected')
    },
  })
  return { deliver: (bytes) => channel.send(bytes), close: () => channel.close() }
}

function serveOtherShard(channel: Channel, connectHere: ConnectToAgent): void {
  let network: string | null = null
  let agent: AgentEndpoint | null = null
  channel.receive({
    onMessage(message) {
      if (network === null) network = new TextDecoder().decode(message)
      else if (agent !== null) agent.deliver(message)
      else
        agent = connectHere(message, {
          network,
          deliver: (bytes) => channel.send(bytes),
          close: (code, reason) => channel.close(`${code} ${reason}`),
        })
    },
    onClose: () => agent?.close(),
  })
}
