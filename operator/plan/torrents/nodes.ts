// Decides which nodes a Torrent counts, and which of them its Ready condition waits for. In a large fleet,
// some node is always dying or joining, so Ready cannot wait for all of them.

import type { ObjectOfKind } from '../../api/clients.ts'
import { canRunOn, type Placement } from '../scheduling.ts'
import type { AgentView } from './publisher.ts'

/** A new node has this long to start its agent and to receive data. */
export const JOIN_GRACE_MS = 300_000

/** The nodes that match a Torrent's node selector, and the pod template of the agents' DaemonSet. */
export type Fleet = { readonly nodes: readonly ObjectOfKind<'Node'>[]; readonly agentPod: Placement }

const MISSING_AGENT = {
  isSelected: true,
  unavailableReason: "the node has no agent pod; see the events of the agents' DaemonSet",
  isStarting: false,
  mayBeOnDeadNode: false,
  commandError: null,
  row: null,
}

/**
 * Returns an agent for each node that counts, and for each node that Ready does not wait for, the reason.
 * `updatedAtMs` is the time of the last change of the spec.
 */
export function countNodes(
  agents: readonly AgentView[],
  fleet: Fleet | undefined,
  updatedAtMs: number,
  nowMs: number,
): { counted: AgentView[]; skipped: Map<string, string> } {
  const skipped = new Map<string, string>()
  if (fleet === undefined) return { counted: agents.filter(({ isSelected }) => isSelected), skipped }
  const agentsByName = new Map(agents.map((agent) => [agent.name, agent]))
  const counted = fleet.nodes.flatMap((node) => {
    const { name } = node.metadata
    const ready = node.status?.conditions?.find(({ type }) => type === 'Ready')
    if (ready?.status !== 'True') return []
    const agent = agentsByName.get(name) ?? { ...MISSING_AGENT, name }
    const { row, unavailableReason } = agent
    if (unavailableReason !== null && !canRunOn(node, fleet.agentPod)) {
      skipped.set(name, 'excluded from the agents')
      return []
    }
    const readyAtMs = Date.parse(ready.lastTransitionTime!)
    const isJoining = readyAtMs > updatedAtMs && (nowMs - readyAtMs < JOIN_GRACE_MS || row?.isReceiving)
    if (agent.mayBeOnDeadNode) skipped.set(name, 'not responding')
    else if (isJoining && row?.state !== 'ready' && !row?.failure) skipped.set(name, 'joining')
    return agent
  })
  return { counted, skipped }
}
