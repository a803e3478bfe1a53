// Reads the table of `skep ctl passkeys import`: CSV with commas, semicolons or tabs. An empty cell changes
// nothing. passkey-columns.ts finds the columns.

import { formatNumber } from '@skep/wire/format.ts'
import { CsvError, parse } from 'csv-parse/sync'
import type { ImportRow } from '../../admin/control/columns.ts'
import { validateImportRow } from '../../swarm/credentials/credential-entry.ts'
import { MAX_CREDENTIALS } from '../../swarm/table/layout.ts'
import {
  type BadRow,
  type Columns,
  explainMisfit,
  FIELDS,
  findColumns,
  isHeader,
  type TableRow,
} from './passkey-columns.ts'

type PasskeyTable = {
  readonly delimiter: string
  /** Null if they are unclear, which `badRows` explains. */
  readonly columns: Columns | null
  readonly badRows: readonly BadRow[]
}

const DELIMITERS = [',', ';', '\t']
/** The header must be among this many rows with content. */
const LEADING_ROWS = 20
const MAX_ROW_BYTES = 1024 * 1024
/** How MySQL, PostgreSQL, spreadsheets and sites write a boolean. */
const [TRUE_TEXT, FALSE_TEXT] = [/^(1|1\.0|t|true|y|yes)$/i, /^(0|0\.0|f|false|n|no)$/i]
/** Data frames write `3.0` in a column that has empty cells. */
const WHOLE_NUMBER = /^\d{1,7}(\.0)?$/
const [COMMENT_MARK] = Buffer.from('#')

/** Passes on the rows of a table, and returns why others are bad. Lines are numbered from 1. */
export function readPasskeyCsv(file: string, onRow: (row: ImportRow) => void): PasskeyTable {
  // With one kind of line end, the parser also counts the lines within a quoted cell correctly.
  const text = file.replaceAll('\r\n', '\n').replaceAll('\r', '\n')
  const { delimiter, columns, firstLine } = findLayout(text)
  if ('problem' in columns) return { delimiter, columns: null, badRows: [columns] }
  const badRows: BadRow[] = []
  const { header } = columns
  const failure = forEachRow(
    text,
    delimiter,
    header?.line ?? firstLine,
    MAX_CREDENTIALS + LEADING_ROWS,
    (row, isMarked) => {
      // Exports that were joined have their header more than once.
      if (header && isSameRow(row, header)) return
      const read = readRow(row, columns)
      if (!isMarked && 'problem' in read) badRows.push(read)
      else if (!isMarked && 'name' in read) onRow(read)
      else if ('name' in read || !isComment(row))
        badRows.push({
          line: row.line,
          problem:
            'this could be a comment or a user; delete the line, or put its first cell in double quotes',
        })
    },
  )
  return { delimiter, columns, badRows: failure === null ? badRows : [...badRows, failure] }
}

/** Prefers the delimiter that yields a header, and otherwise the one that splits the most rows. */
function findLayout(text: string): { delimiter: string; columns: Columns | BadRow; firstLine: number } {
  const layouts = DELIMITERS.map((delimiter) => {
    const all: TableRow[] = []
    forEachRow(text, delimiter, 1, LEADING_ROWS, (row, isMarked) => {
      if (!isMarked || !isComment(row) || isHeader(row)) all.push(row)
    })
    const columns = findColumns(all)
    const splitRows = all.filter(({ cells }) => cells.length > 1).length
    const rank = 'header' in columns && columns.header ? LEADING_ROWS + 1 : splitRows
    return { delimiter, columns, firstLine: all[0]?.line ?? 1, rank }
  })
  return layouts.reduce((best, other) => (other.rank > best.rank ? other : best))
}

function isSameRow(a: TableRow, b: TableRow): boolean {
  return a.cells.every((cell, i) => cell === (b.cells[i] ?? ''))
}

function isComment({ cells }: TableRow): boolean {
  return cells.length === 1 || /^#+(\s|$)/.test(cells[0]!)
}

/**
 * Visits up to `maxRows` rows with content, from `firstLine` on. `isMarked` is true if the line begins with
 * `#`. Returns why it stopped before the end, or null.
 */
