// Parses the CSV file of `skep ctl passkeys import` (RFC 4180). Each row is `name,passkey` or
// `name,passkey,max_peers,can_download`, where an empty field changes nothing. It accepts a header row,
// quoted fields, spaces around fields, blank lines, a byte order mark and CRLF line endings.

import type { ImportRow } from '../../admin/control/passkey-import.ts'
import { validateImportRow } from '../../swarm/credentials/credential-entry.ts'

/** A row that cannot be imported. `problem` never contains the passkey. */
export type BadRow = { readonly line: number; readonly problem: string }

/**
 * Matches one field and the comma or line end after it. Group 1 is a quoted value, and group 2 a plain one.
 */
const FIELD = /(?:[ \t]*"((?:[^"]|"")*)"[ \t]*|([^",]*))(,|$)/y
/** The titles of the passkey column in common site databases. A header must not be imported as a passkey. */
const PASSKEY_COLUMN_TITLE = /^(user|torrent|announce)?[_-]?(pass|key|pass[_-]?key)$/i
const [MAX_PEERS_TITLE, CAN_DOWNLOAD_TITLE] = [/^max[ _-]?peers$/i, /^can[ _-]?(download|leech)$/i]
/** How MySQL, PostgreSQL and sites write a boolean. */
const [TRUE_TEXT, FALSE_TEXT] = [/^(1|t|true|yes)$/i, /^(0|f|false|no)$/i]
const REPLACEMENT_CHARACTER = '\ufffd'
/** Maximum length of a line. It is several times that of the longest valid row. */
const MAX_LINE_CHARS = 1000

/** Yields each row of the file, or the reason why it is bad. Lines are numbered from 1. */
export function* parsePasskeyCsv(text: string): Generator<ImportRow | BadRow> {
  let isFirstRow = true
  for (let at = 0, line = 1; at < text.length; line++) {
    const newline = text.indexOf('\n', at)
    const end = newline < 0 ? text.length : newline
    // `trim` also removes a carriage return and the byte order mark.
    const content = text.slice(at, end).trim()
    at = end + 1
    if (content === '') continue
    const fields = splitFields(content)
    const isHeader = isFirstRow && typeof fields !== 'string' && PASSKEY_COLUMN_TITLE.test(fields[1]!)
    isFirstRow = false
    if (typeof fields === 'string') yield { line, problem: fields }
    else if (!isHeader) yield validatedRow(line, fields)
    else if (CAN_DOWNLOAD_TITLE.test(fields[2] ?? '') || MAX_PEERS_TITLE.test(fields[3] ?? ''))
      yield { line, problem: 'the columns must be name,passkey,max_peers,can_download, in this order' }
  }
}

function validatedRow(
  line: number,
  [rawName = '', passkey = '', maxPeers = '', canDownload = '']: readonly string[],
): ImportRow | BadRow {
  if (!/^\d{0,7}$/.test(maxPeers)) return { line, problem: 'max_peers must be a whole number, or empty' }
  if (canDownload !== '' && !TRUE_TEXT.test(canDownload) && !FALSE_TEXT.test(canDownload))
    return { line, problem: 'can_download must be 1, 0 or empty' }
  const name = rawName.normalize()
  const rules = {
    ...(maxPeers !== '' && { maxPeers: Number(maxPeers) }),
    ...(canDownload !== '' && { canDownload: TRUE_TEXT.test(canDownload) }),
  }
  const problem = name.includes(REPLACEMENT_CHARACTER)
    ? 'the name is not valid UTF-8'
    : validateImportRow(name, passkey, rules)
  return problem === null ? { line, name, passkey, ...rules } : { line, problem }
}

/** Returns the fields of a line, or an error message. */
function splitFields(line: string): readonly string[] | string {
  if (line.length > MAX_LINE_CHARS) return `the line has more than ${MAX_LINE_CHARS} characters`
  const fields: string[] = []
  FIELD.lastIndex = 0
  for (let separator = ','; separator === ','; ) {
    const match = FIELD.exec(line)
    if (match === null) return 'a quotation mark is misplaced or not closed'
    fields.push(match[1]?.replaceAll('""', '"') ?? match[2]!.trim())
    separator = match[3]!
  }
  return fields.length === 2 || fields.length === 4
    ? fields
    : `expected 2 comma-separated fields (name,passkey) or 4 (with max_peers,can_download), but found ${fields.length}`
}
