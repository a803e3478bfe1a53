// The cluster screens' messages in the current language.

import { computed } from '@preact/signals'
import { clusterEn } from '../../locales/cluster-en.ts'
import { clusterEs } from '../../locales/cluster-es.ts'
import { language } from '../../state/preferences.ts'

export const clusterMessages = computed(() => (language.value === 'es' ? clusterEs : clusterEn))

/** Formats a measurement with two significant digits, or with all digits before the point if it has more. */
export function formatMeasure(value: number, options: Intl.NumberFormatOptions): string {
  return value.toLocaleString(language.value, {
    maximumSignificantDigits: 2,
    maximumFractionDigits: 0,
    roundingPriority: 'morePrecision',
    ...options,
  })
}

/** Formats a number for the current locale with exactly `digits` decimals. */
export function formatNumber(value: number, digits = 0): string {
  return value.toLocaleString(language.value, {
    maximumFractionDigits: digits,
    minimumFractionDigits: digits,
  })
}
