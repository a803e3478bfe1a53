// Implements `skep ctl passkeys import`. It checks the whole file before it sends the rows in batches. The
// passkeys become valid together, when the last batch is committed.

import { ExitError } from '@skep/runtime/command.ts'
import { readTextFile } from '@skep/runtime/files/user-file.ts'
import { sanitizeForTerminal } from '@skep/runtime/terminal/screen.ts'
import { showProgress } from '@skep/runtime/terminal/streams.ts'
import { formatColumns } from '@skep/runtime/terminal/table.ts'
import { formatCount, formatNumber } from '@skep/wire/format.ts'
import { PasskeyMode } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import {
  type ImportColumns,
  type ImportRow,
  MAX_IMPORT_ROWS_PER_CALL,
  toImportColumns,
  toImportRows,
} from '../../admin/control/columns.ts'
import { REVOKED_PASSKEYS_VERSION } from '../../swarm/table/cluster-version.ts'
import { type Columns, FIELDS, ignoredColumnsOf } from './passkey-columns.ts'
import { readPasskeyCsv } from './passkey-csv.ts'
import type { CtlContext } from './subcommand.ts'

/** Enough for the most passkeys that a cluster can have, with a few other columns. */
const MAX_TABLE_BYTES = 256 * 1024 * 1024
const MAX_REPORTED_ROWS = 20
const PREVIEWED_ROWS = 5
const BATCHES_PER_CALL = 8

/** Imports the CSV file, or standard input if `file` is `-`. Rejects with `ExitError`. */
export async function importPasskeys(context: CtlContext, file: string): Promise<void> {
  const { client, options, printToStderr, printResult } = context
  const name = file === '-' ? 'standard input' : file
  const report = (text: string): void => printToStderr(`${name}: ${sanitizeForTerminal(text)}`)
  const table = readTable(context, await readTextFile(file, MAX_TABLE_BYTES))
  const { columns, rowCount, badRows } = table
  const ignored = columns === null ? [] : ignoredColumnsOf(columns)
  if (ignored.length > 0) report(`ignoring the column${ignored.length > 1 ? 's' : ''} ${ignored.join(', ')}`)
  for (const { line, problem } of badRows.slice(0, MAX_REPORTED_ROWS)) report(`line ${line}: ${problem}`)
  if (columns === null || rowCount === 0 || badRows.length > 0) {
    const found = badRows.length > 0 ? formatCount(badRows.length, 'bad row') : 'no rows with a user'
    throw new ExitError(`${name} has ${found}; nothing was imported`)
  }
  if (options.dryRun === true) return printPreview(context, table, columns)

  const { passkeys: mode, raft } = await client.status({})
  const { importedCount, changedCount: changed, revokedNames: revoked } = await sendRows(context, table)
  const [imported, unchanged] = [importedCount - changed, rowCount - importedCount - revoked.length]
  printResult(
    { imported, changed, unchanged, revoked },
    [
      `imported ${formatCount(imported, 'passkey')}`,
      ...(changed > 0 ? [`changed ${changed}`] : []),
      ...(unchanged > 0 ? [`${unchanged} already existed`] : []),
      ...(revoked.length > 0 ? [`skipped ${revoked.length}`] : []),
    ].join('; '),
  )
  if (revoked.length > 0)
    report(
      `skipped the revoked passkeys of ${revoked.join(', ')}; to let a user back in, import that row with --reinstate`,
    )
  if (imported > 0 && raft && raft.clusterVersion < REVOKED_PASSKEYS_VERSION)
    printToStderr(
      `cluster version ${raft.clusterVersion} does not remember revoked passkeys; if the file has any, revoke them again`,
    )
  if (mode === PasskeyMode.OFF)
    printToStderr('passkeys are off; enable them with skep ctl settings set passkeys=required (or optional)')
}

type PasskeyTable = ReturnType<typeof readTable>

/** Keeps the rows in the columns of their calls, which take a fraction of the memory of objects. */
function readTable({ options }: CtlContext, text: string) {
  const flags = { replace: options.replace === true, reinstate: options.reinstate === true }
  const [batches, rows] = [[] as ImportColumns[], [] as ImportRow[]]
  let rowCount = 0
  const table = readPasskeyCsv(text, (row) => {
    rowCount++
    if (rows.push(row) < MAX_IMPORT_ROWS_PER_CALL) return
    batches.push(toImportColumns(rows.splice(0), flags))
    showProgress(`checked ${formatCount(rowCount, 'row')}`)
  })
  if (rows.length > 0) batches.push(toImportColumns(rows, flags))
  return { ...table, batches, rowCount }
}

/** Shows where each field is taken from, and the first rows with the length of their passkeys. */
function printPreview(
  { printResult }: CtlContext,
  { delimiter, batches, rowCount }: PasskeyTable,
  columns: Columns,
): void {
  const { header, indexOf } = columns
  const sources = FIELDS.map(
    (field) => (header ? header.cells[indexOf[field]] : `column ${indexOf[field] + 1}`) ?? null,
  )
  const firstRows = toImportRows(batches[0]!)
    .slice(0, PREVIEWED_ROWS)
    .map(({ passkey, replace, reinstate, ...row }) => ({ ...row, passkeyLength: passkey.length }))
  printResult(
    {
      rows: rowCount,
      delimiter,
      headerLine: header?.line ?? null,
      columns: Object.fromEntries(FIELDS.map((field, i) => [field, sources[i]])),
      ignoredColumns: ignoredColumnsOf(columns),
      firstRows,
    },
    [
      formatColumns([
        ['line', ...FIELDS],
        [
          header ? `${header.line} (header)` : 'no header',
          ...sources.map((title) => sanitizeForTerminal(title ?? '-')),
        ],
        ...firstRows.map(({ line, name, passkeyLength, maxPeers, canDownload }) => [
          String(line),
          sanitizeForTerminal(name),
          passkeyLength === 0 ? '-' : `${passkeyLength} characters`,
          String(maxPeers ?? '-'),
          canDownload === undefined ? '-' : canDownload ? 'yes' : 'no',
        ]),
      ]),
      `read ${formatCount(rowCount, 'row')}; nothing was imported or compared with the cluster`,
    ],
  )
}

/** Sends the rows as one import. The call that commits it has rows, which the audit log shows. */
async function sendRows({ client }: CtlContext, { batches, rowCount }: PasskeyTable) {
  const revokedNames: string[] = []
  let importId = 0
  const stage = async (request: { columns: ImportColumns[] } | { rows: ImportRow[] }): Promise<number> => {
    const staged = await client.stagePasskeys({ importId, ...request })
    revokedNames.push(...staged.revokedNames)
    importId = staged.importId
    return staged.stagedColumns
  }
  for (let sent = 0; sent < batches.length - 1;) {
    showProgress(`sent ${formatNumber(sent * MAX_IMPORT_ROWS_PER_CALL)} of ${formatCount(rowCount, 'row')}`)
    const columns = batches.slice(sent, Math.min(sent + BATCHES_PER_CALL, batches.length - 1))
    const count = await stage({ columns })
    // During an upgrade, the leader may still run a release without columns.
    if (count === 0) for (const each of columns) await stage({ rows: toImportRows(each) })
    sent += count || columns.length
  }
  const last = await client.importPasskeys({ importId, rows: toImportRows(batches.at(-1)!) })
  return { ...last, revokedNames: [...revokedNames, ...last.revokedNames] }
}
