// The agent's Prometheus metrics, which are also listed in docs/agent-options.md. Label values never come
// from torrents or peers.

import { addProcessMetrics } from '@skep/cli/process-metrics.ts'
import { Counter, Gauge, Registry } from '@skep/cli/prometheus.ts'
import type { TorrentState } from '@skep/wire/agent/control.ts'
import type { DatasetRow } from '@skep/wire/agent/datasets.ts'
import { REACHABILITY_STATES } from '@skep/wire/agent/reachability.ts'
import type { ControlledAgent } from '../api/agent.ts'
import type { DhtStatus } from '../discovery/dht/dht.ts'
import type { TransferTotals } from '../engine/peer-manager.ts'
import type { Network } from '../network/network.ts'
import type { UtpEndpoint } from '../peer/transport/utp.ts'

const TORRENT_STATES: readonly TorrentState[] = [
  ...(['metadata', 'checking', 'downloading', 'seeding', 'paused', 'failed'] as const),
  ...(['queued', 'stalled'] as const),
]

export type MetricSources = {
  readonly agent: Pick<ControlledAgent, 'listTorrentRows' | 'getAgentRow'>
  readonly network: Pick<Network, 'isUp' | 'dropCounts'>
  readonly listDatasetRows: () => readonly DatasetRow[]
  readonly getTransferTotals: () => TransferTotals
  readonly getPortMappingRejections: () => number
  /** Returns the DHT's status, or null if the DHT is disabled. */
  readonly getDhtStatus: () => DhtStatus | null
  /** The uTP connections, or null if uTP is off. */
  readonly utp: UtpEndpoint | null
}

/** The DHT's counters for rejected input, each with the value of its `reason` label. */
const DHT_REJECT_COUNTER_LABELS = [
  ['malformed', 'malformed'],
  ['unsolicited', 'unsolicited'],
  ['rateLimited', 'rate_limited'],
  ['invalidTokens', 'invalid_token'],
  ['outOfScope', 'out_of_scope'],
  ['evicted', 'evicted'],
] as const

const TRANSFER_COUNTERS: readonly (readonly [name: string, help: string, total: keyof TransferTotals])[] = [
  ['skep_agent_downloaded_bytes_total', 'Payload bytes downloaded', 'downloadedBytes'],
  ['skep_agent_uploaded_bytes_total', 'Payload bytes uploaded', 'uploadedBytes'],
  ['skep_agent_wasted_bytes_total', 'Downloaded bytes that were corrupt or duplicate', 'wastedBytes'],
  ['skep_agent_failed_pieces_total', 'Pieces that failed the hash check', 'hashFailedPieceCount'],
  [
    'skep_agent_banned_peers_total',
    'Peers banned for corrupt data or protocol violations',
    'bannedPeerCount',
  ],
]

/** Returns the metrics registry. Values are collected at scrape time. */
export function createAgentMetrics(sources: MetricSources): Registry {
  const { agent, network, getTransferTotals, getDhtStatus, utp } = sources
  const registry = new Registry()
  const registers = [registry]
  new Gauge({
    name: 'skep_agent_torrents',
    help: 'Torrents by state',
    labelNames: ['state'],
    registers,
    collect() {
      const counts = new Map(TORRENT_STATES.map((state) => [state, 0]))
      for (const { state } of agent.listTorrentRows()) counts.set(state, counts.get(state)! + 1)
      for (const [state, count] of counts) this.set({ state }, count)
    },
  })
  new Gauge({
    name: 'skep_agent_peers',
    help: 'Connected peers across all torrents',
    registers,
    collect() {
      let peers = 0
      for (const row of agent.listTorrentRows()) peers += row.peers
      this.set(peers)
    },
  })
  new Gauge({
    name: 'skep_agent_dht_nodes',
    help: 'Responsive DHT nodes; 0 if the DHT is off',
    registers,
    collect() {
      this.set(agent.getAgentRow().dhtNodes ?? 0)
    },
  })
  registry.registerMetric(createDhtRejectionCounter(getDhtStatus))
  for (const [name, help, total] of TRANSFER_COUNTERS)
    new Counter({
      name,
      help,
      registers,
      collect() {
        this.reset()
        this.inc(getTransferTotals()[total])
      },
    })
  new Gauge({
    name: 'skep_agent_free_bytes',
    help: 'Free space on the file system of the download directory',
    registers,
    collect() {
      this.set(agent.getAgentRow().freeBytes ?? Number.NaN)
    },
  })
  addNetworkMetrics(registry, network)
  addUtpMetrics(registry, utp)
  addDatasetMetrics(registry, sources)
  addReachabilityMetrics(registry, sources)
  addProcessMetrics(registry)
  return registry
}

