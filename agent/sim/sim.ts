// Command line of the agent simulator. It runs one swarm per seed, continues after failures and prints a
// command to reproduce each.

import { parseArgs } from 'node:util'
import { DEFAULT_SWARM_OPTIONS, type SwarmOptions, type SwarmOutcome, SwarmSimulation } from './swarm.ts'

const USAGE = `npm run sim -- agent [--seeds 3] [--from 1] [--agents 200] [--pieces 512] [--liars 0]\n\n--seeds N    number of swarms to simulate\n--from N     first random seed\n--agents N   agents per swarm; some crash and restart, and some leave when complete\n--pieces N   number of 64 KiB pieces\n--liars N    number of agents that send corrupt blocks\n--in-order   all agents download sequentially; the run is expected to fail\n--stays      the seeder does not leave\n--trace      print why each connection closed\n`

const DEFAULT_FLAG_VALUES = {
  seeds: '3',
  from: '1',
  agents: `${DEFAULT_SWARM_OPTIONS.agentCount}`,
  pieces: `${DEFAULT_SWARM_OPTIONS.pieceCount}`,
  liars: '0',
}

function stringOption(value: string): { type: 'string'; default: string } {
  return {
    type: 'string',
    default: value,
  }
}

function main(): number {
  const { values } = parseArgs({
    options: {
      seeds: stringOption(DEFAULT_FLAG_VALUES.seeds),
      from: stringOption(DEFAULT_FLAG_VALUES.from),
      agents: stringOption(DEFAULT_FLAG_VALUES.agents),
      pieces: stringOption(DEFAULT_FLAG_VALUES.pieces),
      liars: stringOption(DEFAULT_FLAG_VALUES.liars),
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
  const overrides: Omit<SwarmOptions, 'randomSeed' | 'pieceLengthBytes'> = {
    agentCount: agents!,
    pieceCount: pieces!,
    corruptingAgentCount: corrupters!,
    downloadsSequentially: values['in-order'],
    seederNeverLeaves: values.stays,
  }
  let failed = 0
  const [from, seeds] = [Number(values.from), Number(values.seeds)]
  for (let randomSeed = from; randomSeed < from + seeds; randomSeed++) {
    const startedAt = performance.now()
    const swarm = new SwarmSimulation({ ...DEFAULT_SWARM_OPTIONS, ...overrides, randomSeed })
    const outcome = swarm.run()
    if (values.trace) for (const line of swarm.world.traceLines) print(line)
    print(
      `seed ${randomSeed}: ${formatOutcome(outcome)} (${((performance.now() - startedAt) / 1000).toFixed(1)} s)`,
    )
    if (outcome.failedChecks.length === 0) continue
    failed++
    for (const failure of outcome.failedChecks) print(`FAILED  seed ${randomSeed}: ${failure}`)
    const order = `${overrides.downloadsSequentially ? ' --in-order' : ''}${overrides.seederNeverLeaves ? ' --stays' : ''}`
    print(
      `        npm run sim -- agent --seeds 1 --from ${randomSeed} --agents ${agents} --pieces ${pieces} --liars ${corrupters}${order} --trace`,
    )
  }
  print(`agent sim: ${seeds - failed} passed, ${failed} failed`)
  return failed === 0 ? 0 : 1
}

function formatOutcome(o: SwarmOutcome): string {
  return [
    `${o.secondsUntilAllComplete === null ? 'not all finished' : `all finished after ${o.secondsUntilAllComplete} s`}`,
    o.rarestCopiesWhenSeederLeft === null
      ? 'the seeder stayed'
      : `at least ${o.rarestCopiesWhenSeederLeft} copies of each piece when the seeder left`,
    `sent ${o.medianCopiesUploaded.toFixed(2)} (median) to ${o.maxCopiesUploaded.toFixed(2)} copies`,
    `${(100 * o.wastedByteFraction).toFixed(2)} % wasted`,
    `${o.crashCount} crashes`,
  ].join(', ')
}

process.exitCode = main()
