// Formats tables for a terminal.

import { sanitizeForTerminal, truncateToColumns } from './screen.ts'

const [LINE_FEED, SPACE] = [0x0a, 0x20]

/** Returns the width of standard output in columns, or Infinity if it is not a terminal. */
export function outputWidth(): number {
  return process.stdout.isTTY ? process.stdout.columns : Number.POSITIVE_INFINITY
}

/** Formats rows of equal length, with each column as wide as its widest cell. */
export function formatColumns(rows: readonly (readonly string[])[]): string {
  return alignColumns(rows, [])
}

/** Returns a `ListingFormat.toLines` for a table whose columns widen when a later page needs it. */
export function pagedColumns<Row>(titles: readonly string[], cellsOf: (row: Row) => readonly string[]) {
  const widths: number[] = []
  return (rows: readonly Row[]): string[] =>
    rows.length === 0
      ? []
      : [alignColumns([...(widths.length === 0 ? [titles] : []), ...rows.map(cellsOf)], widths)]
}

/** Widens `widths` to fit the rows, and returns their lines. Joining the cells would take twice as long. */
function alignColumns(rows: readonly (readonly string[])[], widths: number[]): string {
  for (const row of rows)
    for (let i = 0; i < row.length; i++) widths[i] = Math.max(widths[i] ?? 0, row[i]!.length + 2)
  const codes = new Uint16Array(rows.length * widths.reduce((sum, width) => sum + width, 1)).fill(SPACE)
  let end = 0
  for (const row of rows) {
    const start = end
    for (let i = 0; i < row.length; end += widths[i++]!) {
      const cell = row[i]!
      for (let at = 0; at < cell.length; at++) codes[end + at] = cell.charCodeAt(at)
    }
    while (end > start && codes[end - 1] === SPACE) end--
    codes[end++] = LINE_FEED
  }
  return Buffer.from(codes.buffer).toString('utf16le', 0, 2 * (end - 1))
}

export type Column<Row> = readonly [title: string, width: number, formatCell: (row: Row) => string]

/**
 * Returns the header and the row formatter of a table that is printed row by row. The columns are aligned to
 * the right. The untrusted name follows them, so that it cannot break the alignment.
 */
export function fixedWidthTable<Row>(
  columns: readonly Column<Row>[],
  nameOf: (row: Row) => string,
  maxWidth: number,
) {
  // Each column has its padding and its text here. One `join` is much faster than concatenations.
  const parts = [...columns.flatMap(() => ['', '']), '  ', '']
  const paddings: string[] = []
  const line = (row: Row | undefined): string => {
    for (let i = 0; i < columns.length; i++) {
      const column = columns[i]!
      const text = row === undefined ? column[0] : column[2](row)
      const missing = Math.max(0, column[1] - text.length)
      parts[2 * i] = paddings[missing] ??= ' '.repeat(missing)
      parts[2 * i + 1] = text
    }
    parts[parts.length - 1] = row === undefined ? 'name' : sanitizeForTerminal(nameOf(row))
    return truncateToColumns(parts.join(''), maxWidth)
  }
  return { headerLine: line(undefined), formatRow: (row: Row): string => line(row) }
}
