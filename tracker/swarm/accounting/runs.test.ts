// Runs the text cases of runs.ts. Each case is the announces of one peer ID, in the order of arrival:
//
//   announces [forgotten] [room=N]
//   SECONDS [EVENT] [down=N] [up=N] [left=N] [key=N] [from=N] [ipv6]
//
// `from` names the address and port. `key` and `from` are 1 by default, and `left` is 1000. With `forgotten`,
// a run of the client may have been dropped. `room` limits the number of runs.
//
// The output has a line for each announce: its credit, and then each run's totals as DOWN/UP and state.

import { test } from 'node:test'
import { type Case, integerOption, runCases } from '@skep/testing/datadriven.ts'
import { RUN } from '../records/accounting.ts'
import { applyReport, type Credit, type Report, type Run } from './runs.ts'

test('announces are credited as the text cases specify', () =>
  runCases(new URL('./testdata/runs.txt', import.meta.url), runCase))

function runCase(c: Case): string {
  const runs: Run[] = []
  const lines = c.input.split('\n').map((line) => {
    const report = parseReport(line)
    const credit = applyReport(runs, report, {
      blankRun: RUN.create(),
      mayOpenRun: () => runs.length < integerOption(c, 'room', 99),
      mayHaveBeenForgotten: c.args.includes('forgotten'),
    })
    return `${report.now}: ${formatCredit(credit)} ${runs.map(formatRun).join(' ')}`
  })
  return lines.join('\n')
}

function parseReport(line: string): Report {
  const [seconds, ...fields] = line.split(' ')
  const numberOf = (name: string, otherwise: number): number =>
    Number(fields.find((field) => field.startsWith(`${name}=`))?.slice(name.length + 1) ?? otherwise)
  return {
    now: Number(seconds),
    event: (['started', 'completed', 'stopped'] as const).find((event) => fields.includes(event)) ?? 'none',
    downloaded: numberOf('down', 0),
    uploaded: numberOf('up', 0),
    left: numberOf('left', 1000),
    key: numberOf('key', 1),
    endpoint: numberOf('from', 1),
    isIpv6: fields.includes('ipv6'),
  }
}

function formatCredit({ downloaded, uploaded, completed, ignoredBecause }: Credit): string {
  return `+${downloaded}/${uploaded}${completed ? ' completed' : ''}${ignoredBecause ? ` (${ignoredBecause})` : ''}`
}

function formatRun(run: Run): string {
  const states = [
    run.isStopped && 'stopped',
    run.isSuperseded && 'superseded',
    run.hasUncertainOwner && 'uncertain',
    run.spareStarts > 0 && `spare=${run.spareStarts}`,
  ]
  return `[${[`${run.downloaded}/${run.uploaded}`, ...states.filter(Boolean)].join(' ')}]`
}
