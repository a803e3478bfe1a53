// Keeps what a benchmark found: a dated page with the machine, the versions, the command, what was printed
// and the raw figures. Refuses: to be written by hand; whoever wants other figures runs the command again.

import { spawnSync } from 'node:child_process'
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { cpus, release, totalmem } from 'node:os'
import { join } from 'node:path'

const ROOT = join(import.meta.dirname, '..')
const FOLDER = join(import.meta.dirname, 'results')

export type Result = {
  readonly title: string
  /** As somebody types it to have the same again. */
  readonly command: string
  /** What was printed for people. */
  readonly text: string
  readonly raw: object
  /** Pictures beside the page, by name: `failure-3.svg`. */
  readonly pictures?: Readonly<Record<string, string>>
}

export const machine = (): string =>
  `${cpus()[0]?.model.trim() ?? 'unknown CPU'}, ${cpus().length} cores, ${Math.round(totalmem() / 2 ** 30)} GiB, Linux ${release()}, Node ${process.version}`

/** Flags by which a benchmark starts itself again. */
const INTERNAL = ['--pinned', '--inside']

/** How this run of an npm script was asked for. Other trees are named by commit, not by path. */
export function typed(script: string, args = process.argv.slice(2)): string {
  const words = args.map((word, i) => (args[i - 1] === '--beside' ? `../skep-${commitOf(word)}` : word))
  return [`npm run ${script} --`, ...words.filter((word) => !INTERNAL.includes(word))].join(' ')
}

const commitOf = (tree: string): string =>
  spawnSync('git', ['-C', tree, 'rev-parse', '--short', 'HEAD'], { encoding: 'utf8' }).stdout?.trim() ||
  'unknown'

/** Writes `load/results/DATE-NAME.md`; returns its path. */
export function saveResult(name: string, result: Result, at = new Date()): string {
  const date = at.toISOString().slice(0, 10)
  const { version } = JSON.parse(readFileSync(join(ROOT, 'package.json'), 'utf8')) as { version: string }
  mkdirSync(FOLDER, { recursive: true })
  const pictures = Object.entries(result.pictures ?? {}).map(([file, svg]) => {
    writeFileSync(join(FOLDER, `${date}-${file}`), svg)
    return `![${file.replace(/\..*$/, '')}](${date}-${file})\n`
  })
  const page = [
    `# ${result.title}\n`,
    `${date}, Skep ${version} (${commitOf(ROOT)}), ${machine()}\n`,
    `\`\`\`\n${result.command}\n\`\`\`\n`,
    ...pictures,
    `\`\`\`\n${result.text.trim()}\n\`\`\`\n`,
    `<details><summary>Raw figures</summary>\n\n\`\`\`json\n${JSON.stringify(result.raw)}\n\`\`\`\n\n</details>\n`,
  ]
  const path = join(FOLDER, `${date}-${name}.md`)
  writeFileSync(path, page.join('\n'))
  return path
}
