// The result type of a `skep ctl doctor` check, and helpers that read system files and return null on
// failure.

import { readFileSync } from 'node:fs'

export type DoctorFinding = {
  readonly verdict: 'good' | 'fair' | 'bad'
  readonly message: string
  /** The action that `skep ctl doctor` suggests to fix the problem, or '' if there is none. */
  readonly fix: string
}

export function goodFinding(message: string): DoctorFinding {
  return { verdict: 'good', message, fix: '' }
}

export function warningFinding(message: string, fix: string): DoctorFinding {
  return {
    verdict: 'fair',
    message,
    fix,
  }
}

export function failureFinding(message: string, fix: string): DoctorFinding {
  return {
    verdict: 'bad',
    message,
    fix,
  }
}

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

export function formatFindings(findings: readonly DoctorFinding[]): string {
  return findings
    .map(
      ({ verdict, message, fix }) =>
        `${VERDICT_LABELS[verdict]}  ${message}${fix === '' ? '' : `\n      ${fix}`}`,
    )
    .join('\n')
}

const VERDICT_LABELS = { good: 'ok  ', fair: 'note', bad: 'BAD ' } as const
