// Builds the Grafana dashboard, with rows for clients, the swarm table, Raft, machines and agents.
// values.test.ts checks that every queried metric is exported.

type Query = readonly [expr: string, legend: string]
type Panel = {
  title: string
  description: string
  unit: string
  kind: 'timeseries' | 'stat'
  queries: readonly Query[]
}

const LABEL_SELECTOR = 'namespace=~"$namespace",skep_cluster=~"$cluster"'

function rateQuery(metric: string, labels = ''): string {
  return `rate(${metric}{${LABEL_SELECTOR}${labels === '' ? '' : `,${labels}`}}[$__rate_interval])`
}

function timeSeriesPanel(title: string, unit: string, description: string, ...queries: Query[]): Panel {
  return {
    title,
    description,
    unit,
    kind: 'timeseries',
    queries,
  }
}

function statPanel(title: string, unit: string, description: string, ...queries: Query[]): Panel {
  return {
    ...timeSeriesPanel(title, unit, description, ...queries),
    kind: 'stat',
  }
}

const DASHBOARD_ROWS: readonly { title: string; panels: readonly Panel[] }[] = [
  {
    title: 'Clients',
    panels: [
      statPanel('Serving replicas', 'none', 'Replicas that hold a lease and serve clients.', [
        `sum by (skep_cluster) (skep_serving{${LABEL_SELECTOR}})`,
        '{{skep_cluster}}',
      ]),
      statPanel('Announce interval', 's', 'Interval currently sent to clients. It increases under load.', [
        `max by (skep_cluster) (skep_announce_interval_seconds{${LABEL_SELECTOR}})`,
        '{{skep_cluster}}',
      ]),
      timeSeriesPanel('Announces', 'reqps', 'Announces per second, by protocol.', [
        `sum by (protocol) (${rateQuery('skep_announces_total')})`,
        '{{protocol}}',
      ]),
      timeSeriesPanel(
        'Announces by replica',
        'reqps',
        'Shows how evenly the load balancer distributes announces.',
        [`sum by (pod) (${rateQuery('skep_announces_total')})`, '{{pod}}'],
      ),
      timeSeriesPanel(
        'Failed requests',
        'reqps',
        'Announces that got no peers, by outcome, and dropped datagrams and connections.',
        [
          `sum by (outcome) (${rateQuery('skep_announces_total', 'outcome!~"served|committed|shed"')}) > 0`,
          '{{outcome}}',
        ],
        [
          `sum by (event) (${rateQuery('skep_udp_events_total', 'event=~"socket_drops|send_dropped"')})`,
          'UDP {{event}}',
        ],
        [
          `sum by (event) (${rateQuery('skep_http_events_total', 'event="connections_refused"')})`,
          'HTTP {{event}}',
        ],
      ),
      timeSeriesPanel(
        'Waiting',
        'none',
        'Announces waiting for a Raft commit, and requests waiting for a leader.',
        [`sum by (pod) (skep_pending_requests{${LABEL_SELECTOR}})`, '{{pod}} commit'],
        [`sum by (pod) (skep_waiting_requests{${LABEL_SELECTOR}})`, '{{pod}} leader'],
      ),
    ],
  },
  {
    title: 'Swarm table',
    panels: [
      timeSeriesPanel('Torrents', 'none', 'Number of torrents. Replicas differ only by replication lag.', [
        `max by (skep_cluster) (skep_torrents{${LABEL_SELECTOR}})`,
        '{{skep_cluster}}',
      ]),
      timeSeriesPanel('Peers', 'none', 'Peers by address family. A dual-stack peer counts in both.', [
        `max by (skep_cluster, family) (skep_peers{${LABEL_SELECTOR}})`,
        '{{skep_cluster}} {{family}}',
      ]),
      timeSeriesPanel(
        'Table utilization',
        'percentunit',
        'At 100%, new peers get a response but are not stored.',
        [
          `max by (skep_cluster) (skep_peers{${LABEL_SELECTOR}} / skep_peers_capacity{${LABEL_SELECTOR}})`,
          '{{skep_cluster}}',
        ],
      ),
      timeSeriesPanel('Peer events', 'ops', 'Joins, leaves, completions and expirations per second.', [
        `max by (event) (${rateQuery('skep_table_events_total', 'event=~"joins|leaves|completions|expired"')})`,
        '{{event}}',
      ]),
    ],
  },
  {
    title: 'Shards',
    panels: [
      timeSeriesPanel(
        'Slots',
        'none',
        'Slots that each shard owns, of 1,024, and slots that still have to move. Empty with one shard.',
        [`max by (skep_cluster) (skep_shard_slots{${LABEL_SELECTOR}})`, '{{skep_cluster}}'],
        [`max(skep_shard_pending_slots{${LABEL_SELECTOR}})`, 'to move'],
      ),
      timeSeriesPanel('Read replicas', 'none', 'Additional replicas that a shard needs for a hot torrent.', [
        `max by (skep_cluster) (skep_shard_read_replicas{${LABEL_SELECTOR}})`,
        '{{skep_cluster}}',
      ]),
    ],
  },
  {
    title: 'Raft',
    panels: [
      timeSeriesPanel('Leader', 'none', '1 for the current leader.', [
        `skep_role{${LABEL_SELECTOR},role="leader"}`,
        '{{pod}}',
      ]),
      timeSeriesPanel('Term', 'none', 'The term increases with each election.', [
        `max by (skep_cluster) (skep_raft_term{${LABEL_SELECTOR}})`,
        '{{skep_cluster}}',
      ]),
      timeSeriesPanel('Apply lag', 'none', 'Log entries that are committed but not yet applied.', [
        `skep_raft_commit_index{${LABEL_SELECTOR}} - skep_raft_applied_index{${LABEL_SELECTOR}}`,
        '{{pod}}',
      ]),
      timeSeriesPanel(
        'Log sync latency',
        's',
        'Mean duration of a synced log write. Every new peer waits for one.',
        [`${rateQuery('skep_log_sync_seconds_total')} / ${rateQuery('skep_log_syncs_total')}`, '{{pod}}'],
      ),
    ],
  },
  {
    title: 'Resources',
    panels: [
      timeSeriesPanel('Memory', 'bytes', 'Resident memory of each replica.', [
        // The multicast sidecar has the same metric, but no skep_info.
        `process_resident_memory_bytes{${LABEL_SELECTOR}} and on (instance) skep_info{${LABEL_SELECTOR}}`,
        '{{pod}}',
      ]),
      timeSeriesPanel('Log size', 'bytes', 'Size of the log entries since the last snapshot.', [
        `skep_log_bytes{${LABEL_SELECTOR}}`,
        '{{pod}}',
      ]),
      timeSeriesPanel(
        'Event loop delay',
        's',
        'Timer delay on the main thread. High values indicate CPU saturation.',
        [`skep_event_loop_delay_seconds{${LABEL_SELECTOR}}`, '{{pod}} {{statistic}}'],
      ),
      timeSeriesPanel('Uptime', 's', 'Resets to zero on restart.', [
        `skep_uptime_seconds{${LABEL_SELECTOR}}`,
        '{{pod}}',
      ]),
    ],
  },
  {
    title: 'Agents',
    panels: [
      timeSeriesPanel('Datasets', 'none', 'Copies of Torrent resources on all agents, by state.', [
        `sum by (state) (skep_agent_datasets{${LABEL_SELECTOR}})`,
        '{{state}}',
      ]),
      timeSeriesPanel('Agent torrents', 'none', 'Torrents on all agents, by state.', [
        `sum by (state) (skep_agent_torrents{${LABEL_SELECTOR}})`,
        '{{state}}',
      ]),
      timeSeriesPanel('Download rate', 'Bps', 'Payload that each agent receives from peers and web seeds.', [
        rateQuery('skep_agent_downloaded_bytes_total'),
        '{{pod}}',
      ]),
      timeSeriesPanel('Upload rate', 'Bps', 'Payload that each agent sends to peers.', [
        rateQuery('skep_agent_uploaded_bytes_total'),
        '{{pod}}',
      ]),
      timeSeriesPanel('Connected peers', 'none', 'Peer connections of each agent, across all its torrents.', [
        `skep_agent_peers{${LABEL_SELECTOR}}`,
        '{{pod}}',
      ]),
      timeSeriesPanel('Wasted data', 'Bps', 'Downloaded data that was corrupt or arrived twice.', [
        rateQuery('skep_agent_wasted_bytes_total'),
        '{{pod}}',
      ]),
      timeSeriesPanel('Free disk space', 'bytes', "Free space on each agent's volume or host directory.", [
        `skep_agent_free_bytes{${LABEL_SELECTOR}}`,
        '{{pod}}',
      ]),
      timeSeriesPanel('Agent memory', 'bytes', 'Resident memory of each agent.', [
        `process_resident_memory_bytes{${LABEL_SELECTOR}} and on (instance) skep_agent_peers{${LABEL_SELECTOR}}`,
        '{{pod}}',
      ]),
    ],
  },
]

