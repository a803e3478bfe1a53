// Formats the result tables of `npm run bench -- agent`. Failed runs are shown with their reason.

import { formatFixed, formatTable } from '../../stats/table.ts'
import { LIBTORRENT } from './clients.ts'
import { medianRoundRatio, type Results } from './goals.ts'
import type { TransferScenarioResult } from './measurements.ts'

const TABLE_HEADER = [
  ...['', 'MB/s', 'leecher CPU-s/GB', 'seeder CPU-s/GB', 'leecher memory MB', 'wire/content bytes'],
  ...['speed vs libtorrent', 'leecher CPU vs libtorrent', 'seeder CPU vs libtorrent'],
]

function shapeTable(row: TransferScenarioResult): string {
  const cells = row.clientResults.map(({ name, failureReason, medians }) => {
    if (failureReason !== undefined) return [name, 'failed:', failureReason]
    const vsLibtorrent = (pick: Parameters<typeof medianRoundRatio>[3]): string =>
      name === LIBTORRENT ? '-' : formatFixed(medianRoundRatio(row, name, LIBTORRENT, pick))
    return [
      name,
      formatFixed(medians.megabytesPerSecond, 0),
      formatFixed(medians.leecherCpuSecondsPerGb),
      formatFixed(medians.seederCpuSecondsPerGb),
      formatFixed(medians.peakAnonymousMemoryBytes / 1e6, 0),
      formatFixed(medians.wireBytesPerContentByte, 3),
      vsLibtorrent((one) => one.megabytesPerSecond),
      vsLibtorrent((one) => one.leecherCpuSecondsPerGb),
      vsLibtorrent((one) => one.seederCpuSecondsPerGb),
    ]
  })
  return `\n${row.name}\n${formatTable(TABLE_HEADER, cells)}\n`
}

export function formatAgentResults(results: Results): string {
  let text = ''
  const { pair, two, three, largeDownloadMemory, slowPeerComparison, hostilePeerDownloads = [] } = results
  for (const row of [
    pair,
    two,
    three,
    largeDownloadMemory,
    slowPeerComparison?.fromOneFastPeer,
    slowPeerComparison?.fromManySlowPeers,
    ...hostilePeerDownloads,
  ])
    if (row !== undefined) text += shapeTable(row)
  if (results.idleTorrentCosts !== undefined)
    text += `\n1,000 idle seeding torrents\n${formatTable(
      ['', 'extra memory MB', 'CPU % of a core'],
      results.idleTorrentCosts.map(({ name, failureReason, extraMemoryBytes, cpuCoresUsed }) =>
        failureReason === undefined
          ? [name, formatFixed(extraMemoryBytes / 1e6, 1), formatFixed(cpuCoresUsed * 100)]
          : [name, 'failed:', failureReason],
      ),
    )}\n`
  if (results.machineLimits !== undefined)
    text += `\nlimits of this machine\n${formatTable(
      ['', 'MB/s', 'CPU-s/GB'],
      results.machineLimits.map(({ operationName, megabytesPerSecond, cpuSecondsPerGigabyte }) => [
        operationName,
        formatFixed(megabytesPerSecond, 0),
        formatFixed(cpuSecondsPerGigabyte),
      ]),
    )}\n`
  return text
}
