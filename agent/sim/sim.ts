// Command line of the agent simulator. It runs one swarm per seed, continues after failures and prints a
// command to reproduce each. It also measures the CPU and memory cost per block.

import { parseArgs } from 'node:util'
import { costOfBlock } from './speed.ts'
import { DEFAULT_SWARM_OPTIONS, Swarm, type SwarmOutcome } from './swarm.ts'

const USAGE = `npm run sim -- agent [--seeds 3] [--from 1] [--agents 200] [--pieces 512] [--liars 0]\n\n--seeds N    number of swarms to simulate\n--from N     first random seed\n--agents N   agents per swarm; some crash and restart, and some leave when complete\n--pieces N   number of 64 KiB pieces\n--liars N    number of agents that send corrupt blocks\n--in-order   all agents download sequentially; the run is expected to fail\n--stays      the seeder does not leave\n--trace      print why each connection closed\n`

const DEFAULTS = {
  seeds: '3',
  from: '1',
  agents: `${DEFAULT_SWARM_OPTIONS.agents}`,
  pieces: `${DEFAULT_SWARM_OPTIONS.pieces}`,
  liars: '0',
}
const stringOption = (value: string): { type: 'string'; default: string } => ({
  type: 'string',
  default: value,
})

function main(): number {
  const { values } = parseArgs({
    options: {
      seeds: stringOption(DEFAULTS.seeds),
      from: stringOption(DEFAULTS.from),
      agents: stringOption(DEFAULTS.agents),
      pieces: stringOption(DEFAULTS.pieces),
      liars: stringOption(DEFAULTS.liars),
      'in-order': { type: 'boolean', default: false },
      stays: { type: 'boolean', default: false },
      trace: { type: 'boolean', default: false },
      help: { type: 'boolean', default: false },
    },
  })
  if (values.help) {
    process.stdout.write(USAGE)
    return 0
  }
  const print = (text: string): void => void process.stdout.write(`${text}\n`)
  const [agents, pieces, corrupters] = [values.agents, values.pieces, values.liars].map(Number)
  const overrides = {
    agents: agents!,
    pieces: pieces!,
    corrupters: corrupters!,
    inOrder: values['in-order'],
    seederStays: values.stays,
  }
  let failed = 0
  const [from, seeds] = [Number(values.from), Number(values.seeds)]
  for (let seed = from; seed < from + seeds; seed++) {
    const startedAt = performance.now()
    const swarm = new Swarm({ ...DEFAULT_SWARM_OPTIONS, ...overrides, seed })
    const outcome = swarm.run()
    if (values.trace) for (const line of swarm.world.traceLines) print(line)
    print(
      `seed ${seed}: ${formatOutcome(outcome)} (${((performance.now() - startedAt) / 1000).toFixed(1)} s)`,
    )
    if (outcome.failures.length === 0) continue
    failed++
    for (const failure of outcome.failures) print(`FAILED  seed ${seed}: ${failure}`)
    const order = `${overrides.inOrder ? ' --in-order' : ''}${overrides.seederStays ? ' --stays' : ''}`
    print(
      `        npm run sim -- agent --seeds 1 --from ${seed} --agents ${agents} --pieces ${pieces} --liars ${corrupters}${order} --trace`,
    )
  }
  for (const peers of [1, 200]) {
    costOfBlock(peers, 1024)
    const { nanoseconds, bytes } = costOfBlock(peers, 16_384)
    print(
      `scheduling a block takes ${nanoseconds.toFixed(0)} ns and allocates ${bytes.toFixed(0)} bytes, with ${peers} peers`,
    )
  }
  print(`agent sim: ${seeds - failed} passed, ${failed} failed`)
  return failed === 0 ? 0 : 1
}

const formatOutcome = (o: SwarmOutcome): string =>
  [
    `${o.seconds === null ? 'not all finished' : `all finished after ${o.seconds} s`}`,
    o.copies === null
      ? 'the seeder stayed'
      : `at least ${o.copies} copies of each piece when the seeder left`,
    `sent ${o.sentMedian.toFixed(2)} (median) to ${o.sentMax.toFixed(2)} copies`,
    `${(100 * o.wasted).toFixed(2)} % wasted`,
    `${o.crashes} crashes`,
  ].join(', ')

process.exitCode = main()
