// Formats the results of the failure benchmark as a table with one row per scenario, and as a plot.

import { median } from '../../stats/statistics.ts'
import { table } from '../../stats/table.ts'
import { linePlot } from '../common/plot.ts'
import type { BenchmarkResult, ScenarioRun } from './run.ts'
import { SCENES } from './scenarios.ts'

const HEAD = [
  ...['while', 'asked', 'unanswered', 'p50 ms', 'p99 ms', 'longest ms'],
  ...['outage ms', 'worst', 'detected after', 'recovery'],
]
const whole = (value: number): string => (Number.isFinite(value) ? value.toFixed(0) : '')

function row(scene: string, acts: readonly ScenarioRun[]): string[] {
  const sum = (pick: (act: ScenarioRun) => number): number => acts.reduce((all, act) => all + pick(act), 0)
  const middle = (pick: (act: ScenarioRun) => number): number => median(acts.map(pick))
  const asked = sum((act) => act.noticed.asked)
  const unanswered = sum((act) => act.noticed.unanswered)
  return [
    SCENES[scene]!.text,
    String(asked),
    `${unanswered} (${((100 * unanswered) / asked).toFixed(2)} %)`,
    middle((act) => act.noticed.p50Ms).toFixed(1),
    whole(middle((act) => act.noticed.p99Ms)),
    whole(Math.max(...acts.map((act) => act.noticed.mostMs))),
    whole(middle((act) => act.noticed.silentMs[0])),
    whole(Math.max(...acts.map((act) => act.noticed.silentMs[1]))),
    whole(middle((act) => act.missedMs)),
    whole(middle((act) => act.onTopMs)),
  ]
}

export function printFailures(courses: readonly BenchmarkResult[]): string {
  return courses
    .map(({ replicas, clients, rate, keepaliveMs, acts, checked, wrong }) => {
      const rows = [...Map.groupBy(acts, ({ scene }) => scene)].map(([scene, list]) => row(scene, list))
      return [
        `\n${replicas} replicas, ${rate} requests per second from ${clients} clients, keepalive ${keepaliveMs} ms`,
        table(HEAD, rows),
        `${checked} responses checked, ${wrong.length} wrong`,
        ...wrong,
        '',
      ].join('\n')
    })
    .join('\n')
}

/** Returns an SVG timeline of the first run of each scenario, placed one after another. */
export function plotTimeline({ replicas, acts }: BenchmarkResult): string {
  const firsts = acts.filter((act, i) => acts.findIndex(({ scene }) => scene === act.scene) === i)
  let fromMs = 0
  const [answered, unanswered, marks]: [
    [number, number][],
    [number, number][],
    { x: number; text: string }[],
  ] = [[], [], []]
  for (const act of firsts) {
    const from = fromMs / 1000
    // Drop the last second, which is incomplete.
    const seconds = act.noticed.seconds.slice(0, -1)
    for (const each of seconds) {
      answered.push([from + each.second, each.answered])
      unanswered.push([from + each.second, each.unanswered])
    }
    marks.push(...act.marks.map(({ atMs, text }) => ({ x: from + atMs / 1000, text })))
    fromMs += seconds.length * 1000
  }
  return linePlot({
    title: `A cluster of ${replicas} replicas during faults`,
    unit: 'requests/s',
    across: 'seconds',
    marks,
    series: [
      { name: 'answered', points: answered },
      { name: 'unanswered', points: unanswered },
    ],
  })
}
