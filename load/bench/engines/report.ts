// Formats the result tables of `npm run bench -- engines`. Ratios are computed between interleaved rounds.

import { median, medianInterval } from '../../stats/statistics.ts'
import { formatFixed, formatTable, formatWithSuffix } from '../../stats/table.ts'
import type { KernelRound } from './kernel-load.ts'

type Round = Pick<
  KernelRound,
  'responsesPerSecond' | 'loss' | 'cpuUs' | 'threads' | 'verifiedResponseCount' | 'faults'
>
/** The rounds of each build under one load. AF_XDP is first. */
export type Series<R = Round> = readonly { readonly name: string; readonly rounds: readonly R[] }[]

export function costTable(series: Series): string {
  const xdp = series[0]!.rounds
  const rows = series.map(({ name, rounds }) => {
    const cpuUs = median(rounds.map((round) => round.cpuUs))
    const ratios = rounds.map((round, i) => round.cpuUs / xdp[i]!.cpuUs)
    const [low, high] = medianInterval(ratios)
    return [
      name,
      ...[cpuUs, threadUs(rounds, 'napi/'), threadUs(rounds, 'skep-udp')].map((us) => formatFixed(us)),
      ...[1e6 / cpuUs, median(rounds.map((round) => round.responsesPerSecond))].map(formatWithSuffix),
      formatFixed(median(rounds.map(({ loss }) => 100 * loss)), 1),
      formatFaultCount(rounds),
      rounds === xdp ? '' : `${formatFixed(median(ratios))} (${formatFixed(low)} to ${formatFixed(high)})`,
    ]
  })
  const costs = ['CPU us/response', 'in kernel receive', 'in UDP worker', 'responses/s per core']
  return formatTable(
    ['engine', ...costs, 'responses/s', '% lost', 'wrong responses', 'AF_XDP speedup (95 % interval)'],
    rows,
  )
}

export function floodTable(series: Series<KernelRound>): string {
  const rows = series.map(({ name, rounds }) => {
    const shares = rounds.map(({ loss }) => 100 * (1 - loss))
    return [
      name,
      formatWithSuffix(median(rounds.map((round) => round.requestsPerSecond))),
      ...[median(shares), Math.min(...shares), Math.max(...shares)].map((share) => formatFixed(share, 1)),
      formatFixed(median(rounds.map((round) => (round.cpuUs * round.responsesPerSecond) / 1e6))),
      formatFaultCount(rounds),
    ]
  })
  return formatTable(
    ['engine', 'legitimate requests/s', '% answered', 'min %', 'max %', 'cores used', 'wrong responses'],
    rows,
  )
}

const sum = (values: readonly number[]): number => values.reduce((all, value) => all + value, 0)

const threadUs = (rounds: readonly Round[], prefix: string): number =>
  median(
    rounds.map(({ threads }) =>
      sum(Object.entries(threads).map(([name, us]) => (name.startsWith(prefix) ? us : 0))),
    ),
  )

const formatFaultCount = (rounds: readonly Round[]): string =>
  `${sum(rounds.map(({ faults }) => faults))} of ${formatWithSuffix(sum(rounds.map(({ verifiedResponseCount }) => verifiedResponseCount)))}`
