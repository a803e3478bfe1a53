// The suites behind `npm run e2e`, `sim`, `bench` and `generate`. The first argument names the suite, and the
// suite receives the other arguments. The test runner starts the end-to-end suites.

import { spawnSync } from 'node:child_process'
import { join } from 'node:path'
import { NO_REGISTRY } from '@skep/testing/registry.ts'

/** A one-line description, followed by the arguments of each `node` command to run, separated by spaces. */
type Suite = readonly [description: string, ...commands: string[]]

export const SUITES: Readonly<Record<string, Readonly<Record<string, Suite>>>> = {
  e2e: {
    agent: ['The agent against other BitTorrent clients', 'agent/e2e/main.ts'],
    clients: ['Third-party BitTorrent clients against the tracker', 'tracker/e2e/clients/main.ts'],
    cluster: ['Real clusters under load and injected faults', 'tracker/e2e/cluster/main.ts'],
    compose: ['The commands of the Docker guide on a Docker daemon', 'testing/e2e/compose/main.ts'],
    'console-faults': ["The tracker's web UI while replicas fail", 'pwa/e2e/console-faults/main.ts'],
    crash: ['Tracker recovery after kill -9, full disks and damaged files', 'tracker/e2e/crash/main.ts'],
    'crash-agent': ['Agent recovery after kill -9, and file ownership', 'agent/e2e/crash/main.ts'],
    hostile: ['The agent against malicious peers', 'testing/e2e/hostile/main.ts'],
    import: ["The agent's import from qBittorrent and Transmission", 'agent/e2e/import/main.ts'],
    kube: ['The operator, chart and image on a real Kubernetes cluster', 'testing/e2e/kube/main.ts'],
    'kube-api': ['The chart, CRDs and operator against a real API server', 'testing/e2e/kube/api/main.ts'],
    lan: ['Multicast discovery and failover', 'tracker/e2e/lan/main.ts'],
    leaks: ['Every packet of the agent, compared with what was allowed', 'agent/e2e/leaks/main.ts'],
    links: ['Real clusters on slow, lossy and stuck links', 'tracker/e2e/links/main.ts'],
    overload: ['Saturated replicas after a short fault', 'tracker/e2e/overload/main.ts'],
    platforms: ['The npm package under Wine, on arm64, Bun and Deno', 'testing/e2e/platforms/main.ts'],
    'port-mapping': ['The agent behind a router with miniupnpd', 'agent/e2e/port-mapping/main.ts'],
    pwa: ['The web UI in Chromium', 'pwa/e2e/main.ts'],
    'pwa-faults': ['What the web UI says when its agent or network fails', 'pwa/e2e/faults/main.ts'],
    publish: [
      'A rehearsal of the release workflow, with registries on loopback',
      'testing/e2e/publish/main.ts',
    ],
    qbittorrent: ["The agent's qBittorrent Web API, beside qBittorrent", 'agent/e2e/qbittorrent/main.ts'],
    release: [
      'The artifacts of a release, installed and started without privileges',
      'testing/e2e/release/main.ts',
    ],
    services: ['The tracker API from Node.js, Python and a browser', 'tracker/e2e/services/main.ts'],
    shards: [
      'Adding and removing shards under load, and every front end across shards',
      'tracker/e2e/shards/main.ts',
    ],
    share: ['skep share against real clients on a LAN', 'agent/e2e/share/main.ts'],
    soak: ['Memory, open files and data directories over an hour of load', 'testing/e2e/soak/main.ts'],
    'state-faults': [
      'The agent with a damaged, slow or failing state database',
      'agent/e2e/state-faults/main.ts',
    ],
    upgrade: ['Rolling upgrade and rollback', 'testing/e2e/upgrade/main.ts'],
    websockets: ['Replicas that are full of browsers, also during a flood', 'testing/e2e/websockets/main.ts'],
    webtorrent: ['WebTorrent, P2P video and rooms across a failover', 'tracker/e2e/webtorrent/main.ts'],
  },
  // search/plan.ts lists their modes.
  sim: {
    tracker: ['Tracker clusters under injected faults', 'tracker/sim/runner/sim.ts'],
    shards: ['Migrations between shards under injected faults', 'tracker/sim/shards/sim.ts'],
    audience: ['Browser libraries that meet through the tracker', 'tracker/sim/audience/sim.ts'],
    agent: ['Swarms of agents', 'agent/sim/sim.ts'],
    session: ["One agent's torrents and their files", 'agent/sim/session/sim.ts'],
    commands: ["The web UI's commands against the agent", 'testing/commands/sim.ts'],
    dht: ["The agent's DHT during an outage", 'agent/sim/dht/sim.ts'],
    operator: ['The operator against a simulated Kubernetes', 'operator/sim/sim.ts'],
    fuzz: ['All parsers and a real socket, with malformed input', 'testing/fuzz/main.ts'],
  },
  bench: {
    agent: ['Transfers, home connections and datasets, beside other clients', 'load/bench/agent/main.ts'],
    cluster: ['Replication, faults and shards', 'load/bench/cluster/main.ts'],
    commands: ['Commands, APIs and screens with much data', 'load/bench/commands/main.ts'],
    footprint: ['Startup time, idle CPU and memory', 'load/bench/footprint/main.ts'],
    tracker: ['Announces, table sizes and floods, beside other trackers', 'load/bench/tracker/main.ts'],
  },
  generate: {
    docs: [
      'The reference pages of options and limits',
      'tracker/config/manual.ts',
      'tools/agent-options.ts',
      'tools/limits.ts',
    ],
    demo: ["The README's recording of the demo", 'pwa/e2e/demo-recording.ts'],
    failover: [
      "The README's chart of a k6 run across a killed leader",
      'load/bench/cluster/failover-chart.ts',
    ],
    manifests: ['The CRDs, manifests/ and the generated files of the chart', 'tools/chart/generate.ts'],
    proto: ['The protobuf code', 'tools/proto.ts'],
    screenshots: ['Screenshots of every screen of the web UI', 'pwa/e2e/screenshots.ts'],
  },
}

function main([script = '', name = '', ...args]: string[]): number {
  const suites = SUITES[script] ?? {}
  if (!Object.hasOwn(suites, name)) {
    const isHelp = name === '--help' || name === '-h'
    const problem = name === '' || isHelp ? '' : `unknown suite "${name}"\n`
    const lines = Object.entries(suites).map(([key, [description]]) => `  ${key.padEnd(16)}${description}`)
    const print = isHelp ? console.log : console.error
    print(`${problem}Usage: npm run ${script} -- SUITE [OPTIONS]\n\n${lines.join('\n')}`)
    return isHelp ? 0 : 64
  }
  process.chdir(join(import.meta.dirname, '..'))
  Object.assign(process.env, NO_REGISTRY)
  const [, ...commands] = suites[name]!
  for (const command of commands) {
    const argv = [...(script === 'e2e' ? ['testing/runner/main.ts'] : []), ...command.split(' '), ...args]
    // Replace this process if possible, so that signals reach the suite.
    if (commands.length === 1 && process.platform !== 'win32')
      process.execve!(process.execPath, [process.execPath, ...argv], process.env)
    const { status } = spawnSync(process.execPath, argv, { stdio: 'inherit' })
    if (status !== 0) return status ?? 1
  }
  return 0
}

if (import.meta.main) process.exitCode = main(process.argv.slice(2))