const GRID_COLUMNS = 24
const PANEL_SIZE = { w: 6, h: 7 }

export function buildDashboard(): Record<string, unknown> {
  const panels: Record<string, unknown>[] = []
  let y = 0
  for (const row of DASHBOARD_ROWS) {
    panels.push({
      id: panels.length + 1,
      type: 'row',
      title: row.title,
      gridPos: { x: 0, y: y++, w: GRID_COLUMNS, h: 1 },
    })
    row.panels.forEach((panel, i) => {
      const x = (i * PANEL_SIZE.w) % GRID_COLUMNS
      if (i > 0 && x === 0) y += PANEL_SIZE.h
      panels.push(toGrafanaPanel(panel, panels.length + 1, { x, y, ...PANEL_SIZE }))
    })
    y += PANEL_SIZE.h
  }
  return {
    uid: 'skep',
    title: 'Skep: BitTorrent tracker',
    tags: ['skep', 'bittorrent'],
    schemaVersion: 39,
    version: 1,
    editable: true,
    time: { from: 'now-3h', to: 'now' },
    refresh: '30s',
    templating: {
      list: [
        { name: 'datasource', type: 'datasource', query: 'prometheus', label: 'Prometheus' },
        templateVariable('namespace', 'label_values(skep_info, namespace)'),
        templateVariable('cluster', 'label_values(skep_info{namespace=~"$namespace"}, skep_cluster)'),
      ],
    },
    panels,
  }
}

const DATA_SOURCE = { type: 'prometheus', uid: '$' + '{datasource}' }

function templateVariable(name: string, query: string): object {
  return {
    name,
    type: 'query',
    datasource: DATA_SOURCE,
    query: { query, refId: name },
    refresh: 2,
    multi: true,
    includeAll: true,
    current: { text: 'All', value: '$__all' },
  }
}

function toGrafanaPanel(panel: Panel, id: number, gridPos: object): Record<string, unknown> {
  return {
    id,
    type: panel.kind,
    title: panel.title,
    description: panel.description,
    gridPos,
    datasource: DATA_SOURCE,
    fieldConfig: { defaults: { unit: panel.unit, min: 0 }, overrides: [] },
    targets: panel.queries.map(([expr, legendFormat], i) => ({
      refId: String.fromCharCode(65 + i),
      datasource: DATA_SOURCE,
      expr,
      legendFormat,
    })),
  }
}
