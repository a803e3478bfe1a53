// The agent's Prometheus metrics, which are also listed in docs/reference/agent-options.md. Label
// values never come from torrents or peers.

import { defineCounter, defineGauge, type Metric, PROCESS_METRICS } from '@skep/runtime/prometheus.ts'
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

/** The DHT's counters for rejected input, each with the value of its `reason` label. */
const DHT_REJECT_COUNTER_LABELS = [
  ['malformed', 'malformed'],
  ['unsolicited', 'unsolicited'],
  ['rateLimited', 'rate_limited'],
  ['invalidTokens', 'invalid_token'],
  ['outOfScope', 'out_of_scope'],
  ['evicted', 'evicted'],
] as const

export const AGENT_METRICS: readonly Metric<MetricSources>[] = [
  defineGauge(
    'skep_agent_torrents',
    'Torrents by state',
    ({ agent }) =>
      countEach(
        TORRENT_STATES,
        Array.from(agent.listTorrentRows(), (row) => row.state),
      ),
    'state',
  ),
  defineGauge('skep_agent_peers', 'Connected peers across all torrents', ({ agent }) =>
    [...agent.listTorrentRows()].reduce((sum, row) => sum + row.peers, 0),
  ),
  defineGauge(
    'skep_agent_state_failing',
    '1 while the agent cannot read or save its state, otherwise 0',
    ({ recordStore }) => Number(recordStore.database.problem !== null),
  ),
  defineGauge(
    'skep_agent_dht_nodes',
    'Responsive DHT nodes; 0 if the DHT is off',
    ({ dht }) => dht?.countGoodNodes() ?? 0,
  ),
  defineCounter(
    'skep_agent_dht_rejected_total',
    'DHT input that was rejected, by reason: malformed messages, unsolicited responses, rate-limited queries, invalid tokens, addresses more local than their sender, and evicted peers',
    countDhtRejections,
    'reason',
  ),
  defineCounter(
    'skep_agent_downloaded_bytes_total',
    'Payload bytes downloaded',
    ({ agent }) => agent.getTransferTotals().downloadedBytes,
  ),
  defineCounter(
    'skep_agent_uploaded_bytes_total',
    'Payload bytes uploaded',
    ({ agent }) => agent.getTransferTotals().uploadedBytes,
  ),
  defineCounter(
    'skep_agent_wasted_bytes_total',
    'Downloaded bytes that were corrupt or duplicate',
    ({ agent }) => agent.getTransferTotals().wastedBytes,
  ),
  defineCounter(
    'skep_agent_failed_pieces_total',
    'Pieces that failed the hash check',
    ({ agent }) => agent.getTransferTotals().hashFailedPieceCount,
  ),
  defineCounter(
    'skep_agent_banned_peers_total',
    'Peers banned for corrupt data or protocol violations',
    ({ agent }) => agent.getTransferTotals().bannedPeerCount,
  ),
  defineGauge(
    'skep_agent_free_bytes',
    'Free space on the file system of the download directory',
    ({ agent }) => agent.getAgentRow().freeBytes ?? Number.NaN,
  ),
  defineGauge(
    'skep_agent_interface_up',
    '0 while the interface of --bind-interface is missing, down or has no address; otherwise 1',
    ({ network }) => Number(network.isUp),
  ),
  defineCounter(
    'skep_agent_network_dropped_total',
    'Connections and datagrams that were dropped, by reason: an address on the blocklist, or a malformed message from the SOCKS proxy',
    ({ network }) => network.dropCounts,
    'reason',
  ),
  defineGauge(
    'skep_agent_utp_connections',
    'Peer connections over uTP',
    ({ peerManager }) => peerManager.connectionManager.utp?.connectionCount ?? 0,
  ),
  defineCounter(
    'skep_agent_utp_dropped_packets_total',
    'uTP packets that were dropped, by reason: malformed, for an unknown connection, or over the limit of half-open connections',
    ({ peerManager }) => peerManager.connectionManager.utp?.droppedCounts ?? {},
    'reason',
  ),
  defineGauge(
    'skep_agent_datasets',
    'Kubernetes Torrent resources on this agent, by state',
    ({ datasets }) =>
      countEach(
        ['waiting', 'downloading', 'ready', 'removing', 'failed'],
        datasets?.listRows().map((row) => ((row.failure ?? row.fetch?.failure) ? 'failed' : row.state)) ?? [],
      ),
    'state',
  ),
  defineGauge(
    'skep_agent_reachability',
    'Whether incoming connections work: 1 for the current state and 0 for the others; only `reachable` is proof',
    ({ portMapper }) => countEach(REACHABILITY_STATES, [portMapper.getReachability().state]),
    'state',
  ),
  defineCounter(
    'skep_agent_port_mapping_rejected_total',
    'PCP, NAT-PMP and UPnP messages that were malformed, unexpected or not from the router',
    ({ portMapper }) => portMapper.rejectedMessageCount,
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
