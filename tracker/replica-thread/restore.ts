// Implements `--restore-from`: bootstraps a cluster from a backup file, with a new cluster ID and new keys.
// Before writing anything, rejects a file that is incomplete or whose table does not fit this replica's
// memory.

import { randomBytes } from 'node:crypto'
import { describeFileError } from '@skep/runtime/errors.ts'
import type { LogStore } from '../replica/log/log.ts'
import { memberIdFromRandomWords } from '../replica/membership/bootstrap/decide.ts'
import { type BackupRestore, BootstrapError } from '../replica/membership/bootstrap/flow.ts'
import {
  describeMissingShards,
  NO_CREDENTIALS_WARNING,
  readFileAsStream,
  restoreBackup,
  verifyBackupFile,
} from '../replica/snapshot/backup-file.ts'
import type { BootstrapRecord } from '../swarm/entries/entry.ts'
import { newRestoredClusterIdentity } from '../swarm/machine/backup-conversion.ts'
import type { TableLimits } from '../swarm/table/layout.ts'
import type { ReplicaOptions } from './messages.ts'

/**
 * Creates the restore step for `file`. `capacityError` returns the reason why a table with the given limits
 * does not fit, or null if it fits.
 */
export function createRestoreStep(
  backupFilePath: string,
  { name, cluster }: Pick<ReplicaOptions, 'name' | 'cluster'>,
  log: LogStore,
  capacityError: (limits: TableLimits) => string | null,
  warn: (message: string) => void,
): BackupRestore {
  const openBackupStream = () => readFileAsStream(backupFilePath)
  const begin: BackupRestore['restoreBackup'] = async () => {
    const header = await verifyBackupFile(openBackupStream()).catch((error: unknown) => {
      throw new BootstrapError(`--restore-from ${backupFilePath}: ${describeFileError(error)}`)
    })
    const tooLarge = capacityError((header.bootstrapRecord as BootstrapRecord).limits)
    if (tooLarge !== null) throw new BootstrapError(`--restore-from ${backupFilePath}: ${tooLarge}`)
    const missing = describeMissingShards(header)
    if (missing !== null) warn(`--restore-from ${backupFilePath}: ${missing}`)
    if (!header.hasCredentials) warn(`--restore-from ${backupFilePath}: ${NO_CREDENTIALS_WARNING}`)
    const words = new Int32Array(new Uint8Array(randomBytes(48)).buffer)
    const memberId = memberIdFromRandomWords(words[10]!, words[11]!)
    const own = {
      log,
      name,
      address: cluster?.address ?? '',
      memberId,
      openBackupStream,
    }
    return await restoreBackup({ ...newRestoredClusterIdentity(words), ...own })
  }
  return { backupFilePath, restoreBackup: begin }
}
