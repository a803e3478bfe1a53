// Formats the result tables of `npm run bench -- agent`. Failed runs are shown with their reason.

import { formatFixed, formatTable } from '../../stats/table.ts'
import { LIBTORRENT } from './clients.ts'
import { medianRoundRatio, type Results } from './goals.ts'
import type { ShapeRow } from './measurements.ts'

const TABLE_HEADER = [
  ...['', 'MB/s', 'leecher CPU-s/GB', 'seeder CPU-s/GB', 'leecher MB', 'carried'],
  ...['speed/lt', 'leecher/lt', 'seeder/lt'],
]

function shapeTable(row: ShapeRow): string {
  const cells = row.results.map(({ name, failed, medians }) => {
    if (failed !== undefined) return [name, 'none:', failed]
    const vsLibtorrent = (pick: Parameters<typeof medianRoundRatio>[3]): string =>
      name === LIBTORRENT ? '-' : formatFixed(medianRoundRatio(row, name, LIBTORRENT, pick))
    return [
      name,
      formatFixed(medians.megabytesPerSecond, 0),
      formatFixed(medians.leecherCpu),
      formatFixed(medians.seederCpu),
      formatFixed(medians.anonymousBytes / 1e6, 0),
      formatFixed(medians.wireBytesPerByte, 3),
      vsLibtorrent((one) => one.megabytesPerSecond),
      vsLibtorrent((one) => one.leecherCpu),
      vsLibtorrent((one) => one.seederCpu),
    ]
  })
  return `\n${row.name}\n${formatTable(TABLE_HEADER, cells)}\n`
}

export function formatAgentResults(results: Results): string {
  let text = ''
  const { pair, two, three, memory, crowd, hostile = [] } = results
  for (const row of [pair, two, three, memory, crowd?.one, crowd?.crowd, ...hostile])
    if (row !== undefined) text += shapeTable(row)
  if (results.idle !== undefined)
    text += `\n1,000 idle seeding torrents\n${formatTable(
      ['', 'MB more', '% of a core'],
      results.idle.map(({ name, failed, extraBytes, cores }) =>
        failed === undefined
          ? [name, formatFixed(extraBytes / 1e6, 1), formatFixed(cores * 100)]
          : [name, 'none:', failed],
      ),
    )}\n`
  if (results.limits !== undefined)
    text += `\nlimits of this machine\n${formatTable(
      ['', 'MB/s', 'CPU-s/GB'],
      results.limits.map(({ name, megabytesPerSecond, cpu }) => [
        name,
        formatFixed(megabytesPerSecond, 0),
        formatFixed(cpu),
      ]),
    )}\n`
  return text
}
