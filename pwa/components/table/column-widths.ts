// The column widths that the user has set in any table. Other columns are as wide as their text.

import { signal } from '@preact/signals'
import { read } from '../../storage/indexed-db.ts'

/** Widths in CSS pixels, by the `data-column` of the heading. */
export const columnWidths = signal(((await read('preferences', 'widths')) ?? {}) as Record<string, number>)

/** Returns the style of a column's cells. */
export function widthStyle(column: string) {
  const pixels = columnWidths.value[column]
  const width = pixels && `${pixels}px`
  return width ? { width, minWidth: width, maxWidth: width } : undefined
}
