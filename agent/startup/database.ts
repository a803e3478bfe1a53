// Opens the state database.

import { resolve } from 'node:path'
import { UsageError } from '@skep/runtime/command.ts'
import { StateDatabase } from '../storage/database/database.ts'
import { StateError } from '../storage/database/errors.ts'
import { createOrSalvage } from '../storage/database/salvage.ts'
import { withSystemCode } from '../storage/database/writer.ts'
import { fsyncDirectory } from '../storage/fs/atomic-write.ts'
import type { StartupContext } from './context.ts'

/** Opens the database, and salvages it if necessary. Rejects with a `StateError` or a `UsageError`. */
export async function openStateDatabase({
  config,
  log,
  shutdownCleanups,
}: StartupContext): Promise<StateDatabase> {
  const path = resolve(config.dataDir, 'state.db')
  const damagedRows = await createOrSalvage(path).catch((error) => {
    throw error instanceof UsageError ? error : new StateError('open', path, withSystemCode(error, path))
  })
  for (const row of damagedRows) log.warn({ row }, 'a row of the state was damaged')
  await fsyncDirectory(config.dataDir)
  const database = new StateDatabase(path, log)
  shutdownCleanups.push(() => database.close())
  const restored = await database.get('restored')
  if (restored !== null) database.health.reportDamage(restored)
  return database
}
