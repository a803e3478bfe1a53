// Fills in the numbers of docs/reference/limits.md. `npm run generate -- docs` runs this file. To add a
// limit, add a row to limits.md that links to its constant.

import { readFileSync, writeFileSync } from 'node:fs'
import { runInNewContext } from 'node:vm'
import * as layout from '../tracker/swarm/table/layout.ts'
import type { TableLimits } from '../tracker/swarm/table/limits.ts'

export const LIMITS_PAGE = new URL('../docs/reference/limits.md', import.meta.url)

const MEMORY_COLUMNS_MIB = [64, 512, 4096, 16_384]
const CAPACITIES: Readonly<Record<string, (limits: TableLimits) => number>> = {
  Torrents: ({ torrents }) => torrents,
  'IPv4 peers': ({ pages4 }) => pages4 * layout.UNITS_PER_PAGE,
  'IPv6 and WebTorrent peers': ({ pages6 }) => pages6 * layout.UNITS_PER_PAGE,
  'Allow and deny list entries together': ({ access }) => access,
  'Sessions, and runs': layout.maxSessions,
  'Transfer feed lines': (limits) => limits.feedLines,
  'Hybrid torrents': layout.maxHybridPairs,
}

/** Returns limits.md with the current values. Throws if a row names a constant that its file lacks. */
export function withCurrentLimits(page: string): string {
  for (const [name, capacityOf] of Object.entries(CAPACITIES)) {
    const cells = MEMORY_COLUMNS_MIB.map((mib) =>
      capacityOf(layout.tableLimitsForMemory(mib * 2 ** 20, true)).toLocaleString('en'),
    )
    page = page.replace(new RegExp(`^\\| ${name} \\|.*`, 'm'), `| ${name} | ${cells.join(' | ')} |`)
  }
  return page.replaceAll(/[^|]*(\| \[`(\w+)`\]\((.+)\) \|)$/gm, (_, link, name, path) => {
    const source = readFileSync(new URL(path, LIMITS_PAGE), 'utf8')
    const expression = new RegExp(`const ${name} = (.+)`).exec(source)?.[1]
    if (expression === undefined) throw new Error(`${path} has no constant ${name}; correct limits.md`)
    return ` ${formatLimit(name, runInNewContext(expression))} ${link}`
  })
}

function formatLimit(name: string, value: number): string {
  if (name.endsWith('_MS')) return `${value / 1000} s`
  if (!name.includes('_BYTES')) return value.toLocaleString('en')
  if (value % 2 ** 20 === 0) return `${value / 2 ** 20} MiB`
  return value % 1024 === 0 ? `${value / 1024} KiB` : `${value.toLocaleString('en')} bytes`
}

if (import.meta.main) writeFileSync(LIMITS_PAGE, withCurrentLimits(readFileSync(LIMITS_PAGE, 'utf8')))
