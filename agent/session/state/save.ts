// Saves the changes of a command.

import type { StateDatabase } from '../../storage/database/database.ts'
import type { Change } from '../../storage/database/table.ts'
import type { WriteOptions } from '../../storage/database/writer.ts'
import { CommandError } from './command-error.ts'

/** Writes to the database, and reports a failure such as a full disk as a command error rather than a bug. */
export function saveChanges(
  database: StateDatabase,
  changes: readonly Change[],
  options?: WriteOptions,
): Promise<void> {
  return database.write(changes, options).catch((cause: Error) => {
    throw new CommandError('impossible', cause.message, { cause })
  })
}
