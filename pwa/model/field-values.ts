// Parses and formats the values of form fields: rates, durations and numbers.

import { MIN_RATE_LIMIT_BYTES_PER_SECOND } from '@skep/wire/limits.ts'
import { formatBytes, formatDuration, formatRate } from './format.ts'

/** The CLI's units. A number without a unit is in KiB/s. */
const RATE_UNITS = new Map(
  Object.entries({
    '': 2 ** 10,
    b: 1,
    k: 2 ** 10,
    ki: 2 ** 10,
    kib: 2 ** 10,
    m: 2 ** 20,
    mi: 2 ** 20,
    mib: 2 ** 20,
    g: 2 ** 30,
    gi: 2 ** 30,
    gib: 2 ** 30,
    kb: 1e3,
    mb: 1e6,
    gb: 1e9,
    tb: 1e12,
    tib: 2 ** 40,
  }),
)
const SECONDS_PER_UNIT = new Map(Object.entries({ s: 1, m: 60, min: 60, h: 3600, d: 86_400 }))

/**
 * Accepts a decimal point or comma. Rejects `1,000`, which means different numbers in different languages.
 */
function parseDecimal(text: string): number | undefined {
  return /^\d{1,12}(\.\d+|,\d{1,2})?$/.test(text) ? Number(text.replace(',', '.')) : undefined
}

function parseCount(text: string): number | undefined {
  return /^\d{1,9}$/.test(text) ? Number(text) : undefined
}

/** Returns bytes per second for `750`, `1.5 MiB/s` or `100kB`. */
function parseRate(text: string): number | undefined {
  const [, amount = '', unit = ''] = /^([\d.,]+)\s*([a-z]*)(?:\/s)?$/.exec(text.toLowerCase()) ?? []
  const rate = Math.round((parseDecimal(amount) ?? 0) * (RATE_UNITS.get(unit) ?? 0))
  return rate >= MIN_RATE_LIMIT_BYTES_PER_SECOND && Number.isSafeInteger(rate) ? rate : undefined
}

/** Returns bytes for `0` or `10 GiB`, and `off` or a percentage as it is. */
function parseSpace(text: string): FieldValue<'space'> | undefined {
  if (text === 'off') return text
  const [, amount = '', unit = ''] = /^([\d.,]+)\s*([a-z]+|%)$/.exec(text.toLowerCase()) ?? []
  if (unit === '%') return /^\d\d?$/.test(amount) ? `${Number(amount)}%` : undefined
  const bytes = text === '0' ? 0 : Math.round((parseDecimal(amount) ?? Number.NaN) * RATE_UNITS.get(unit)!)
  return Number.isSafeInteger(bytes) ? bytes : undefined
}

/** Returns seconds for `90 min`, `14d` or `1 d 12 h`. */
function parseDuration(text: string): number | undefined {
  let seconds = 0
  const rest = text.toLowerCase().replace(/([\d.,]+)\s*([a-z]+)\s*/g, (_, amount: string, unit: string) => {
    seconds += (parseDecimal(amount) ?? Number.NaN) * (SECONDS_PER_UNIT.get(unit) ?? Number.NaN)
    return ''
  })
  return rest === '' && Number.isFinite(seconds) ? Math.round(seconds) : undefined
}

function parsePort(text: string): number | undefined {
  const port = parseCount(text) ?? 0
  return port >= 1 && port <= 65_535 ? port : undefined
}

export type FieldKind = 'rate' | 'space' | 'duration' | 'ratio' | 'count' | 'port' | 'text'
export type FieldValue<Kind extends FieldKind> = Kind extends 'text'
  ? string
  : Kind extends 'space'
    ? number | 'off' | `${number}%`
    : number

/** `parse` takes trimmed, non-empty text, and returns undefined if it is invalid. */
export const FIELD_TYPES: {
  readonly [Kind in FieldKind]: {
    parse(text: string): FieldValue<Kind> | undefined
    format(value: FieldValue<Kind>, language: string): string
  }
} = {
  rate: { parse: parseRate, format: formatRate },
  space: {
    parse: parseSpace,
    format: (space, language) => (typeof space === 'string' ? space : formatBytes(space, language)),
  },
  duration: {
    parse: parseDuration,
    format: (seconds) => (seconds < 3600 && seconds % 60 !== 0 ? `${seconds} s` : formatDuration(seconds)),
  },
  ratio: {
    parse: parseDecimal,
    format: (ratio, language) => ratio.toLocaleString(language, { useGrouping: false }),
  },
  count: { parse: parseCount, format: String },
  port: { parse: parsePort, format: String },
  text: { parse: String, format: String },
}
