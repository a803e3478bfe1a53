// Entry point of `npm run bench -- k6`. Measures the CPU cost of an announce in k6 and the bridge together,
// for each scripting style. It reports CPU time instead of throughput, which would depend on other load on
// the machine. A missed goal does not fail the run.

import { type ChildProcess, spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { loadavg, tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { integerArgumentParser, newCommand } from '@skep/cli/command.ts'
import { parseArgsOrExitCode, printErrorLines } from '@skep/cli/errors.ts'
import { OK, UNAVAILABLE } from '@skep/cli/exit-codes.ts'
import { nameSubstringParser } from '@skep/testing/harness/suite.ts'
import { waitForTrackerReady } from '@skep/testing/harness/tracker.ts'
import { until } from '@skep/testing/harness/wait.ts'
import { findK6, HOW_TO_GET_K6 } from '@skep/testing/tools/k6.ts'
import { EVENT_STARTED } from '@skep/wire/tracker/udp-tracker.ts'
import type { Report } from '../../bridge/statistics.ts'
import { buildModel } from '../../generator/model.ts'
import { MANY_ANNOUNCES } from '../../k6/records.ts'
import { processCpuSeconds, residentBytes } from '../../stats/process-cost.ts'
import { formatFixed, formatTable, formatWithSuffix } from '../../stats/table.ts'
import { saveResult } from '../common/results.ts'
import { findServers, SKEP } from '../rivals/servers.ts'

type Variant = {
  readonly name: string
  readonly script: 'cost' | 'cost-websocket'
  readonly virtualUserCount: number
  readonly env: Record<string, string>
  /** Minimum announces per CPU second of k6 and the bridge together. */
  readonly minAnnouncesPerCpuSecond?: number
  /** Maximum resident memory of k6, in megabytes. */
  readonly maxMemoryMb?: number
}

/** GOGC settings for k6: infrequent collection for speed, and frequent collection for thousands of VUs. */
const [GC_RARELY, GC_OFTEN] = [{ GOGC: '400' }, { GOGC: '25' }]
const VARIANTS: readonly Variant[] = [
  {
    name: 'one per iteration',
    script: 'cost',
    virtualUserCount: 10,
    env: { VARIANT: 'iteration', ...GC_RARELY },
    minAnnouncesPerCpuSecond: 3000,
  },
  {
    name: '60 per iteration',
    script: 'cost',
    virtualUserCount: 4,
    env: { VARIANT: 'coalesced', ...GC_RARELY },
    minAnnouncesPerCpuSecond: 25_000,
  },
  {
    name: 'batches, quantiles',
    script: 'cost',
    virtualUserCount: 4,
    env: { VARIANT: 'quantiles' },
    minAnnouncesPerCpuSecond: 150_000,
  },
  {
    name: 'batches, one sample per request',
    script: 'cost',
    virtualUserCount: 4,
    env: { VARIANT: 'samples' },
    minAnnouncesPerCpuSecond: 60_000,
  },
  {
    name: 'WebSocket, one at a time',
    script: 'cost-websocket',
    virtualUserCount: 10,
    env: { TOGETHER: '1', ...GC_RARELY },
    minAnnouncesPerCpuSecond: 6000,
  },
  {
    name: 'WebSocket, 60 at a time',
    script: 'cost-websocket',
    virtualUserCount: 4,
    env: { TOGETHER: '60', ...GC_RARELY },
    minAnnouncesPerCpuSecond: 25_000,
  },
  {
    name: '1,000 VUs',
    script: 'cost',
    virtualUserCount: 1000,
    env: { VARIANT: 'iteration', ...GC_OFTEN },
    maxMemoryMb: 160,
  },
  {
    name: '1,000 VUs with a socket',
    script: 'cost-websocket',
    virtualUserCount: 1000,
    env: { TOGETHER: '1', ...GC_OFTEN },
    maxMemoryMb: 260,
  },
]
const MEGABYTE = 1e6
const MAX_BRIDGE_MEGABYTES = 100
const START_TIMEOUT_MS = 60_000
/** Must match the number of peers in load/k6/cost.ts. */
const COST_PEERS = 10_000

type VariantResult = {
  readonly variantName: string
  /** Announces per CPU second of k6 and the bridge together. */
  readonly announcesPerCpuSecond: number
  readonly minAnnouncesPerCpuSecond: number | null
  /** CPU microseconds per announce. */
  readonly k6CpuUsPerAnnounce: number
  readonly bridgeCpuUsPerAnnounce: number
  readonly announcesPerSecond: number
  readonly k6MemoryMb: number
  readonly bridgeMemoryMb: number
}

async function measureVariant(
  variant: Variant,
  k6: string,
  target: string,
  folder: string,
  seconds: number,
): Promise<VariantResult> {
  const file = join(folder, 'bridge')
  rmSync(file, { force: true })
  const root = join(import.meta.dirname, '../../..')
  const bridge = spawn(join(root, 'bin/skep'), ['bench', 'bridge', '--seed', '1', '--file', file], {
    stdio: 'ignore',
  })
  let script: ChildProcess | undefined
  try {
    const [address, token] = (await waitForFile(file)).trim().split('#')
    const headers = { authorization: `Bearer ${token}` }
    const to = `?to=${encodeURIComponent(target)}`
    const report = async (): Promise<Report> =>
      (await (await fetch(`${address}/report${to}`, { headers })).json()) as Report
    // Register the peers first, because a peer's first announce waits for a disk write.
    const body = Uint32Array.of(MANY_ANNOUNCES | (EVENT_STARTED << 8), 0, 0, 0, 1, COST_PEERS + 1000, 0, 0)
    await fetch(`${address}/batch${to}`, { method: 'POST', headers, body })
    const filled = (await report()).waits.announce.count
    script = spawn(
      k6,
      ['run', '--quiet', '--address', '', join(import.meta.dirname, `../../k6/${variant.script}.ts`)],
      {
        env: {
          ...process.env,
          BRIDGE: file,
          TARGET: target,
          VUS: String(variant.virtualUserCount),
          ...variant.env,
        },
        stdio: 'ignore',
      },
    )
    const deadline = performance.now() + START_TIMEOUT_MS
    while ((await report()).waits.announce.count < filled + 10 * variant.virtualUserCount) {
      if (script.exitCode !== null || performance.now() > deadline)
        throw new Error(`${variant.name}: k6 did not start; try k6 run load/k6/${variant.script}.ts`)
      await sleep(100)
    }
    await sleep(1000)
    const read = async () => ({
      count: (await report()).waits.announce.count,
      k6: processCpuSeconds(script!.pid!),
      bridge: processCpuSeconds(bridge.pid!),
      at: performance.now(),
    })
    const before = await read()
    await sleep(seconds * 1000)
    const after = await read()
    const count = after.count - before.count
    const [ofK6, ofBridge] = [after.k6 - before.k6, after.bridge - before.bridge]
    return {
      variantName: variant.name,
      announcesPerCpuSecond: count / (ofK6 + ofBridge),
      minAnnouncesPerCpuSecond: variant.minAnnouncesPerCpuSecond ?? null,
      k6CpuUsPerAnnounce: (ofK6 * 1e6) / count,
      bridgeCpuUsPerAnnounce: (ofBridge * 1e6) / count,
      announcesPerSecond: (count * 1000) / (after.at - before.at),
      k6MemoryMb: residentBytes([script.pid!]) / MEGABYTE,
      bridgeMemoryMb: residentBytes([bridge.pid!]) / MEGABYTE,
    }
  } finally {
    script?.kill('SIGKILL')
    // Use SIGTERM, so that the bridge saves its compile cache for the next run.
    bridge.kill()
    if (bridge.exitCode === null && bridge.signalCode === null) await once(bridge, 'exit')
  }
}

const waitForFile = (file: string): Promise<string> =>
  until(
    'the bridge starts',
    START_TIMEOUT_MS,
    () => existsSync(file) && /^.+\n/.exec(readFileSync(file, 'utf8'))?.[0],
  )

const formatVerdict = (row: VariantResult, variant: Variant): string => {
  const met =
    row.announcesPerCpuSecond >= (variant.minAnnouncesPerCpuSecond ?? 0) &&
    row.k6MemoryMb <= (variant.maxMemoryMb ?? Number.POSITIVE_INFINITY) &&
    row.bridgeMemoryMb <= MAX_BRIDGE_MEGABYTES
  return met ? 'yes' : 'NO'
}

function formatResultTable(rows: readonly VariantResult[]): string {
  const lines = rows.map((row) => {
    const variant = VARIANTS.find(({ name }) => name === row.variantName)!
    return [
      ...[
        row.variantName,
        formatWithSuffix(row.announcesPerCpuSecond),
        variant.minAnnouncesPerCpuSecond === undefined
          ? ''
          : formatWithSuffix(variant.minAnnouncesPerCpuSecond),
      ],
      ...[
        formatFixed(row.k6CpuUsPerAnnounce, 1),
        formatFixed(row.bridgeCpuUsPerAnnounce, 1),
        formatWithSuffix(row.announcesPerSecond),
      ],
      ...[
        `${formatFixed(row.k6MemoryMb, 0)}${variant.maxMemoryMb === undefined ? '' : ` of ${variant.maxMemoryMb}`}`,
      ],
      ...[formatFixed(row.bridgeMemoryMb, 0), formatVerdict(row, variant)],
    ]
  })
  const head = [
    'script variant',
    'announces per CPU-second',
    'goal',
    'k6 CPU us',
    'bridge CPU us',
    'announces/s',
    'k6 MB',
    'bridge MB',
    'goal met',
  ]
  return formatTable(head, lines)
}

async function main(args: string[]): Promise<number> {
  const program = newCommand(
    'npm run bench -- k6',
    'Measure the announces per CPU-second of k6 and the bridge.',
  )
    .option('--seconds <s>', 'Measured time per variant.', integerArgumentParser(1, 30), 5)
    .option(
      '--only <text>',
      'Measure only the variants whose name contains this text.',
      nameSubstringParser(VARIANTS.map(({ name }) => name)),
      '',
    )
  const exitCode = parseArgsOrExitCode(program, args)
  if (exitCode !== null) return exitCode
  const { seconds, only } = program.opts<{ seconds: number; only: string }>()
  const k6 = findK6()
  if (k6 === undefined) {
    printErrorLines(HOW_TO_GET_K6)
    return UNAVAILABLE
  }
  const folder = mkdtempSync(join(tmpdir(), 'skep-bench-k6-'))
  const { availableServers } = await findServers({ mayBuild: false, only: [SKEP] })
  const { port, httpPort, server } = await availableServers[0]!.start(folder, {
    model: buildModel({ torrents: 1, peers: 1, skew: 1, seeders: 0, seed: 1 }),
    peersPerEchoResponse: 0,
    cores: undefined,
    workerCount: 1,
    storePeerDetails: false,
    skepMaxTableSize: '64MiB',
  })
  const rows: VariantResult[] = []
  try {
    await waitForTrackerReady({ program: server, udpPort: port, httpPort })
    for (const variant of VARIANTS.filter(({ name }) => name.includes(only))) {
      try {
        rows.push(await measureVariant(variant, k6, `udp://127.0.0.1:${port}/announce`, folder, seconds))
      } catch (error) {
        printErrorLines((error as Error).message)
      }
      process.stderr.write(`${variant.name}: done\n`)
    }
  } finally {
    await server.stop()
    rmSync(folder, { recursive: true, force: true })
  }
  const text = formatResultTable(rows)
  process.stdout.write(`${text}\n`)
  if (only === '') {
    const page = saveResult('k6', {
      title: 'CPU time per announce in k6 and the bridge',
      commandLine: `npm run bench -- k6 --seconds ${seconds}`,
      reportText: `${k6Version(k6)}; load of the machine: ${formatFixed(loadavg()[0]!, 1)}\n\n${text}`,
      rawData: rows,
    })
    process.stdout.write(`saved in ${page}\n`)
  }
  return OK
}

const k6Version = (k6: string): string => spawnSync(k6, ['version'], { encoding: 'utf8' }).stdout.trim()

process.exit(await main(process.argv.slice(2)))
