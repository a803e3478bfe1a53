// The result type of a `skep ctl doctor` check, and helpers that read system files and return null on
// failure.

import { readFileSync } from 'node:fs'

export type Finding = {
  readonly verdict: 'good' | 'fair' | 'bad'
  readonly what: string
  /** Suggested fix, or '' if there is none. */
  readonly mend: string
}

export const good = (what: string): Finding => ({ verdict: 'good', what, mend: '' })
export const fair = (what: string, mend: string): Finding => ({ verdict: 'fair', what, mend })
export const bad = (what: string, mend: string): Finding => ({ verdict: 'bad', what, mend })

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
    .map(({ verdict, what, mend }) => `${MARKS[verdict]}  ${what}${mend === '' ? '' : `\n      ${mend}`}`)
    .join('\n')

const MARKS = { good: 'ok  ', fair: 'note', bad: 'BAD ' } as const
