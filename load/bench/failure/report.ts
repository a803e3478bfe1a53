// Formats the results of the failure benchmark as a table with one row per scenario, and as a plot.

import { median } from '../../stats/statistics.ts'
import { formatTable } from '../../stats/table.ts'
import { linePlot, type PlotMark } from '../common/plot.ts'
import type { BenchmarkResult, ScenarioRun } from './run.ts'
import { SCENARIOS } from './scenarios.ts'

const TABLE_HEADER = [
  ...['scenario', 'requests', 'unanswered', 'p50 ms', 'p99 ms', 'longest ms'],
  ...['median outage ms', 'max outage ms', 'detection ms', 'recovery ms'],
]
const formatWholeNumber = (value: number): string => (Number.isFinite(value) ? value.toFixed(0) : '')

function formatScenarioRow(fixture: string, runs: readonly ScenarioRun[]): string[] {
  const sum = (pick: (act: ScenarioRun) => number): number => runs.reduce((all, act) => all + pick(act), 0)
  const middle = (pick: (act: ScenarioRun) => number): number => median(runs.map(pick))
  const asked = sum((act) => act.clientStats.sentRequestCount)
  const unanswered = sum((act) => act.clientStats.unansweredRequestCount)
  return [
    SCENARIOS[fixture]!.description,
    String(asked),
    `${unanswered} (${((100 * unanswered) / asked).toFixed(2)} %)`,
    middle((act) => act.clientStats.p50Ms).toFixed(1),
    formatWholeNumber(middle((act) => act.clientStats.p99Ms)),
    formatWholeNumber(Math.max(...runs.map((act) => act.clientStats.maxLatencyMs))),
    formatWholeNumber(middle((act) => act.clientStats.outageMs[0])),
    formatWholeNumber(Math.max(...runs.map((act) => act.clientStats.outageMs[1]))),
    formatWholeNumber(middle((act) => act.leaderLossDetectionMs)),
    formatWholeNumber(middle((act) => act.recoveryMs)),
  ]
}

export function formatFailureResults(courses: readonly BenchmarkResult[]): string {
  return courses
    .map(
      ({
        replicas,
        clientCount,
        requestsPerSecond,
        keepaliveMs,
        runs,
        checkedResponseCount,
        consistencyViolations,
      }) => {
        const rows = [...Map.groupBy(runs, ({ scenario: fixture }) => fixture)].map(([fixture, list]) =>
          formatScenarioRow(fixture, list),
        )
        return [
          `\n${replicas} replicas, ${requestsPerSecond} requests per second from ${clientCount} clients, keepalive ${keepaliveMs} ms`,
          formatTable(TABLE_HEADER, rows),
          `${checkedResponseCount} responses checked, ${consistencyViolations.length} wrong`,
          ...consistencyViolations,
          '',
        ].join('\n')
      },
    )
    .join('\n')
}

/** Returns an SVG timeline of the first run of each scenario, placed one after another. */
export function plotTimeline({ replicas, runs }: BenchmarkResult): string {
  const firsts = runs.filter(
    (act, i) => runs.findIndex(({ scenario: fixture }) => fixture === act.scenario) === i,
  )
  let fromMs = 0
  const answered: [number, number][] = []
  const unanswered: [number, number][] = []
  const eventMarks: PlotMark[] = []
  for (const act of firsts) {
    const from = fromMs / 1000
    // Drop the last second, which is incomplete.
    const seconds = act.clientStats.statsBySecond.slice(0, -1)
    for (const each of seconds) {
      answered.push([from + each.secondIndex, each.answeredRequestCount])
      unanswered.push([from + each.secondIndex, each.unansweredRequestCount])
    }
    eventMarks.push(...act.timelineMarks.map(({ atMs, label }) => ({ x: from + atMs / 1000, label })))
    fromMs += seconds.length * 1000
  }
  return linePlot({
    title: `A cluster of ${replicas} replicas during faults`,
    yLabel: 'requests/s',
    xLabel: 'seconds',
    eventMarks,
    series: [
      { name: 'answered', points: answered },
      { name: 'unanswered', points: unanswered },
    ],
  })
}