function forEachRow(
  text: string,
  delimiter: string,
  firstLine: number,
  maxRows: number,
  visit: (row: TableRow, isMarked: boolean) => void,
): BadRow | null {
  let [line, count] = [1, 0]
  const onCells = (cells: string[], isMarked: boolean): void => {
    if (line < firstLine || !cells.some(Boolean)) return
    if (++count > maxRows) throw new TooManyRows()
    visit({ line, cells }, isMarked)
  }
  try {
    // The parser takes ten times as long, so it begins at the first line that needs it.
    let at = 0
    for (let end = text.indexOf('\n'); end >= 0; end = text.indexOf('\n', at)) {
      const cells = splitSimpleLine(text.slice(at, end), delimiter)
      if (cells === null) break
      onCells(cells, text.charCodeAt(at) === COMMENT_MARK)
      line++
      at = end + 1
    }
    const [rest, restLine] = [Buffer.from(text.slice(at)), line]
    let offset = 0
    parse(rest, {
      delimiter,
      record_delimiter: '\n',
      trim: true,
      relax_quotes: true,
      relax_column_count: true,
      max_record_size: MAX_ROW_BYTES,
      on_record(record: string[], { lines, bytes }) {
        onCells(
          record.map((cell) => cell.trim()),
          rest[offset] === COMMENT_MARK,
        )
        line = restLine + lines
        offset = bytes
        return null
      },
    })
    return null
  } catch (error) {
    if (error instanceof TooManyRows)
      return { line, problem: `a cluster can have only ${formatNumber(MAX_CREDENTIALS)} passkeys` }
    if (!(error instanceof CsvError)) throw error
    // The library's message quotes the cell, which may be a passkey.
    const cause = error.code === 'CSV_MAX_RECORD_SIZE' ? 'the row is longer than 1 MiB, or ' : ''
    return { line, problem: `${cause}a quotation mark is misplaced or not closed` }
  }
}

class TooManyRows extends Error {}

/** Returns the trimmed cells of a line, or null if it may be too long or has a quote inside a cell. */
function splitSimpleLine(line: string, delimiter: string): string[] | null {
  if (line.length > MAX_ROW_BYTES / 3) return null
  const hasQuote = line.includes('"')
  const cells: string[] = []
  for (let at = 0, end = 0; end >= 0; at = end + 1) {
    end = line.indexOf(delimiter, at)
    const cell = line.slice(at, end < 0 ? line.length : end)
    const isQuoted = hasQuote && cell.includes('"')
    if (isQuoted && !/^"[^"]*"$/.test(cell)) return null
    cells.push((isQuoted ? cell.slice(1, -1) : cell).trim())
  }
  return cells
}

function readRow({ line, cells }: TableRow, { header, indexOf }: Columns): ImportRow | BadRow {
  const width = cells.findLastIndex(Boolean) + 1
  if (header !== null && width > header.cells.length)
    return { line, problem: `the row has ${width} cells, but the header has ${header.cells.length}` }
  if (header === null && (cells.length === 1 || width > 4 || (width === 3 && cells.length === 3)))
    return {
      line,
      problem: `without a header, a row is name,passkey or ${FIELDS.join()}, but this one has ${width === 1 ? '1 cell' : `${width} cells`}`,
    }
  const [rawName, passkey] = [cellAt(cells, indexOf.name), cellAt(cells, indexOf.passkey)]
  const [maxPeers, canDownload] = [cellAt(cells, indexOf.max_peers), cellAt(cells, indexOf.can_download)]
  const misfit = explainMisfit(rawName, passkey)
  if (misfit !== null) return { line, problem: misfit }
  if (maxPeers !== '' && !WHOLE_NUMBER.test(maxPeers))
    return { line, problem: 'max_peers must be a whole number, or empty' }
  if (canDownload !== '' && !TRUE_TEXT.test(canDownload) && !FALSE_TEXT.test(canDownload))
    return { line, problem: 'can_download must be 1, 0 or empty' }
  const name = rawName.normalize()
  const row: { -readonly [F in keyof ImportRow]: ImportRow[F] } = { line, name, passkey }
  if (maxPeers !== '') row.maxPeers = Number(maxPeers)
  if (canDownload !== '') row.canDownload = TRUE_TEXT.test(canDownload)
  const problem = name.includes('\ufffd')
    ? 'the name is not valid UTF-8; save the file as CSV in UTF-8'
    : validateImportRow(name, passkey, row)
  return problem === null ? row : { line, problem }
}

function cellAt(cells: readonly string[], index: number): string {
  return index >= 0 && index < cells.length ? cells[index]! : ''
}
