// Saves a benchmark's results as a dated Markdown page with the machine, versions, command, printed output
// and raw data.

import { spawnSync } from 'node:child_process'
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { cpus, release, totalmem } from 'node:os'
import { join } from 'node:path'

const ROOT = join(import.meta.dirname, '../../..')
const RESULTS_FOLDER = join(ROOT, 'load/results')

export type Result = {
  readonly title: string
  /** The command line that reproduces the run. */
  readonly commandLine: string
  /** The benchmark's printed report. */
  readonly reportText: string
  readonly rawData: object
  /** SVG images to save next to the page, by file name, such as `failure-3.svg`. */
  readonly svgByFileName?: Readonly<Record<string, string>>
}

export const describeMachine = (): string =>
  `${cpus()[0]?.model.trim() ?? 'unknown CPU'}, ${cpus().length} cores, ${Math.round(totalmem() / 2 ** 30)} GiB, Linux ${release()}, Node ${process.version}`

/** Flags that a benchmark uses only to re-execute itself. */
const INTERNAL_FLAGS = ['--pinned', '--inside']

/**
 * Returns the command line of this npm script run. Other checkouts are named by commit instead of by path.
 */
export function formatCommandLine(suite: string, args = process.argv.slice(2)): string {
  const shownArgs = args.map((arg, i) => (args[i - 1] === '--beside' ? `../skep-${commitOf(arg)}` : arg))
  return [`npm run bench -- ${suite}`, ...shownArgs.filter((arg) => !INTERNAL_FLAGS.includes(arg))].join(' ')
}

const commitOf = (tree: string): string =>
  spawnSync('git', ['-C', tree, 'rev-parse', '--short', 'HEAD'], { encoding: 'utf8' }).stdout?.trim() ||
  'unknown'

/** Writes `load/results/DATE-NAME.md` and returns its path. */
export function saveResult(name: string, result: Result, at = new Date()): string {
  const date = at.toISOString().slice(0, 10)
  const { version } = JSON.parse(readFileSync(join(ROOT, 'package.json'), 'utf8')) as { version: string }
  mkdirSync(RESULTS_FOLDER, { recursive: true })
  const pictures = Object.entries(result.svgByFileName ?? {}).map(([file, svg]) => {
    writeFileSync(join(RESULTS_FOLDER, `${date}-${file}`), svg)
    return `![${file.replace(/\..*$/, '')}](${date}-${file})\n`
  })
  const page = [
    `# ${result.title}\n`,
    `${date}, Skep ${version} (${commitOf(ROOT)}), ${describeMachine()}\n`,
    `\`\`\`\n${result.commandLine}\n\`\`\`\n`,
    ...pictures,
    `\`\`\`\n${result.reportText.trim()}\n\`\`\`\n`,
    `<details><summary>Raw figures</summary>\n\n\`\`\`json\n${JSON.stringify(result.rawData)}\n\`\`\`\n\n</details>\n`,
  ]
  const path = join(RESULTS_FOLDER, `${date}-${name}.md`)
  writeFileSync(path, page.join('\n'))
  return path
}
