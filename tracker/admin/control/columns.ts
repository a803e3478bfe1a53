// Long lists of passkeys travel in columns, because a message for each would take most of their time. A
// column may end early, and its last item then stands for the remaining rows.

import { Code, ConnectError } from '@connectrpc/connect'
import type { PasskeyColumns } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import type { ImportRowOptions } from '../../swarm/credentials/credential-entry.ts'

/** Maximum number of rows per call. Their log entry has at most about 330 KB. */
export const MAX_IMPORT_ROWS_PER_CALL = 2000

export type ImportRow = ImportRowOptions & {
  readonly name: string
  /** '' keeps the passkey of an existing name. */
  readonly passkey: string
  /** If true, the row is imported even if its passkey was revoked. */
  readonly reinstate?: boolean
  /** The row's line in its file, for error messages. 0 means its position in the batch. */
  readonly line: number
}

export type ImportColumns = Omit<PasskeyColumns, `$${string}`>

/** Returns the column of one or more rows, without the items that repeat at its end. */
export function toColumn<Row, T>(rows: readonly Row[], toItem: (row: Row, index: number) => T): T[] {
  let length = rows.length
  const last = toItem(rows[length - 1]!, length - 1)
  while (length > 1 && toItem(rows[length - 2]!, length - 2) === last) length--
  return rows.slice(0, length).map(toItem)
}

export function itemOf<T>(column: readonly T[], row: number): T {
  return column[Math.min(row, column.length - 1)]!
}

/** Returns the columns of valid rows, of which there must be at least one. */
export function toImportColumns(
  rows: readonly ImportRow[],
  flags: Pick<ImportColumns, 'replace' | 'reinstate'>,
): ImportColumns {
  return {
    names: rows.map(({ name }) => name).join('\n'),
    passkeys: rows.map(({ passkey }) => passkey).join('\n'),
    lineOffsets: toColumn(rows, ({ line }, i) => line - i),
    maxPeers: toColumn(rows, ({ maxPeers }) => maxPeers ?? -1),
    canDownload: toColumn(rows, ({ canDownload }) => Number(canDownload ?? -1)),
    ...flags,
  }
}

/** Returns the rows, but at most one more than a call may have. Throws if the columns are malformed. */
export function toImportRows(columns: ImportColumns): ImportRow[] {
  const { lineOffsets, maxPeers, canDownload, replace, reinstate } = columns
  const names = columns.names.split('\n', MAX_IMPORT_ROWS_PER_CALL + 1)
  const passkeys = columns.passkeys.split('\n', MAX_IMPORT_ROWS_PER_CALL + 1)
  const invalid = (problem: string) => new ConnectError(`invalid columns: ${problem}`, Code.InvalidArgument)
  if (passkeys.length !== names.length) throw invalid('they need a passkey for each name')
  const longest = Math.max(lineOffsets.length, maxPeers.length, canDownload.length)
  if (Math.min(longest, MAX_IMPORT_ROWS_PER_CALL) > names.length)
    throw invalid('a list has more items than names')
  if (canDownload.some((rule) => Math.abs(rule) > 1)) throw invalid('can_download must be 1, 0 or -1')
  return names.map((name, i) => ({
    line: (itemOf(lineOffsets, i) ?? 1) + i,
    name,
    passkey: passkeys[i]!,
    maxPeers: itemOf(maxPeers, i) === -1 ? undefined : itemOf(maxPeers, i),
    canDownload: itemOf(canDownload, i) >= 0 ? itemOf(canDownload, i) > 0 : undefined,
    replace,
    reinstate,
  }))
}
