// Commands of the backup and restore Jobs. `backup-run` saves a cluster's swarm table to a volume or an S3
// bucket and, once that backup is complete, deletes the oldest ones. `restore-run` populates a replica's
// volume from a backup. Both call `skep ctl snapshot`, which implements the file format.
//
// Retention goes by cluster ID, because an empty cluster can replace a lost one under the same name.

import { spawn } from 'node:child_process'
import { mkdirSync, readdirSync, renameSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { readBackupClusterId } from '@skep/runtime/backup-signature.ts'
import { FAILURE, OK } from '@skep/runtime/exit-codes.ts'
import { type Bucket, openBucket } from './bucket.ts'
import { parseFlags } from './flags.ts'

const SKEP_CLI_PATH = fileURLToPath(new URL('../../skep.ts', import.meta.url))
/** The kubelet reads the container's termination message from this file. */
const TERMINATION_LOG_PATH = '/dev/termination-log'
const BACKUP_FILE_EXTENSION = '.skep'
const BACKUP_NAME_PATTERN = /-\d{8}T\d{6}Z\.skep$/
const MAX_NAMES_IN_MESSAGE = 5
/** With these flags, `--folder` holds the file only during the transfer. */
const S3_FLAGS = {
  's3-url': { type: 'string' },
  's3-endpoint': { type: 'string' },
  's3-secret': { type: 'string', default: '' },
} as const

/** Returns a file name that sorts by time, such as `demo-20261121T140501Z.skep`. */
export function backupFileName(stem: string, nowMs: number): string {
  return `${stem}-${new Date(nowMs).toISOString().slice(0, 19).replaceAll(/[-:]/g, '')}Z${BACKUP_FILE_EXTENSION}`
}

/** Returns the names that `backupFileName` gives for `stem`, newest first. Null matches every stem. */
export function backupsNewestFirst(names: readonly string[], stem: string | null): string[] {
  return names
    .filter((name) => BACKUP_NAME_PATTERN.test(name))
    .filter((name) => stem === null || stemOf(name) === stem)
    .sort((a, b) => (timestampSuffixOf(a) < timestampSuffixOf(b) ? 1 : -1))
}

function stemOf(name: string): string {
  return name.replace(BACKUP_NAME_PATTERN, '')
}

function timestampSuffixOf(name: string): string {
  return name.slice(-'20261121T140501Z.skep'.length)
}

export function runBackupJob(args: string[]): Promise<number> {
  const values = parseFlags('backup-run', args, ['folder', 'cluster', 'network-key-file', 'replica'], {
    keep: { type: 'string', default: '7' },
    replica: { type: 'string', multiple: true },
    'control-port': { type: 'string', default: '8169' },
    ca: { type: 'string' },
    'with-credentials': { type: 'boolean' },
    ...S3_FLAGS,
    namespace: { type: 'string', default: 'default' },
    name: { type: 'string', default: 'backup' },
  })
  const { folder, cluster, 'control-port': port, 'network-key-file': key } = values
  const flags = ['--control-port', port, '--network-key-file', key]
  if (values.ca !== undefined) flags.push('--ca', values.ca)
  if (values['with-credentials']) flags.push('--with-credentials')
  return reportOutcome(async () => {
    const bucket = await bucketOf(values)
    const startMs = Date.now()
    mkdirSync(folder, { recursive: true })
    const part = join(folder, `.${backupFileName(cluster, startMs)}.part`)
    await saveFromAnyReplica(part, values.replica, flags)
    const bytes = statSync(part).size
    const clusterId = await readBackupClusterId(part)
    if (clusterId === undefined) throw new Error(`cannot read the cluster ID in ${part}`)
    // Any number of clusters and TrackerBackups can share a folder of a bucket.
    const stem = bucket ? `${values.namespace}.${cluster}.${clusterId}/${values.name}` : cluster
    const file = backupFileName(stem, startMs)
    // The backup gets its name only when it is complete.
    if (bucket) await bucket.upload(part, file)
    else renameSync(part, join(folder, file))
    try {
      const names = await (bucket?.list(`${dirname(stem)}/`, BACKUP_NAME_PATTERN) ??
        backupsOfCluster(folder, clusterId))
      // The new backup stays even if a wrong clock has given others later times.
      const others = backupsNewestFirst(names, stem).filter((name) => name !== file)
      const keep = Math.max(1, Number(values.keep) || 1)
      for (const name of others.slice(keep - 1)) {
        if (bucket) await bucket.delete(name)
        else rmSync(join(folder, name), { force: true })
        process.stdout.write(`deleted ${name}: keeping the newest ${keep}\n`)
      }
      return { file, bytes }
    } catch (error) {
      // A failed Job would be repeated, and add more backups that it cannot delete.
      return { file, bytes, retentionError: (error as Error).message }
    }
  })
}

async function saveFromAnyReplica(
  path: string,
  hosts: readonly string[],
  flags: readonly string[],
): Promise<void> {
  let failure = ''
  for (const host of hosts) {
    const args = ['ctl', 'snapshot', 'save', path, '--control-host', host, ...flags]
    const { code, lastLine } = await runSkepSubcommand(args)
    if (code === OK) return
    rmSync(path, { force: true })
    failure = lastLine
  }
  throw new Error(`backup failed on every replica: ${failure}`)
}

async function backupsOfCluster(folder: string, clusterId: string): Promise<string[]> {
  const names: string[] = []
  for (const name of backupsNewestFirst(readdirSync(folder), null))
    if ((await readBackupClusterId(join(folder, name))) === clusterId) names.push(name)
  return names
}

/** Restores a backup into a table with the capacity of `SKEP_MEMORY`, or else of the backup. */
export function runRestoreJob(args: string[]): Promise<number> {
  const values = parseFlags('restore-run', args, ['folder', 'data-dir', 'name', 'replica-address'], {
    file: { type: 'string' },
    ...S3_FLAGS,
  })
  const { folder, 'data-dir': dataDir, name, 'replica-address': address } = values
  const memberArgs = ['--data-dir', dataDir, '--name', name, '--replica-address', address]
  if (process.env.SKEP_MEMORY) memberArgs.push('--memory', process.env.SKEP_MEMORY)
  return reportOutcome(async () => {
    const bucket = await bucketOf(values)
    const file =
      values.file ?? newestBackupOf((await bucket?.list('', BACKUP_NAME_PATTERN)) ?? readdirSync(folder))
    if (file === undefined) throw new Error(`no backup found in ${values['s3-url'] ?? 'the backup volume'}`)
    const path = join(folder, bucket ? 'download.skep' : file)
    await bucket?.download(file, path)
    const { code, lastLine } = await runSkepSubcommand(['ctl', 'snapshot', 'restore', path, ...memberArgs])
    if (code !== OK) throw new Error(lastLine)
    return { file }
  })
}

/**
 * Returns the newest backup among the names. Throws if they are of several clusters or TrackerBackups,
 * because the newest could then be empty or lack the credentials.
 */
function newestBackupOf(names: readonly string[]): string | undefined {
  const byStem = Map.groupBy(backupsNewestFirst(names, null), stemOf)
  const newest = Array.from(byStem.values(), ([first]) => first)
  if (newest.length > 1)
    throw new Error(
      `found backups of ${newest.length} clusters or TrackerBackups, so set spec.restoreFrom.file; their newest include ${newest.slice(0, MAX_NAMES_IN_MESSAGE).join(', ')}`,
    )
  return newest[0]
}

async function bucketOf(flags: {
  's3-url'?: string
  's3-endpoint'?: string
  's3-secret': string
}): Promise<Bucket | null> {
  return flags['s3-url'] ? await openBucket(flags['s3-url'], flags['s3-secret'], flags['s3-endpoint']) : null
}

/** Makes the result or the error of `job` the termination message, and returns the exit code. */
async function reportOutcome(job: () => Promise<object>): Promise<number> {
  try {
    writeTerminationMessage(JSON.stringify(await job()))
    return OK
  } catch (error) {
    writeTerminationMessage((error as Error).message)
    return FAILURE
  }
}

/** Runs a skep subcommand, echoes its output, and returns its exit code and the last line of its output. */
function runSkepSubcommand(args: readonly string[]): Promise<{ code: number; lastLine: string }> {
  return new Promise((resolve, reject) => {
    const child = spawn(process.execPath, [SKEP_CLI_PATH, ...args], { stdio: ['ignore', 'pipe', 'pipe'] })
    let text = ''
    for (const stream of [child.stdout, child.stderr])
      stream.on('data', (chunk: Buffer) => {
        text = (text + chunk).slice(-4096)
        process.stdout.write(chunk)
      })
    child.on('error', reject)
    child.on('close', (code) => resolve({ code: code ?? FAILURE, lastLine: text.trim().split('\n').at(-1)! }))
  })
}

function writeTerminationMessage(text: string): void {
  process.stdout.write(`${text}\n`)
  try {
    writeFileSync(TERMINATION_LOG_PATH, text)
  } catch {
    // Ignore the error: the Kubernetes termination log may not be writable outside a pod.
  }
}
