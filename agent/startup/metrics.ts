// The agent's Prometheus metrics, which are also listed in docs/agent-options.md. Label values never come
// from torrents or peers.

import { type Metric, PROCESS_METRICS } from '@skep/runtime/prometheus.ts'
import { TORRENT_STATES } from '@skep/wire/agent/control.ts'
import { REACHABILITY_STATES } from '@skep/wire/agent/reachability.ts'
import type { Datasets } from '../datasets/datasets.ts'
import type { CommandHandler } from '../handlers/handlers.ts'
import type { SessionContext } from '../session/context.ts'

export type MetricSources = SessionContext & {
  readonly agent: CommandHandler
  readonly datasets: Datasets | null
}

type Counts = Record<string, number>
/** With a `label`, `read` returns a number for each value of that label. */
type Definition = { help: string; label?: string; read(sources: MetricSources): number | Counts }

/** The DHT's counters for rejected input, each with the value of its `reason` label. */
const DHT_REJECT_COUNTER_LABELS = [
  ['malformed', 'malformed'],
  ['unsolicited', 'unsolicited'],
  ['rateLimited', 'rate_limited'],
  ['invalidTokens', 'invalid_token'],
  ['outOfScope', 'out_of_scope'],
  ['evicted', 'evicted'],
] as const

/** The metrics by name. Those that end in `_total` are counters, and the others are gauges. */
const DEFINITIONS: Record<string, Definition> = {
  skep_agent_torrents: {
    help: 'Torrents by state',
    label: 'state',
    read: ({ agent }) =>
      countEach(
        TORRENT_STATES,
        Array.from(agent.listTorrentRows(), (row) => row.state),
      ),
  },
  skep_agent_peers: {
    help: 'Connected peers across all torrents',
    read: ({ agent }) => [...agent.listTorrentRows()].reduce((sum, row) => sum + row.peers, 0),
  },
  skep_agent_dht_nodes: {
    help: 'Responsive DHT nodes; 0 if the DHT is off',
    read: ({ dht }) => dht?.countGoodNodes() ?? 0,
  },
  skep_agent_dht_rejected_total: {
    help: 'DHT input that was rejected, by reason: malformed messages, unsolicited responses, rate-limited queries, invalid tokens, addresses more local than their sender, and evicted peers',
    label: 'reason',
    read: countDhtRejections,
  },
  skep_agent_downloaded_bytes_total: {
    help: 'Payload bytes downloaded',
    read: ({ agent }) => agent.getTransferTotals().downloadedBytes,
  },
  skep_agent_uploaded_bytes_total: {
    help: 'Payload bytes uploaded',
    read: ({ agent }) => agent.getTransferTotals().uploadedBytes,
  },
  skep_agent_wasted_bytes_total: {
    help: 'Downloaded bytes that were corrupt or duplicate',
    read: ({ agent }) => agent.getTransferTotals().wastedBytes,
  },
  skep_agent_failed_pieces_total: {
    help: 'Pieces that failed the hash check',
    read: ({ agent }) => agent.getTransferTotals().hashFailedPieceCount,
  },
  skep_agent_banned_peers_total: {
    help: 'Peers banned for corrupt data or protocol violations',
    read: ({ agent }) => agent.getTransferTotals().bannedPeerCount,
  },
  skep_agent_free_bytes: {
    help: 'Free space on the file system of the download directory',
    read: ({ agent }) => agent.getAgentRow().freeBytes ?? Number.NaN,
  },
  skep_agent_interface_up: {
    help: '0 while the interface of --bind-interface is missing, down or has no address; otherwise 1',
    read: ({ network }) => Number(network.isUp),
  },
  skep_agent_network_dropped_total: {
    help: 'Connections and datagrams that were dropped, by reason: an address on the blocklist, or a malformed message from the SOCKS proxy',
    label: 'reason',
    read: ({ network }) => network.dropCounts,
  },
  skep_agent_utp_connections: {
    help: 'Peer connections over uTP',
    read: ({ peerManager }) => peerManager.connectionManager.utp?.connectionCount ?? 0,
  },
  skep_agent_utp_dropped_packets_total: {
    help: 'uTP packets that were dropped, by reason: malformed, for an unknown connection, or over the limit of half-open connections',
    label: 'reason',
    read: ({ peerManager }) => peerManager.connectionManager.utp?.droppedCounts ?? {},
  },
  skep_agent_datasets: {
    help: 'Kubernetes Torrent resources on this agent, by state',
    label: 'state',
    read: ({ datasets }) =>
      countEach(
        ['waiting', 'downloading', 'ready', 'removing', 'failed'],
        datasets?.listRows().map((row) => ((row.failure ?? row.fetch?.failure) ? 'failed' : row.state)) ?? [],
      ),
  },
  skep_agent_reachability: {
    help: 'Whether incoming connections work: 1 for the current state and 0 for the others; only `reachable` is proof',
    label: 'state',
    read: ({ portMapper }) => countEach(REACHABILITY_STATES, [portMapper.getReachability().state]),
  },
  skep_agent_port_mapping_rejected_total: {
    help: 'PCP, NAT-PMP and UPnP messages that were malformed, unexpected or not from the router',
    read: ({ portMapper }) => portMapper.rejectedMessageCount,
  },
}

export const AGENT_METRICS: readonly Metric<MetricSources>[] = [
  ...Object.entries(DEFINITIONS).map(
    ([name, { help, label, read }]): Metric<MetricSources> => ({
      name,
      kind: name.endsWith('_total') ? 'counter' : 'gauge',
      help,
      labelNames: label ? [label] : [],
      read,
    }),
  ),
  ...PROCESS_METRICS,
]

/** Returns how often each of the states occurs in `values`. */
function countEach(states: readonly string[], values: readonly string[]): Counts {
  return Object.fromEntries(states.map((state) => [state, values.filter((value) => value === state).length]))
}

function countDhtRejections({ dht }: MetricSources): Counts {
  return Object.fromEntries(
    DHT_REJECT_COUNTER_LABELS.map(([counter, reason]) => [
      reason,
      dht?.nodes.reduce((sum, node) => sum + node.counters[counter], 0) ?? 0,
    ]),
  )
}
