// Implements `skep ctl snapshot`: take a Raft snapshot, save a backup file, or verify one. Restoring is in
// restore.ts.

import { randomBytes } from 'node:crypto'
import { statSync } from 'node:fs'
import { UsageError } from '@skep/cli/command.ts'
import { IO } from '@skep/cli/exit-codes.ts'
import { formatSuggestion } from '@skep/cli/suggest.ts'
import { formatCount, formatSize } from '@skep/wire/format.ts'
import {
  type BackupHeader,
  readFilePieces,
  rewriteBackup,
  verifyBackupFile,
  writeBackup,
} from '../../replica/snapshot/backup-file.ts'
import type { BootstrapRecord } from '../../swarm/entries/entry.ts'
import { anonymizeSnapshot } from '../../swarm/machine/backup-conversion.ts'
import { UNITS_PER_PAGE } from '../../swarm/table/layout.ts'
import { toJson } from './common/format.ts'
import { CONNECTION_KEYS, type CtlContext, type CtlSubcommand } from './common/subcommand.ts'
import { chunksOf, restore, verifyBackup } from './restore.ts'

export const SNAPSHOT_COMMANDS: readonly CtlSubcommand[] = [
  {
    name: 'snapshot',
    summary: 'Take a snapshot, or save, check or restore a backup.',
    positionals: [
      ['[action]', 'take (snapshot now and compact the log), save FILE, check FILE or restore FILE', 'take'],
      [
        '[file]',
        'backup file; restore loads it into the running cluster, or creates a new cluster if --data-dir is empty',
      ],
    ],
    options: [
      ['--dry-run', 'For restore: only report what would be replaced.'],
      [
        '--yes-replace <id>',
        'For restore: confirm replacing all swarms of the running cluster with this ID.',
      ],
    ],
    keys: [...CONNECTION_KEYS, 'name', 'replicaAddress'],
    offline: ([action]) => action === 'check' || action === 'restore',
    run: runSnapshot,
  },
]

const ACTIONS = ['take', 'save', 'check', 'restore']

/** Runs `skep ctl snapshot take`, `save`, `check` or `restore`. All actions except `take` need a file. */
async function runSnapshot(context: CtlContext, action = 'take', file?: string): Promise<number | undefined> {
  if (!ACTIONS.includes(action))
    throw new UsageError(
      `snapshot ${action}: expected take, save, check or restore${formatSuggestion(action, ACTIONS)}`,
    )
  if (action === 'take' && file !== undefined)
    throw new UsageError(
      'snapshot take writes to the data directory and takes no file; for a backup, use snapshot save FILE',
    )
  if (action === 'take') return await takeSnapshot(context)
  if (file === undefined) throw new UsageError(`snapshot ${action} needs a file`)
  if (action === 'save') return await saveBackup(context, file)
  return action === 'check' ? await checkBackup(context, file) : await restore(context, file)
}

async function takeSnapshot({ client, json, print }: CtlContext): Promise<undefined> {
  const response = await client.snapshot({})
  print(
    json
      ? toJson('snapshot', response)
      : `took a snapshot at index ${response.snapshotIndex} and compacted the log`,
  )
}

async function saveBackup(
  { client, json, print, note }: CtlContext,
  file: string,
): Promise<number | undefined> {
  const bytes = await writeBackup(file, anonymizeBackup(chunksOf(client.saveSnapshot({})))).catch(
    (error: unknown) => {
      if ((error as NodeJS.ErrnoException).syscall === undefined) throw error
      note(`${file}: ${describeSaveError(error as NodeJS.ErrnoException)}`)
      return null
    },
  )
  if (bytes === null) return IO
  const header = await verifyBackupFile(readFilePieces(file))
  print(
    json
      ? JSON.stringify({ file, ...headerJson(header), bytes }, null, 2)
      : `${file}: ${describeBackup(header, bytes)}`,
  )
  return
}

function describeSaveError({ code, message }: NodeJS.ErrnoException): string {
  if (code === 'ENOENT') return 'the directory does not exist; create it or choose another path'
  return code === 'EACCES' ? 'permission denied; choose a writable directory' : message
}

/**
 * Rehashes the table with a random seed, because its original order would leak information about the
 * cluster's hash key.
 */
function anonymizeBackup(source: AsyncIterable<Uint8Array>): AsyncIterable<Uint8Array> {
  const hashSeed = randomBytes(4).readInt32LE()
  return rewriteBackup(
    source,
    (bootstrap) => ({ ...(bootstrap as BootstrapRecord), hashSeed, level: 1 }),
    (chunks) => anonymizeSnapshot(chunks, hashSeed),
  )
}

/** Describes a backup file: its size, cluster ID, log index and table capacity. */
function describeBackup({ clusterId, index, birth: bootstrap }: BackupHeader, fileBytes: number): string {
  const { limits } = bootstrap as BootstrapRecord
  const capacity = `${formatCount(limits.torrents, 'torrent')} and ${formatCount(limits.pages4 * UNITS_PER_PAGE, 'IPv4 peer')}`
  return `${formatSize(BigInt(fileBytes))}, intact backup of cluster ${clusterId} at log index ${index}, with capacity for ${capacity}`
}

/** Returns a backup's header for `--json`. The file stores the bootstrap record under the key `birth`. */
const headerJson = ({ birth: bootstrap, ...header }: BackupHeader): object => ({ ...header, bootstrap })

async function checkBackup({ json, print, note }: CtlContext, file: string): Promise<number | undefined> {
  const header = await verifyBackup(file, note)
  if (typeof header === 'number') return header
  print(
    json
      ? JSON.stringify({ file, ...headerJson(header) }, null, 2)
      : `${file}: ${describeBackup(header, statSync(file).size)}`,
  )
  return
}
