// `npm run bench:flood`: what honest clients notice of a flood of ten times their rate from a thousand
// addresses, at trackers that are not at their limit: ours beside opentracker and aquatic_udp, each alone on
// one core; and an echo that decides nothing, whose figures are those of the machine and of this generator.
// Refuses: to count a flood that a tracker could not have taken anyway: all together are 60 % of
// what it was just measured to answer.

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { performance } from 'node:perf_hooks'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { InvalidArgumentError, newCommand, wholeNumber } from '@skep/cli/command.ts'
import { parseOr } from '@skep/cli/complain.ts'
import { type Contender, ECHO, findContenders, OURS, type Running } from './bench/contenders.ts'
import { canPin, PINNED, pin } from './bench/pin.ts'
import { cpuMicroseconds, stolenMs } from './bench/process-cost.ts'
import { fixed, short, table } from './bench/table.ts'
import { WANTED } from './flood/asking.ts'
import { Attack, attackByHttp, KINDS, type Kind } from './flood/attack.ts'
import { Honest, PATIENCE_MS } from './flood/honest.ts'
import { machine, saveResult, typed } from './results.ts'
import { buildModel, type Model } from './udp/model.ts'

/** Of what a core was measured to answer, honest and flood together. */
const SHARE = 0.6
/** The flood's rate, in honest ones. */
const TIMES = 10
/** Of the flood between two looks for answers: while they are sent, answers seem to take longer. */
const AT_ONCE = 32
const QUIET_MS = 3000
const MOST_MS = 6000
const WARM_MS = 5000
const CONNECT_MS = 20_000
/** Goals: unanswered at most, and p99 over its undisturbed value. */
const UNANSWERED_MOST = 0.001
const P99_TIMES = 3
/** Where the host takes more of a virtual machine's time, p99 is the host's: so often a row is measured. */
const STOLEN_MOST = 0.02
const TRIES = 2

type Options = {
  seconds: number
  announces: number
  kinds: readonly Kind[]
  only?: readonly string[]
  seed: number
  save?: boolean
  priority?: boolean
  pinned?: boolean
}

const readKinds = (text: string): Kind[] =>
  text.split(',').map((name) => {
    if (!(name in KINDS)) throw new InvalidArgumentError(`kinds are ${Object.keys(KINDS).join(', ')}`)
    return name as Kind
  })

const command = newCommand(
  'npm run bench:flood --',
  'What honest clients notice of a flood, beside other trackers; see docs/performance/benchmarks.md.',
)
  .option('--seconds <n>', 'of each flood', wholeNumber(1, 600), 5)
  .option('--announces <n>', 'honest ones in each flood, at least: it lasts longer then', wholeNumber(0), 0)
  .option('--kinds <names>', 'only these floods', readKinds, Object.keys(KINDS) as Kind[])
  .option('--only <names>', 'only these trackers', (text) => text.split(','))
  .option('--seed <n>', 'who asks what follows from it', wholeNumber(0), 1)
  .option('--save', 'keep the table and raw figures in load/results')
  .option('--priority', 'as root: raise the weight of this session on a busy machine')
  .option(PINNED, 'internal: already on its core')
  .addHelpText('after', '\nExit codes: 0 measured, 1 ours missed a goal, 64 usage.')

type Row = {
  readonly name: string
  readonly kind: Kind
  readonly honest: number
  readonly unanswered: number
  /** p99 without and with the flood, milliseconds: of all honest announces, and of either kind. */
  readonly all: readonly [number, number]
  readonly known: readonly [number, number]
  readonly joins: readonly [number, number]
  readonly cores: number
  readonly floodRate: number
  /** Share of the time that the host took away, without or with the flood: the larger one. */
  readonly stolen: number
  /** That was too much, and the next row is the same once more. */
  readonly again: boolean
}

