// The operator's logger, which writes one JSON object per line to standard output. Callers must never pass it
// keys or other secrets.

import { STANDARD_OUTPUT } from '@skep/cli/output.ts'

export type Level = 'debug' | 'info' | 'warn' | 'error'
export const LEVELS: readonly Level[] = ['debug', 'info', 'warn', 'error']
export type Log = (level: Level, message: string, fields?: Readonly<Record<string, unknown>>) => void

export const openLog =
  (minLevel: Level, write: (line: string) => void = (line) => STANDARD_OUTPUT.write(line)): Log =>
  (level, msg, fields = {}) => {
    if (LEVELS.indexOf(level) < LEVELS.indexOf(minLevel)) return
    write(`${JSON.stringify({ level, time: new Date().toISOString(), name: 'operator', msg, ...fields })}\n`)
  }
