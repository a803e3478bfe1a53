// Tests the accounting model as a property (docs/decisions/accounting-by-session.md). Simulated clients
// that know their true totals announce over a network that loses, duplicates and reorders requests.
// Set SKEP_ACCOUNTING_SEEDS for a longer run.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { isDeepStrictEqual } from 'node:util'
import { Random } from '@skep/testing/sim/random.ts'
import { RUN } from '../records/accounting.ts'
import {
  applyReport,
  type ByteTotals,
  DUAL_STACK_START_SECONDS,
  MAX_DELAY_SECONDS,
  type Report,
  type Run,
} from './runs.ts'

const SEEDS = Number(process.env.SKEP_ACCOUNTING_SEEDS ?? 2000)
const KEY_STYLES = ['constant', 'per run', 'per announce', 'none'] as const

type Scenario = {
  /** Machines that use the same peer ID at the same time. */
  readonly machines: number
  /** Minimum time from the end of one run to the start of the next. */
  readonly minPauseSeconds: number
  /** If true, the first and last announce of every run arrive at least once. */
  readonly deliversFirstAndLast: boolean
  /** If true, clients wait for the response to a run's first announce before they send another. */
  readonly awaitsFirstResponse: boolean
  /** Probability per announce that the tracker forgets the client while it has no request in flight. */
  readonly forgetChance: number
  /** If true, the client also announces without its key, from the same port or from another. */
  readonly omitsKey?: boolean
  readonly keyStyles: readonly (typeof KEY_STYLES)[number][]
}
type Sent = Report & { readonly isFirstOrLast: boolean; readonly machine: number; readonly run: number }

/**
 * Returns the announces of one machine's runs, with their send times, and adds their bytes to `truth`.
 */
function runMachine(random: Random, scenario: Scenario, machine: number, truth: ByteTotals): Sent[] {
  const keyStyle = random.pick([...scenario.keyStyles])
  const families = random.chance(0.3) && keyStyle !== 'per announce' ? ([0, 1] as const) : ([0] as const)
  const [downloads, uploads] = random.pick([
    [1, 1],
    [1, 0],
    [0, 1],
  ])
  const reportsProgress = random.chance(0.7)
  // Without a stable key, a client that moves and restarts at once is indistinguishable from a second
  // machine.
  const hasStableKey = keyStyle === 'constant' || keyStyle === 'per run'
  const mayMove = hasStableKey || (scenario.machines === 1 && scenario.minPauseSeconds > 0)
  const keylessPortOffset = scenario.omitsKey ? random.pick([0, 250]) : 0
  const sent: Sent[] = []
  let [now, key, endpoint, left] = [random.below(300), machine * 1000, machine * 1000, downloads! * 1e12]
  const wait = (): number => random.below(random.pick([5, 100, 3000]))
  for (let run = random.below(4); run < 4; run++) {
    const totals = { downloaded: 0, uploaded: 0 }
    const send = (event: Report['event'], isFirstOrLast: boolean): void => {
      if (keyStyle === 'per announce') key++
      const common = {
        ...totals,
        event,
        left,
        now,
        isFirstOrLast,
        machine,
        run,
        key: keyStyle === 'none' ? 0 : key,
      }
      const reports = families.map((family) => ({
        ...common,
        isIpv6: family === 1,
        endpoint: endpoint + family * 500,
      }))
      if (!scenario.omitsKey) return void sent.push(...reports)
      const keyless = reports.map((each) => ({
        ...each,
        key: 0,
        endpoint: each.endpoint + keylessPortOffset,
      }))
      sent.push(...random.shuffle(random.pick([reports, keyless, [...reports, ...keyless]])))
    }
    if (keyStyle === 'per run') key++
    send('started', true)
    for (let reports = random.below(5); reports >= 0; reports--) {
      now += wait()
      const downloaded = downloads! * random.between(1, 1e9)
      totals.downloaded += downloaded
      totals.uploaded += uploads! * random.between(1, 1e9)
      if (reportsProgress) left -= downloaded
      const hasMoved = mayMove && random.chance(0.15)
      if (hasMoved) endpoint++
      send(reports === 0 ? 'stopped' : hasMoved || random.chance(0.1) ? 'started' : 'none', reports === 0)
    }
    truth.downloaded += totals.downloaded
    truth.uploaded += totals.uploaded
    now += scenario.minPauseSeconds + wait()
  }
  return sent
}

function deliver(random: Random, scenario: Scenario, sent: Sent[]): Sent[] {
  const delay = (): number => (random.chance(0.5) ? 0 : random.below(MAX_DELAY_SECONDS + 1))
  return sent
    .flatMap((report) => {
      const copies = random.pick(
        report.isFirstOrLast && scenario.deliversFirstAndLast ? [1, 1, 2] : [0, 1, 1, 2],
      )
      const delayed = Array.from({ length: copies }, () => ({ ...report, now: report.now + delay() }))
      const isAwaited = scenario.awaitsFirstResponse && report.isFirstOrLast && report.event === 'started'
      return isAwaited ? [report, ...delayed.slice(1)] : delayed
    })
    .sort((a, b) => a.now - b.now)
}