/** Honest and flood at their rates for so long; then the last answers get their time. */
async function play(
  honest: Honest,
  rate: number,
  milliseconds: number,
  flood: (count: number) => void,
  floodRate: number,
): Promise<{ elapsedMs: number; flooded: number }> {
  const begin = performance.now()
  const end = begin + milliseconds
  let [asked, flooded] = [0, 0]
  let yielded = begin
  for (let now = begin; now < end; now = performance.now()) {
    const due = Math.floor(((now - begin) / 1000) * rate)
    if (due > asked) honest.ask(due - asked, now)
    asked = Math.max(asked, due)
    const dueFlood = Math.floor(((now - begin) / 1000) * floodRate)
    const some = Math.min(dueFlood - flooded, AT_ONCE)
    if (some > 0) flood(some)
    flooded += Math.max(0, some)
    honest.take()
    if (now - yielded < 50) continue
    yielded = now
    await new Promise((done) => setImmediate(done))
  }
  const elapsedMs = performance.now() - begin
  const patience = performance.now() + PATIENCE_MS
  while (honest.answered < honest.sent && performance.now() < patience) honest.take()
  return { elapsedMs, flooded }
}

/** Honest clients go on while the flood comes. */
async function flood(
  { name, port, httpPort }: Running,
  honest: Honest,
  attack: Attack,
  kind: Kind,
  rate: number,
  milliseconds: number,
): Promise<{ elapsedMs: number; flooded: number }> {
  if (kind !== 'http') return play(honest, rate, milliseconds, (n) => attack.ask(kind, n), rate * TIMES)
  // One of these has as much in it as ten announces.
  const http = attackByHttp(name === OURS ? httpPort : port, rate)
  const { elapsedMs } = await play(honest, rate, milliseconds, () => {}, 0)
  return { elapsedMs, flooded: await http.stop() }
}

/** Honest clients alone, then in the flood. */
async function rowOf(
  running: Running,
  honest: Honest,
  attack: Attack,
  kind: Kind,
  rate: number,
  milliseconds: number,
): Promise<Omit<Row, 'again'>> {
  await honest.connect(CONNECT_MS)
  attack.connect(5000)
  honest.reset()
  const stolenBefore = stolenMs()
  await play(honest, rate, QUIET_MS, () => {}, 0)
  const quiet = honest.p99()
  honest.reset()
  const [cpu, stolenBetween] = [cpuMicroseconds([running.server.pid]), stolenMs()]
  const { elapsedMs, flooded } = await flood(running, honest, attack, kind, rate, milliseconds)
  const loud = honest.p99()
  return {
    name: running.name,
    kind,
    honest: honest.sent,
    unanswered: 1 - honest.answered / honest.sent,
    all: [quiet.all, loud.all],
    known: [quiet.known, loud.known],
    joins: [quiet.joins, loud.joins],
    cores: (cpuMicroseconds([running.server.pid]) - cpu) / 1000 / elapsedMs,
    floodRate: (flooded / elapsedMs) * 1000,
    stolen: Math.max((stolenBetween - stolenBefore) / QUIET_MS, (stolenMs() - stolenBetween) / elapsedMs),
  }
}

