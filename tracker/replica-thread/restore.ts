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
  snapshotChunksInBackup,
  verifyBackupFile,
} from '../replica/snapshot/backup-file.ts'
import { loadTableFromChunks, newRestoredClusterIdentity } from '../swarm/machine/backup-conversion.ts'
import { resizeTable } from '../swarm/machine/merge.ts'
import type { ReplicaOptions } from './messages.ts'

/** Creates the restore step for a backup file. The new cluster gets the capacity of `--memory`. */
export function createRestoreStep(
  backupFilePath: string,
  { name, cluster, memoryBytes }: Pick<ReplicaOptions, 'name' | 'cluster' | 'memoryBytes'>,
  log: LogStore,
  warn: (message: string) => void,
): BackupRestore {
  const openBackupStream = () => readFileAsStream(backupFilePath)
  const begin: BackupRestore['restoreBackup'] = async () => {
    const fail = (error: unknown): never => {
      throw new BootstrapError(`--restore-from ${backupFilePath}: ${describeFileError(error)}`)
    }
    const header = await verifyBackupFile(openBackupStream()).catch(fail)
    const missing = describeMissingShards(header)
    if (missing !== null) warn(`--restore-from ${backupFilePath}: ${missing}`)
    if (!header.hasCredentials) warn(`--restore-from ${backupFilePath}: ${NO_CREDENTIALS_WARNING}`)
    const words = new Int32Array(new Uint8Array(randomBytes(48)).buffer)
    const table = await loadTableFromChunks(snapshotChunksInBackup(openBackupStream()))
      .then((backup) => resizeTable(backup, memoryBytes, [...words.subarray(6, 10)]))
      .catch(fail)
    const memberId = memberIdFromRandomWords(words[10]!, words[11]!)
    const own = {
      log,
      name,
      address: cluster?.address ?? '',
      memberId,
      openBackupStream,
    }
    return await restoreBackup({ ...newRestoredClusterIdentity(words, table), ...own })
  }
  return { backupFilePath, restoreBackup: begin }
}