function addDatasetMetrics(registry: Registry, { listDatasetRows }: MetricSources): void {
  new Gauge({
    name: 'skep_agent_datasets',
    help: 'Kubernetes Torrent resources on this agent, by state',
    labelNames: ['state'],
    registers: [registry],
    collect() {
      const states = listDatasetRows().map((row) =>
        (row.failure ?? row.fetch?.failure) ? 'failed' : row.state,
      )
      for (const state of ['waiting', 'downloading', 'ready', 'removing', 'failed'])
        this.set({ state }, states.filter((other) => other === state).length)
    },
  })
}

function addNetworkMetrics(registry: Registry, network: MetricSources['network']): void {
  new Gauge({
    name: 'skep_agent_interface_up',
    help: '0 while the interface of --bind-interface is missing, down or has no address; otherwise 1',
    registers: [registry],
    collect() {
      this.set(Number(network.isUp))
    },
  })
  new Counter({
    name: 'skep_agent_network_dropped_total',
    help: 'Connections and datagrams that were dropped, by reason: an address on the blocklist, or a malformed message from the SOCKS proxy',
    labelNames: ['reason'],
    registers: [registry],
    collect() {
      this.reset()
      for (const [reason, count] of Object.entries(network.dropCounts)) this.inc({ reason }, count)
    },
  })
}

function addUtpMetrics(registry: Registry, utp: MetricSources['utp']): void {
  new Gauge({
    name: 'skep_agent_utp_connections',
    help: 'Peer connections over uTP',
    registers: [registry],
    collect() {
      this.set(utp?.connectionCount ?? 0)
    },
  })
  new Counter({
    name: 'skep_agent_utp_dropped_packets_total',
    help: 'uTP packets that were dropped, by reason: malformed, for an unknown connection, or over the limit of half-open connections',
    labelNames: ['reason'],
    registers: [registry],
    collect() {
      this.reset()
      for (const [reason, count] of Object.entries(utp?.droppedCounts ?? {})) this.inc({ reason }, count)
    },
  })
}

function addReachabilityMetrics(
  registry: Registry,
  { agent, getPortMappingRejections }: MetricSources,
): void {
  new Gauge({
    name: 'skep_agent_reachability',
    help: 'Whether incoming connections work: 1 for the current state and 0 for the others; only `reachable` is proof',
    labelNames: ['state'],
    registers: [registry],
    collect() {
      const current = agent.getAgentRow().reachability?.state
      for (const state of REACHABILITY_STATES) this.set({ state }, Number(state === current))
    },
  })
  new Counter({
    name: 'skep_agent_port_mapping_rejected_total',
    help: 'PCP, NAT-PMP and UPnP messages that were malformed, unexpected or not from the router',
    registers: [registry],
    collect() {
      this.reset()
      this.inc(getPortMappingRejections())
    },
  })
}

function createDhtRejectionCounter(dht: MetricSources['getDhtStatus']): Counter {
  return new Counter({
    name: 'skep_agent_dht_rejected_total',
    help: 'DHT input that was rejected, by reason: malformed messages, unsolicited responses, rate-limited queries, invalid tokens, addresses more local than their sender, and evicted peers',
    labelNames: ['reason'],
    registers: [],
    collect() {
      const view = dht()
      this.reset()
      for (const [counter, reason] of DHT_REJECT_COUNTER_LABELS)
        this.inc({ reason }, (view?.[4]?.counters[counter] ?? 0) + (view?.[6]?.counters[counter] ?? 0))
    },
  })
}