async function visit(running: Running, model: Model, options: Options, say: (line: string) => void) {
  const honest = new Honest(running.port, model, options.seed)
  const attack = new Attack(running.port, model, options.seed + 1)
  const rows: Row[] = []
  const gone = running.server.ended.then((why) => {
    throw new Error(`${running.name} ${why}`)
  })
  gone.catch(() => {})
  const speaksHttp = running.name !== 'aquatic' && running.name !== ECHO
  const work = async (): Promise<Row[]> => {
    const silent = (await honest.connect(CONNECT_MS)) + (await honest.join(CONNECT_MS))
    if (silent > 0) say(`${running.name}: ${silent} connects and joins were never answered`)
    // The first seconds are not steady: compilation, and what joining left to do.
    await honest.most(WARM_MS)
    const most = await honest.most(MOST_MS)
    const rate = Math.round((most * SHARE) / (TIMES + 1))
    say(
      `${running.name}: ${short(most)} answers/s at most; honest ${short(rate)}/s, flood ${short(rate * TIMES)}/s`,
    )
    for (const kind of options.kinds) {
      if (kind === 'http' && !speaksHttp) continue
      const ms = 1000 * Math.max(options.seconds, options.announces / rate) + 10
      for (let tries = 1; ; tries++) {
        const row = await rowOf(running, honest, attack, kind, rate, ms)
        rows.push({ ...row, again: row.stolen > STOLEN_MOST && tries < TRIES })
        say(cells(rows.at(-1)!).join('  '))
        await sleep(1000)
        if (!rows.at(-1)!.again) break
      }
    }
    return rows
  }
  try {
    return await Promise.race([work(), gone])
  } finally {
    honest.close()
    attack.close()
  }
}

/** How much longer honest clients wait. */
const times = ({ all }: Row): number => all[1] / all[0]

const reached = (row: Row): boolean => row.unanswered <= UNANSWERED_MOST && times(row) < P99_TIMES

const cells = (row: Row): string[] => [
  row.name,
  KINDS[row.kind],
  short(row.floodRate),
  String(row.honest),
  `${fixed(row.unanswered * 100, 3)} %`,
  ...[row.known, row.joins, row.all].map(([quiet, flooded]) => `${fixed(quiet, 1)} -> ${fixed(flooded, 1)}`),
  fixed(times(row), 1),
  fixed(row.cores, 2),
  `${fixed(row.stolen * 100, 1)} %`,
  row.again ? 'again' : reached(row) ? 'yes' : 'no',
]

const HEAD = [
  'tracker',
  'flood of',
  'flood/s',
  'honest',
  'unanswered',
  'known p99 ms',
  'joins p99 ms',
  'all p99 ms',
  'times',
  'cores',
  'stolen',
  'goal',
]

async function run(options: Options): Promise<number> {
  const say = (line: string): void => void process.stderr.write(`${line}\n`)
  const only = options.only ?? [ECHO, OURS, 'opentracker', 'aquatic']
  const { contenders, missing } = await findContenders({ build: false, only })
  for (const why of missing) say(`left out: ${why}`)
  const model = buildModel({ torrents: 10_000, peers: 10_000, skew: 3, seeders: 0.75, seed: options.seed })
  const folder = mkdtempSync(join(tmpdir(), 'skep-flood-'))
  const rows: Row[] = []
  const start = async (contender: Contender): Promise<void> => {
    const cores = options.pinned === true ? '0' : undefined
    const running = await contender.start(folder, {
      ...{ model, cores, echoPeers: WANTED, workers: 1, peerDetails: false, memory: '1GiB', defended: true },
    })
    try {
      rows.push(...(await visit(running, model, options, say)))
    } finally {
      await running.server.stop()
    }
  }
  try {
    for (const contender of contenders) await start(contender)
  } finally {
    rmSync(folder, { recursive: true, force: true })
  }
  const lines = [table(HEAD, rows.map(cells), ['left', 'left']), ...missing.map((why) => `left out: ${why}`)]
  const text = lines.join('\n')
  process.stdout.write(`${machine()}\n${text}\n`)
  const result = { title: 'Honest clients in a flood', command: typed('bench:flood'), text, raw: rows }
  if (options.save === true) say(`kept in ${saveResult('flood', result)}`)
  return rows.every((row) => row.name !== OURS || row.again || reached(row)) ? 0 : 1
}

async function main(args: string[]): Promise<number> {
  const wrong = parseOr(command, args)
  if (wrong !== null) return wrong
  const options = command.opts<Options>()
  if (options.pinned !== true && canPin())
    return pin(fileURLToPath(import.meta.url), args, options.priority === true)
  return run(options)
}

process.exit(await main(process.argv.slice(2)))
