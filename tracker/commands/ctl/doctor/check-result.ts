// The result type of a `skep ctl doctor` check, and helpers that read system files and return null on
// failure.

import { readFileSync } from 'node:fs'

export type Finding = {
  readonly verdict: 'good' | 'fair' | 'bad'
  readonly message: string
  /** The action that `skep ctl doctor` suggests to fix the problem, or '' if there is none. */
  readonly fix: string
}

export const goodFinding = (message: string): Finding => ({ verdict: 'good', message, fix: '' })
export const fairFinding = (message: string, fix: string): Finding => ({ verdict: 'fair', message, fix })
export const badFinding = (message: string, fix: string): Finding => ({ verdict: 'bad', message, fix })

export function readText(path: string): string | null {
  try {
    return readFileSync(path, 'utf8')
  } catch {
    return null
  }
}

export function readNumber(path: string): number | null {
  const text = readText(path)
  return text === null || text.trim() === '' || Number.isNaN(Number(text)) ? null : Number(text)
}

export const findingsTable = (findings: readonly Finding[]): string =>
  findings
    .map(
      ({ verdict, message, fix }) =>
        `${VERDICT_LABELS[verdict]}  ${message}${fix === '' ? '' : `\n      ${fix}`}`,
    )
    .join('\n')

const VERDICT_LABELS = { good: 'ok  ', fair: 'note', bad: 'BAD ' } as const
