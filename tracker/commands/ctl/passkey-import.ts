// Implements `skep ctl passkeys import`. It checks the whole file before it sends the rows in batches. The
// passkeys become valid together, when the last batch is committed.

import { readFile } from 'node:fs/promises'
import { text as readStreamAsText } from 'node:stream/consumers'
import { ExitError } from '@skep/runtime/command.ts'
import { describeFileError } from '@skep/runtime/errors.ts'
import { IO } from '@skep/runtime/exit-codes.ts'
import { sanitizeForTerminal } from '@skep/runtime/terminal/screen.ts'
import { formatCount } from '@skep/wire/format.ts'
import { PasskeyMode } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import type { ClusterClient } from '../../admin/client/client.ts'
import { type ImportRow, MAX_IMPORT_ROWS_PER_CALL } from '../../admin/control/passkey-import.ts'
import { parsePasskeyCsv } from './passkey-csv.ts'
import type { CtlContext } from './subcommand.ts'

const MAX_REPORTED_BAD_ROWS = 20

/** Imports the CSV file, or standard input if `file` is `-`. Rejects with `ExitError`. */
export async function importPasskeys(context: CtlContext, file: string): Promise<void> {
  const { client, options, printToStderr, printResult } = context
  const text = await (file === '-' ? readStreamAsText(process.stdin) : readFile(file, 'utf8')).catch(
    (error: unknown) => {
      throw new ExitError(`${file}: ${describeFileError(error)}`, IO)
    },
  )
  let rows = 0
  let badRows = 0
  for (const row of parsePasskeyCsv(text)) {
    rows++
    if ('problem' in row && ++badRows <= MAX_REPORTED_BAD_ROWS)
      printToStderr(`${file}: line ${row.line}: ${sanitizeForTerminal(row.problem)}`)
  }
  if (rows === 0 || badRows > 0) {
    const found = rows === 0 ? 'no rows of the form name,passkey' : formatCount(badRows, 'bad row')
    throw new ExitError(`${file} has ${found}; nothing was imported`)
  }
  const { passkeys: mode } = await client.status({})
  const replace = options.replace === true
  const { importedCount, changedCount: changed } = await sendRows(
    client,
    parsePasskeyCsv(text).map((row) => ({ ...(row as ImportRow), replace })),
  )
  const [imported, unchanged] = [importedCount - changed, rows - importedCount]
  printResult(
    { imported, changed, unchanged },
    `imported ${formatCount(imported, 'passkey')}${changed > 0 ? `; changed ${changed}` : ''}${unchanged > 0 ? `; ${unchanged} already existed` : ''}`,
  )
  if (mode === PasskeyMode.OFF)
    printToStderr('passkeys are off; enable them with skep ctl settings set passkeys=required (or optional)')
}

/** Sends the rows as one import. */
async function sendRows(client: ClusterClient, rows: Iterable<ImportRow>) {
  let importId = 0
  let batch: ImportRow[] = []
  for (const row of rows) {
    if (batch.length === MAX_IMPORT_ROWS_PER_CALL) {
      importId = (await client.stagePasskeys({ importId, rows: batch })).importId
      batch = []
    }
    batch.push(row)
  }
  return await client.importPasskeys({ importId, rows: batch })
}
