// `npm run bench:failure`: what clients see while a cluster is being hurt. A fixed load goes to whoever says
// that it is ready; the leader is killed or cut off, replicas stand still or are upgraded, and each answer is
// held against all that was acknowledged before. Refuses: to slow down when answers are late.

import { mkdirSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { InvalidArgumentError, newCommand, wholeNumber } from '@skep/cli/command.ts'
import { parseOr } from '@skep/cli/complain.ts'
import { machine, saveResult } from '@skep/load/results.ts'
import { canNamespace, enterWorld } from '@skep/testing/tools/world.ts'
import { type Course, play } from './failure/course.ts'
import { pictureOf, printFailures } from './failure/report.ts'
import { SCENES } from './failure/scenes.ts'
import { buildNetwork, hubAddresses } from './network.ts'

const CLIENTS = 24

type Options = {
  replicas: readonly number[]
  rate: number
  scenes: readonly string[]
  times: number
  keepalive: number
  save?: boolean
  inside?: string
}

const readSizes = (text: string): number[] =>
  text.split(',').map((one) => {
    if (!['3', '5'].includes(one)) throw new InvalidArgumentError('clusters have 3 or 5 replicas')
    return Number(one)
  })
const readScenes = (text: string): string[] =>
  text.split(',').map((name) => {
    if (!(name in SCENES)) throw new InvalidArgumentError(`there are ${Object.keys(SCENES).join(', ')}`)
    return name
  })

const command = newCommand(
  'npm run bench:failure --',
  'What clients see while a cluster is being hurt; see docs/performance/benchmarks.md.',
)
  .option('--replicas <sizes>', 'clusters of so many', readSizes, [3, 5])
  .option('--rate <n>', 'requests a second, over all clients', wholeNumber(50, 5000), 1000)
  .option('--scenes <names>', 'only these', readScenes, Object.keys(SCENES))
  .option('--times <n>', 'each scene so often', wholeNumber(1, 100), 3)
  .option('--keepalive <ms>', 'between keepalives; an election begins after two', wholeNumber(50, 5000), 200)
  .option('--save', 'keep table, plots and raw figures in load/results')
  .option('--inside <folder>', 'internal: in a network of its own')
  .addHelpText(
    'after',
    '\nEach replica has a host of its own: this needs root.\nExit codes: 0 measured, 1 a wrong answer or a cluster that did not heal, 64 usage, 77 no root.',
  )

const say = (line: string): void => void process.stderr.write(`${line}\n`)

async function run(options: Options, typed: string): Promise<number> {
  const most = Math.max(...options.replicas)
  const hosts = await buildNetwork(Array.from({ length: most }, (_, i) => `host ${i}`))
  const sources = hubAddresses(CLIENTS)
  const courses: Course[] = []
  for (const count of options.replicas) {
    say(`== ${count} replicas, ${options.rate} requests a second`)
    const folder = join(options.inside!, `of-${count}`)
    mkdirSync(folder)
    const { scenes, times, rate, keepalive: keepaliveMs } = options
    courses.push(
      await play({
        ...{ folder, scenes, times, rate, keepaliveMs, sources, say },
        hosts: hosts.slice(0, count),
      }),
    )
  }
  const text = printFailures(courses)
  process.stdout.write(`\n${machine()}\n${text}`)
  if (options.save === true) {
    const pictures = Object.fromEntries(courses.map((one) => [`failure-${one.replicas}.svg`, pictureOf(one)]))
    const title = 'What clients see while a cluster is being hurt'
    say(`kept in ${saveResult('failure', { title, command: typed, text, raw: courses, pictures })}`)
  }
  return courses.some(({ wrong }) => wrong.length > 0) ? 1 : 0
}

async function main(args: string[]): Promise<number> {
  const bad = parseOr(command, args)
  if (bad !== null) return bad
  const options = command.opts<Options>()
  const typed = ['npm run bench:failure --', ...args.filter((_, i) => args[i - 1] !== '--inside')]
  if (options.inside !== undefined) return run(options, typed.filter((arg) => arg !== '--inside').join(' '))
  if (!canNamespace()) {
    say('each replica gets a host of its own, which needs root and ip(8)')
    return 77
  }
  const folder = mkdtempSync(join(tmpdir(), 'skep-failure-'))
  try {
    return await enterWorld(fileURLToPath(import.meta.url), [...args, '--inside', folder])
  } finally {
    rmSync(folder, { recursive: true, force: true })
  }
}

process.exit(await main(process.argv.slice(2)))
