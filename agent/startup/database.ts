// Opens the state database, and rejects a data directory from before there was one.

import { existsSync, readdirSync } from 'node:fs'
import { join, resolve } from 'node:path'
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

/** Throws `UsageError` if the directory has state files that release 0.7.0 has not finished converting. */
export function rejectOlderState(dataDir: string): void {
  const has = (name: string): boolean => existsSync(join(dataDir, name))
  const hasRecords =
    has('torrents') &&
    readdirSync(join(dataDir, 'torrents')).some((name) => /^[0-9a-f]{40}\.json$/.test(name))
  const hasDatabase = has('state.db') || has('state.db.copy')
  if (hasRecords || (!hasDatabase && ['agent-id', 'state.db.sources'].some(has)))
    throw new UsageError(
      `cannot open ${dataDir}: it has the state files of release 0.6.0 or earlier. Nothing was changed. Start release 0.7.0 once with this directory to convert them`,
    )
}