function runScenario(seed: number, scenario: Scenario) {
  const random = new Random(seed)
  const transferred = { downloaded: 0, uploaded: 0 }
  const credited = { downloaded: 0, uploaded: 0 }
  const sent = Array.from({ length: scenario.machines }, (_, i) =>
    runMachine(random, scenario, i + 1, transferred),
  )
  const arrivals = deliver(random, scenario, sent.flat())
  const limits = {
    mayOpenRun: () => true,
    mayHaveBeenForgotten: false,
  }
  let runs: Run[] = []
  arrivals.forEach((report, i) => {
    // The model excludes that an announce overtakes one of an earlier run that was forgotten.
    const isOvertaking = (later: Sent): boolean =>
      arrivals
        .slice(arrivals.indexOf(later))
        .some((old) => old.machine === later.machine && old.run < later.run)
    const isQuiet = report.now - (arrivals[i - 1]?.now ?? 0) > MAX_DELAY_SECONDS
    if (isQuiet && random.chance(scenario.forgetChance) && !arrivals.slice(i).some(isOvertaking)) {
      runs = []
      limits.mayHaveBeenForgotten = true
    }
    const credit = applyReport(runs, report, { ...limits, blankRun: RUN.create() })
    credited.downloaded += credit.downloaded
    credited.uploaded += credit.uploaded
  })
  const trace = (): string =>
    [`seed ${seed}: ${JSON.stringify({ transferred, credited })}`]
      .concat(
        arrivals.map((r) => [r.now, r.event, r.downloaded, r.uploaded, r.left, r.key, r.endpoint].join(' ')),
      )
      .join('\n')
  return { transferred, credited, trace, arrivals }
}

/** True if the first announces of two machines arrive together over different address families. */
function looksLikeOneDualStackClient(arrivals: Sent[]): boolean {
  const starts = arrivals.filter((report) => report.isFirstOrLast && report.event === 'started')
  return starts.some((a) =>
    starts.some(
      (b) =>
        a.machine !== b.machine &&
        a.isIpv6 !== b.isIpv6 &&
        Math.abs(a.now - b.now) <= DUAL_STACK_START_SECONDS,
    ),
  )
}

// Both explanations produce the same announces, so no tracker can be exact for both. Crediting both machines
// would exceed the bytes of the dual-stack client. The exactness property therefore excludes this case.
test('two machines that start together in different address families count as one dual-stack client', () => {
  const limits = {
    mayOpenRun: () => true,
    mayHaveBeenForgotten: false,
  }
  const runs: Run[] = []
  let credited = 0
  for (const [event, uploaded, now] of [
    ['started', 0, 0],
    ['stopped', 100, 600],
  ] as const)
    for (const family of [0, 1] as const) {
      const report = {
        event,
        uploaded,
        now,
        isIpv6: family === 1,
        downloaded: 0,
        left: 0,
        key: 1 + family,
        endpoint: 1 + family,
      }
      credited += applyReport(runs, report, { ...limits, blankRun: RUN.create() }).uploaded
    }
  assert.equal(credited, 100)
})

const ANYTHING: Scenario = {
  machines: 1,
  minPauseSeconds: 0,
  deliversFirstAndLast: false,
  awaitsFirstResponse: false,
  forgetChance: 0.1,
  keyStyles: KEY_STYLES,
}
const COMPLETE: Scenario = {
  ...ANYTHING,
  deliversFirstAndLast: true,
  forgetChance: 0,
  minPauseSeconds: 2 * MAX_DELAY_SECONDS + 1,
}
const TWO_MACHINES = {
  machines: 2,
  awaitsFirstResponse: true,
  keyStyles: ['constant', 'per run'],
} as const

for (const [name, variant] of Object.entries({
  'one machine': {},
  'one machine with and without its key': { omitsKey: true, keyStyles: TWO_MACHINES.keyStyles },
  'two machines with one peer ID': TWO_MACHINES,
})) {
  test(`${name}: credited bytes never exceed those transferred`, () => {
    for (let seed = 1; seed <= SEEDS; seed++) {
      const { transferred, credited, trace } = runScenario(seed, { ...ANYTHING, ...variant })
      if (credited.downloaded > transferred.downloaded || credited.uploaded > transferred.uploaded)
        assert.fail(trace())
    }
  })

  test(`${name}: credited bytes are exact if the first and last announce of each run arrive`, () => {
    for (let seed = 1; seed <= SEEDS; seed++) {
      const { transferred, credited, trace, arrivals } = runScenario(seed, { ...COMPLETE, ...variant })
      if (isDeepStrictEqual(credited, transferred)) continue
      const isTooHigh =
        credited.downloaded > transferred.downloaded || credited.uploaded > transferred.uploaded
      if (isTooHigh || !looksLikeOneDualStackClient(arrivals)) assert.fail(trace())
    }
  })
}
