// Formats numbers for English messages.

/**
 * Formats a number with thousands separators. Integers avoid `toLocaleString`, whose first call takes 30 ms.
 */
export function formatNumber(n: number | bigint): string {
  return typeof n === 'bigint' || Number.isSafeInteger(n)
    ? String(n).replace(/\B(?=(\d{3})+$)/g, ',')
    : n.toLocaleString('en')
}

/** Formats a count with its noun: `1 entry`, `2,000 entries`. */
export function formatCount(n: number | bigint, singular: string, plural = `${singular}s`): string {
  return `${formatNumber(n)} ${Number(n) === 1 ? singular : plural}`
}

/** Rounds to an integer from 100 upward, and to one decimal below that. */
export function formatRounded(n: number): string {
  return Number.isInteger(n)
    ? formatNumber(n)
    : n.toLocaleString('en', { maximumFractionDigits: Math.abs(n) >= 100 ? 0 : 1 })
}

/** Formats a size in binary units with one decimal, such as `1.5 MiB`. */
export function formatSize(bytes: number | bigint): string {
  const n = Number(bytes)
  for (const [unit, size] of [
    ['GiB', 1024 ** 3],
    ['MiB', 1024 ** 2],
    ['KiB', 1024],
  ] as const)
    if (n >= size) return `${(n / size).toFixed(1)} ${unit}`
  return `${n} B`
}
