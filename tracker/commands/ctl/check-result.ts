// The result type of a `skep ctl doctor` check, and helpers that read system files and return null on
// failure.

import { readFileSync } from 'node:fs'

export type DoctorFinding = {
  readonly verdict: 'good' | 'fair' | 'bad'
  readonly message: string
  /** The action that `skep ctl doctor` suggests to fix the problem, or '' if there is none. */
  readonly fix: string
}

export const goodFinding = (message: string): DoctorFinding => ({ verdict: 'good', message, fix: '' })
export const warningFinding = (message: string, fix: string): DoctorFinding => ({
  verdict: 'fair',
  message,
  fix,
})
export const failureFinding = (message: string, fix: string): DoctorFinding => ({
  verdict: 'bad',
  message,
  fix,
})

export function readFileOrNull(path: string): string | null {
  try {
    return readFileSync(path, 'utf8')
  } catch {
    return null
  }
}

export function readNumberFileOrNull(path: string): number | null {
  const text = readFileOrNull(path)
  return text === null || text.trim() === '' || Number.isNaN(Number(text)) ? null : Number(text)
}

export const formatFindings = (findings: readonly DoctorFinding[]): string =>
  findings
    .map(
      ({ verdict, message, fix }) =>
        `${VERDICT_LABELS[verdict]}  ${message}${fix === '' ? '' : `\n      ${fix}`}`,
    )
    .join('\n')

const VERDICT_LABELS = { good: 'ok  ', fair: 'note', bad: 'BAD ' } as const
