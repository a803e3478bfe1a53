// Formats the result tables of `npm run bench -- agent`. Failed runs are shown with their reason.

import { fixed, table } from '../../stats/table.ts'
import { LIBTORRENT } from './clients.ts'
import { type Results, ratio } from './goals.ts'
import type { ShapeRow } from './measurements.ts'

const HEAD = [
  ...['', 'MB/s', 'leecher CPU-s/GB', 'seeder CPU-s/GB', 'leecher MB', 'carried'],
  ...['speed/lt', 'leecher/lt', 'seeder/lt'],
]

function shapeTable(row: ShapeRow): string {
  const cells = row.results.map(({ name, failed, medians }) => {
    if (failed !== undefined) return [name, 'none:', failed]
    const vsLibtorrent = (pick: Parameters<typeof ratio>[3]): string =>
      name === LIBTORRENT ? '-' : fixed(ratio(row, name, LIBTORRENT, pick))
    return [
      name,
      fixed(medians.megabytesPerSecond, 0),
      fixed(medians.leecherCpu),
      fixed(medians.seederCpu),
      fixed(medians.anonymousBytes / 1e6, 0),
      fixed(medians.wireBytesPerByte, 3),
      vsLibtorrent((one) => one.megabytesPerSecond),
      vsLibtorrent((one) => one.leecherCpu),
      vsLibtorrent((one) => one.seederCpu),
    ]
  })
  return `\n${row.name}\n${table(HEAD, cells)}\n`
}

export function printAgents(results: Results): string {
  let text = ''
  const { pair, two, three, memory, crowd, hostile = [] } = results
  for (const row of [pair, two, three, memory, crowd?.one, crowd?.crowd, ...hostile])
    if (row !== undefined) text += shapeTable(row)
  if (results.idle !== undefined)
    text += `\n1,000 idle seeding torrents\n${table(
      ['', 'MB more', '% of a core'],
      results.idle.map(({ name, failed, extraBytes, cores }) =>
        failed === undefined
          ? [name, fixed(extraBytes / 1e6, 1), fixed(cores * 100)]
          : [name, 'none:', failed],
      ),
    )}\n`
  if (results.limits !== undefined)
    text += `\nlimits of this machine\n${table(
      ['', 'MB/s', 'CPU-s/GB'],
      results.limits.map(({ name, megabytesPerSecond, cpu }) => [
        name,
        fixed(megabytesPerSecond, 0),
        fixed(cpu),
      ]),
    )}\n`
  return text
}
