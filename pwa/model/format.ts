// Locale-aware formatting of sizes, rates, percentages and durations.

const BYTE_UNITS = ['B', 'kB', 'MB', 'GB', 'TB', 'PB'] as const

/** Formats a size in decimal units, such as `1.40 GB`. */
export function formatBytes(amount: number, language?: string): string {
  const power = amount < 1000 ? 0 : Math.min(BYTE_UNITS.length - 1, Math.floor(Math.log10(amount) / 3))
  const value = amount / 1000 ** power
  const digits = power === 0 || value >= 100 ? 0 : value >= 10 ? 1 : 2
  return `${formatNumber(value, digits, language)} ${BYTE_UNITS[power]}`
}

export const formatRate = (bytesPerSecond: number, language?: string): string =>
  `${formatBytes(bytesPerSecond, language)}/s`

/** Formats a fraction as a percentage. It rounds down, so an incomplete torrent never shows 100 %. */
export function formatPercent(share: number, language?: string): string {
  const percentage = share >= 1 ? 100 : Math.min(99.9, Math.floor(share * 1000) / 10)
  return `${formatNumber(percentage, percentage < 10 && percentage > 0 ? 1 : 0, language)} %`
}

/** Formats a duration with at most two units: `3 min`, `2 h 5 min`, `4 d`. */
export function formatDuration(seconds: number): string {
  const parts = [
    [Math.floor(seconds / 86_400), 'd'],
    [Math.floor(seconds / 3600) % 24, 'h'],
    [Math.floor(seconds / 60) % 60, 'min'],
    [Math.floor(seconds) % 60, 's'],
  ] as const
  const first = parts.findIndex(([amount]) => amount > 0)
  if (first < 0) return '0 s'
  return parts
    .slice(first, first < 2 ? first + 2 : first + 1)
    .filter(([amount]) => amount > 0)
    .map(([amount, unit]) => `${amount} ${unit}`)
    .join(' ')
}

const numberFormatCache = new Map<string, Intl.NumberFormat>()

function formatNumber(value: number, digits: number, language?: string): string {
  const key = `${language} ${digits}`
  const format =
    numberFormatCache.get(key) ??
    new Intl.NumberFormat(language, { minimumFractionDigits: digits, maximumFractionDigits: digits })
  numberFormatCache.set(key, format)
  return format.format(Math.floor(value * 10 ** digits) / 10 ** digits)
}
