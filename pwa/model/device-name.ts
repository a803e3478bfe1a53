// Derives a default device name from the user agent string. It is not translated.

const OPERATING_SYSTEMS = [
  [/iPhone/, 'iPhone'],
  [/iPad/, 'iPad'],
  [/Android/, 'Android'],
  [/CrOS/, 'Chromebook'],
  [/Windows/, 'Windows'],
  [/Macintosh/, 'Mac'],
  [/Linux/, 'Linux'],
] as const
/** Order matters: most user agents also contain the names further down. */
const BROWSERS = [
  [/Edg/, 'Edge'],
  [/OPR/, 'Opera'],
  [/SamsungBrowser/, 'Samsung'],
  [/Firefox|FxiOS/, 'Firefox'],
  [/Chrom|CriOS/, 'Chrome'],
  [/Safari/, 'Safari'],
] as const

/** Returns the OS and browser, or an empty string if neither is recognized. */
export function deviceName(userAgent: string): string {
  return [OPERATING_SYSTEMS, BROWSERS]
    .flatMap((names) => names.find(([sign]) => sign.test(userAgent))?.[1] ?? [])
    .join(', ')
}
