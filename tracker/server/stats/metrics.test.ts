// Tests the exported metrics, and that docs/reference/metrics.md lists exactly the same ones.
// `REWRITE=1 node --test tracker/server/stats/metrics.test.ts` regenerates the lists.

import assert from 'node:assert/strict'
import { readFileSync, writeFileSync } from 'node:fs'
import { test } from 'node:test'
import { PASSKEY_METRICS } from '../../admin/control/passkey-metrics.ts'
import { CONTROL_COUNTERS, controlCounts } from '../../admin/control/server.ts'
import { HTTP_COUNTERS, httpCounts } from '../../frontend/http/common/counters.ts'
import { sumCounters, UDP_COUNTER_HELP } from '../../frontend/udp/socket/counters.ts'
import { WEB_COUNTERS, webCounts } from '../../frontend/ws/connection/counters.ts'
import { COUNTER_HELP, COUNTERS } from '../../swarm/table/layout.ts'
import {
  createMetrics,
  EVENTS,
  METRICS,
  type MetricSources,
  type ReplicaStats,
  snakeCase,
} from './metrics.ts'

const REPLICA: ReplicaStats = {
  role: 'leader',
  term: 3,
  members: 5,
  number: 1,
  commit: 1000,
  applied: 999,
  lastIndex: 1001,
  snapshotIndex: 500,
  logBytes: 4096,
  linkBytes: { sent: 700, received: 300 },
  busyIterations: 12,
  syncs: 10,
  rejectedIncarnations: 4,
  syncSeconds: 0.25,
  diskFull: false,
  serving: true,
}

const sources = (replica: () => Promise<ReplicaStats>): MetricSources => ({
  version: '1.2.3',
  intervalSeconds: () => 1800,
  table: () => ({
    torrents: 2,
    unseededTorrents: 1,
    torrentsCapacity: 100,
    peers4: 30,
    peers4Capacity: 200,
    peers6: 4,
    peers6Capacity: 50,
    peersWeb: 3,
    bytes: 65536,
    events: Object.fromEntries(COUNTERS.map((name) => [name, 1])),
  }),
  udp: () => ({ ...sumCounters([]), badConnectionId: 5, pendingNow: 6 }),
  http: () => ({ ...httpCounts(), announces: 7, connectionsNow: 8, pendingNow: 0, waitingNow: 9 }),
  web: () => ({ ...webCounts(), offers: 13, socketsNow: 14 }),
  controlApi: () => ({ ...controlCounts(), wrongTokens: 2 }),
  certificates: () => ({ public: { expiresAt: 1_800_000_000_000, error: 'truncated file' } }),
  lostLines: () => 11,
  listErrors: () => ({ allow: '', deny: 'no such file' }),
  backups: () => ({ ageSeconds: 90, bytes: 4096, failures: 2 }),
  replica,
})

/** Parses the text format into a map from name and labels to value. */
function parseSamples(text: string): Map<string, number> {
  const found = new Map<string, number>()
  for (const line of text.split('\n')) {
    if (line === '' || line.startsWith('#')) continue
    const space = line.lastIndexOf(' ')
    assert(!found.has(line.slice(0, space)), `duplicate sample: ${line}`)
    found.set(line.slice(0, space), Number(line.slice(space + 1)))
  }
  return found
}

