// Decides from the first rows of a passkey table which column holds what. It never guesses: a title that is
// taken for a passkey lets anyone in, and a passkey that is taken for a name is shown to everyone.

export const FIELDS = ['name', 'passkey', 'max_peers', 'can_download'] as const
export type Field = (typeof FIELDS)[number]

export type TableRow = { readonly line: number; readonly cells: readonly string[] }
/** A row that cannot be imported. `problem` never contains a passkey. */
export type BadRow = { readonly line: number; readonly problem: string }

export type Columns = {
  /** Null if the table has no header. */
  readonly header: TableRow | null
  /** The index of each field's column, or -1. */
  readonly indexOf: Readonly<Record<Field, number>>
}

/**
 * The titles that site databases use, in lower case and without separators. An earlier pattern wins, because
 * a table of users can also have an `id` beside its `name`, or a password in `pass`.
 */
const TITLES: Readonly<Record<Field, readonly RegExp[]>> = {
  name: [/^names?$/, /^((user|member|account)(name|id)?|login|nick(name)?|u?id)s?$/],
  passkey: [/^passkeys?$/, /^(user|torrent|announce)(pass|key|passkey)s?$/, /^(pass|keys?)$/],
  max_peers: [/^maxpeers$/],
  can_download: [/^can(download|leech)$/],
}
/** Matches what people write above a column, such as `tracker_secret`, `Column2` or a date. */
const WORDS =
  /^(([A-Z]?[a-z]{2,23}|[A-Z]{2,23}|md5|sha\d+)([_-]|(?<=[a-z\d])(?=[A-Z])|(?=\d{0,4}$))){1,8}\d{0,4}$|^\d{4}-\d\d-\d\d$/
/** Matches a title such as `passkey_v2` or `t_key`. */
const NAMES_A_SECRET = /passkey|(^|[_-])(pass|key|secret|token)([_-]|$)/i
const HEADER_ADVICE = 'begin the file with a header such as name,passkey'

/** Returns the columns of a table that begins with `rows`, or why they are unclear. */
export function findColumns(rows: readonly TableRow[]): Columns | BadRow {
  const firstUser = rows.findIndex(({ cells }) => cells.some(isRandom))
  const leading = firstUser < 0 ? rows : rows.slice(0, firstUser)
  // A title can name columns too, but then the header follows it.
  const header = leading.find((row, i) => isHeader(row) && !isHeader(leading[i + 1]))
  if (header !== undefined) return columnsOfHeader(header)
  const [name = '', passkey = ''] = rows[0]?.cells ?? []
  const line = rows[0]?.line ?? 1
  // No title is a number, or differs from the cell below it only in its number.
  const isUser =
    /^\d+$/.test(name) || (/\d/.test(passkey) && shapeOf(passkey) === shapeOf(rows[1]?.cells[1] ?? ''))
  const isUnlikeNext =
    passkey !== '' &&
    !isRandom(passkey) &&
    rows[1]?.cells.some((cell) => isRandom(cell) && cell.length > passkey.length)
  if (
    !isUser &&
    (WORDS.test(passkey) || isPasskeyTitle(passkey) || NAMES_A_SECRET.test(passkey) || isUnlikeNext)
  )
    return { line, problem: `this could be a header or a user; ${HEADER_ADVICE}` }
  if (mayBeSecret(name) && passkey !== '' && (passkey.length < name.length || !mayBeSecret(passkey)))
    return { line, problem: `either column could be the passkey; ${HEADER_ADVICE}` }
  return { header: null, indexOf: { name: 0, passkey: 1, max_peers: 2, can_download: 3 } }
}

/** Says why a row cannot be a user although its cells are valid, or returns null. */
export function explainMisfit(name: string, passkey: string): string | null {
  if (isPasskeyTitle(passkey)) return 'this is another header; import each table by itself'
  // Some database tools underline the header, and scripts write `undefined` for a missing value.
  if (/^([_-]+|undefined)$/.test(passkey)) return 'the passkey is a placeholder; delete or correct the row'
  return isRandom(name) && WORDS.test(passkey) ? 'the name and the passkey seem to be swapped' : null
}

function isPasskeyTitle(cell: string): boolean {
  return cell.length < 20 && columnsTitled('passkey', [cell]).length > 0
}

/** Returns the columns that hold none of the fields, by title or else by number. */
export function ignoredColumnsOf({ header, indexOf }: Columns): string[] {
  const used = Object.values(indexOf)
  return (header?.cells ?? []).flatMap((title, i) => (used.includes(i) ? [] : [title || `column ${i + 1}`]))
}

export function isHeader(row: TableRow | undefined): boolean {
  if (row === undefined) return false
  const found = FIELDS.filter((field) => columnsTitled(field, row.cells).length > 0)
  return found.length >= 2 || (row.cells[0] !== '' && isPasskeyTitle(row.cells[1] ?? ''))
}

function columnsOfHeader(header: TableRow): Columns | BadRow {
  const { line, cells } = header
  const indexOf = { name: -1, passkey: -1, max_peers: -1, can_download: -1 }
  for (const field of FIELDS) {
    const found = columnsTitled(field, cells)
    if (found.length > 1) {
      const titles = found.map((i) => cells[i]).join(' and ')
      return {
        line,
        problem: `both ${titles} could be the ${field}; give only one of them the title ${field}`,
      }
    }
    indexOf[field] = found[0] ?? -1
  }
  // The only unknown column is the name if it stands where a table without a header has it.
  if (indexOf.name < 0 && ignoredColumnsOf({ header, indexOf }).length === 1 && indexOf.passkey === 1)
    indexOf.name = Object.values(indexOf).includes(0) ? -1 : 0
  if (indexOf.name >= 0) return { header, indexOf }
  return { line, problem: 'no column has the title name; give it to the column that identifies a user' }
}

function columnsTitled(field: Field, cells: readonly string[]): number[] {
  const titles = cells.map((cell) => cell.toLowerCase().replaceAll(/^#|[ _-]/g, ''))
  const pattern = TITLES[field].find((each) => titles.some((title) => each.test(title)))
  return titles.flatMap((title, i) => (pattern?.test(title) ? [i] : []))
}

/** True if a cell looks like a generated secret. */
function isRandom(cell: string): boolean {
  return cell.length >= 20 && /^[A-Za-z\d]{20,}$|^[\w-]{32,}$/.test(cell) && !WORDS.test(cell)
}

/** Also true for the short hex passkeys of older sites. */
function mayBeSecret(cell: string): boolean {
  return isRandom(cell) || /^(?=.*\d)(?=.*[a-f])[\da-f]{10,}$/i.test(cell)
}

function shapeOf(cell: string): string {
  return cell.replaceAll(/\d+/g, '0')
}
