// The agent's transfer rates of the last ten minutes, for the web UI's speed graph.

import type { Statistics } from '@skep/wire/agent/control.ts'

type Totals = Pick<Statistics, 'downloadedBytes' | 'uploadedBytes'>

export const SAMPLE_INTERVAL_MS = 2000
const MAX_SAMPLES = 300

export class SpeedHistory {
  statistics: Statistics = {
    downloadedBytes: 0,
    uploadedBytes: 0,
    rates: [],
    intervalSeconds: SAMPLE_INTERVAL_MS / 1000,
  }
  private sampledAtMs: number | null = null

  /** Records the totals since the agent started. `nowMs` is monotonic time, because a timer can be late. */
  sample({ downloadedBytes, uploadedBytes }: Totals, nowMs: number): void {
    const before = this.statistics
    const elapsedMs = nowMs - (this.sampledAtMs ?? -Infinity)
    const rateOf = (bytes: number): number => Math.round((1000 * bytes) / elapsedMs)
    const latest = [
      rateOf(downloadedBytes - before.downloadedBytes),
      rateOf(uploadedBytes - before.uploadedBytes),
    ] as const
    this.statistics = {
      ...before,
      downloadedBytes,
      uploadedBytes,
      rates: [...before.rates.slice(1 - MAX_SAMPLES), latest],
    }
    this.sampledAtMs = nowMs
  }
}
