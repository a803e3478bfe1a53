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

/** Rethrows the error of a failed save, for a command that does not undo its change. */
export function throwAsUnsaved(error: Error): never {
  const message = `${error.message}. The change applies now, and is saved when the fault ends`
  throw new CommandError('impossible', message, { cause: error.cause })
}
