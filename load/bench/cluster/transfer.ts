// Runs the tracker's snapshot transfer benchmark (`npm run bench -- transfer`), which sends the whole table
// to a new member, and parses its output.

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { createInterface } from 'node:readline'
import { fileURLToPath } from 'node:url'
import { median } from '../../stats/statistics.ts'

const TRANSFER_BENCHMARK_SCRIPT = fileURLToPath(new URL('../transfer.ts', import.meta.url))

export type SnapshotTransferResult = {
  readonly millionsOfPeers: number
  readonly snapshotMegabytes: number
  readonly snapshotMbPerSecond: number
  readonly plainTcpMbPerSecond: number
  /** Throughput of TLS alone. `diskOnlyMbPerSecond` is that of the disk alone. */
  readonly tlsOnlyMbPerSecond: number
  readonly diskOnlyMbPerSecond: number
  /**
   * Longest event loop pause of the sender while it takes the snapshot. The next two fields are the same
   * while it sends, and with no transfer.
   */
  readonly snapshotPauseMs: number
  readonly sendingPauseMs: number
  readonly baselinePauseMs: number
  readonly restoreDurationSeconds: number
}

export async function measureSnapshotTransfer(
  millionsOfPeers: number,
  print: (line: string) => void,
): Promise<SnapshotTransferResult | string> {
  print(`== snapshot transfer of ${millionsOfPeers}M peers`)
  const child = spawn(process.execPath, [TRANSFER_BENCHMARK_SCRIPT, String(millionsOfPeers)], {
    stdio: ['ignore', 'pipe', 'inherit'],
  })
  const end = (): void => void child.kill('SIGKILL')
  process.on('exit', end)
  const lines: string[] = []
  createInterface({ input: child.stdout }).on('line', (line) => {
    lines.push(line)
    print(`  ${line}`)
  })
  const [code] = (await once(child, 'close')) as [number | null]
  process.off('exit', end)
  if (code !== 0) return `the transfer benchmark exited with ${code}`
  const read = (start: string, pattern: RegExp): number[] =>
    lines
      .filter((line) => line.startsWith(start))
      .map((line) => Number(pattern.exec(line)?.[1] ?? Number.NaN))
  const [speed, pause, seconds] = [/([\d.]+) MB\/s/, /pause ([\d.]+) ms/, /([\d.]+) s,/]
  return {
    millionsOfPeers,
    snapshotMegabytes: read(`${millionsOfPeers}M peers`, /: ([\d.]+) MB/)[0] ?? Number.NaN,
    snapshotMbPerSecond: read('sent over TLS', speed)[0] ?? Number.NaN,
    plainTcpMbPerSecond: median(read('plain TCP copy', speed)),
    tlsOnlyMbPerSecond: read('bare TLS', speed)[0] ?? Number.NaN,
    diskOnlyMbPerSecond: read('bare write', speed)[0] ?? Number.NaN,
    snapshotPauseMs: read('snapshot taken', pause)[0] ?? Number.NaN,
    sendingPauseMs: read('sent over TLS', pause)[0] ?? Number.NaN,
    baselinePauseMs: read(`${millionsOfPeers}M peers`, /without a transfer: ([\d.]+) ms/)[0] ?? Number.NaN,
    restoreDurationSeconds: read('restored', seconds)[0] ?? Number.NaN,
  }
}