test('every metric is exported under its name, also on a second scrape', async () => {
  const metrics = createMetrics(sources(async () => REPLICA))
  try {
    await metrics.text()
    const found = parseSamples(await metrics.text())
    const expected: Record<string, number> = {
      'skep_info{version="1.2.3"}': 1,
      'skep_peers{family="ipv6"}': 4,
      'skep_udp_events_total{event="bad_connection_id"}': 5,
      'skep_http_events_total{event="announces"}': 7,
      'skep_control_events_total{event="wrong_tokens"}': 2,
      'skep_tls_certificate_expiry_seconds{use="public"}': 1_800_000_000,
      'skep_tls_certificate_error{use="public"}': 1,
      'skep_pending_requests{protocol="udp"}': 6,
      'skep_waiting_requests{protocol="http"}': 9,
      'skep_role{role="leader"}': 1,
      'skep_role{role="follower"}': 0,
      skep_http_connections: 8,
      skep_raft_commit_index: 1000,
      skep_log_sync_seconds_total: 0.25,
      skep_serving: 1,
      skep_disk_full: 0,
      'skep_peers{family="webrtc"}': 3,
      'skep_websocket_events_total{event="offers"}': 13,
      skep_websockets: 14,
    }
    for (const [name, value] of Object.entries(expected)) assert.equal(found.get(name), value, name)
    const names = new Set([...found.keys()].map((name) => name.replace(/\{.*/, '')))
    assert.deepEqual([...names].sort(), METRICS.map((metric) => metric.name).sort())
  } finally {
    metrics.stop()
  }
})

test('event labels match the documented ones', async () => {
  const metrics = createMetrics(sources(async () => REPLICA))
  try {
    const found = [...parseSamples(await metrics.text()).keys()]
    for (const [name, events] of Object.entries(EVENTS)) {
      const labels = found.filter((sample) => sample.startsWith(`${name}{`)).map((s) => /"(.*)"/.exec(s)![1]!)
      assert.deepEqual(labels.sort(), [...events].sort())
    }
  } finally {
    metrics.stop()
  }
})

test('an unresponsive replica thread omits only its own metrics', async () => {
  const metrics = createMetrics(sources(() => Promise.reject(new Error('silent'))))
  try {
    const found = parseSamples(await metrics.text())
    assert.equal(found.get('skep_torrents'), 2)
    assert.equal(found.has('skep_raft_term'), false)
    assert.equal(found.has('skep_serving'), false)
  } finally {
    metrics.stop()
  }
})

const METRICS_DOC_URL = new URL('../../../docs/reference/metrics.md', import.meta.url)
const BEGIN_MARKER = '<!-- list: written by REWRITE=1 node --test tracker/server/stats/metrics.test.ts -->'

function formatMetricList(): string {
  const rows = METRICS.map(
    ({ name, kind, label, help }) => `| \`${name}\` | ${kind} | ${label ? `\`${label}\`` : ''} | ${help} |`,
  )
  const passkeys = PASSKEY_METRICS.map(({ name, kind, help }) => `| \`${name}\` | ${kind} | ${help} |`)
  const events = (title: string, metric: keyof typeof EVENTS, help: Record<string, string>): string[] => [
    `\n### ${title} events\n\nValues of the \`event\` label of \`${metric}\`.\n`,
    '| event | meaning |\n| --- | --- |',
    ...Object.entries(help)
      .filter(([name]) => (EVENTS[metric] as readonly string[]).includes(snakeCase(name)))
      .map(([name, text]) => `| \`${snakeCase(name)}\` | ${text} |`),
  ]
  return [
    '| metric | kind | label | meaning |\n| --- | --- | --- | --- |',
    ...rows,
    '\n### Passkey metrics\n\nAt `/metrics/passkeys` of the control API, with the label `passkey` ([transfer statistics](../operations/private-tracker.md#transfer-statistics)).\n',
    '| metric | kind | meaning |\n| --- | --- | --- |',
    ...passkeys,
    ...events('UDP', 'skep_udp_events_total', UDP_COUNTER_HELP),
    ...events('HTTP', 'skep_http_events_total', HTTP_COUNTERS),
    ...events('WebSocket', 'skep_websocket_events_total', WEB_COUNTERS),
    ...events('Control API', 'skep_control_events_total', CONTROL_COUNTERS),
    ...events('Swarm table', 'skep_table_events_total', COUNTER_HELP),
    '',
  ].join('\n')
}

test('docs/reference/metrics.md lists exactly what is exported', () => {
  const doc = readFileSync(METRICS_DOC_URL, 'utf8')
  const at = doc.indexOf(BEGIN_MARKER)
  assert(at >= 0, 'the marker is missing')
  const wanted = `${doc.slice(0, at)}${BEGIN_MARKER}\n\n${formatMetricList()}`
  if (process.env.REWRITE === '1') writeFileSync(METRICS_DOC_URL, wanted)
  else assert.equal(doc, wanted)
})
