// Commands that Jobs run on a backup volume. `backup-run` saves a cluster's swarm table to a file and, once
// that file is complete, deletes the oldest backups. `restore-run` populates a replica's volume from such a
// file. Both call `skep ctl snapshot`, which implements the file format.

import { spawn } from 'node:child_process'
import { mkdirSync, readdirSync, renameSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { withoutOtherBackupFormats } from '@skep/runtime/backup-signature.ts'
import { FAILURE, OK } from '@skep/runtime/exit-codes.ts'
import { parseFlags } from './flags.ts'

const SKEP_CLI_PATH = fileURLToPath(new URL('../../skep.ts', import.meta.url))
/** The kubelet reads the container's termination message from this file. */
const TERMINATION_LOG_PATH = '/dev/termination-log'
const BACKUP_FILE_EXTENSION = '.skep'

/** Returns a file name that sorts by time, such as `demo-20261121T140501Z.skep`. */
export function backupFileName(cluster: string, nowMs: number): string {
  return `${cluster}-${new Date(nowMs).toISOString().slice(0, 19).replaceAll(/[-:]/g, '')}Z${BACKUP_FILE_EXTENSION}`
}

/**
 * Returns the names of a cluster's complete backup files, newest first. If `cluster` is null, files of all
 * clusters match.
 */
export function backupsNewestFirst(names: readonly string[], cluster: string | null): string[] {
  return names
    .filter((name) => /-\d{8}T\d{6}Z\.skep$/.test(name))
    .filter((name) => cluster === null || name.slice(0, -'-20261121T140501Z.skep'.length) === cluster)
    .sort((a, b) => (timestampSuffixOf(a) < timestampSuffixOf(b) ? 1 : -1))
}

function timestampSuffixOf(name: string): string {
  return name.slice(-'20261121T140501Z.skep'.length)
}

export async function runBackupJob(args: string[]): Promise<number> {
  const values = parseFlags('backup-run', args, ['folder', 'cluster', 'network-key-file', 'replica'], {
    keep: { type: 'string', default: '7' },
    replica: { type: 'string', multiple: true },
    'control-port': { type: 'string', default: '8169' },
    ca: { type: 'string' },
    'with-credentials': { type: 'boolean' },
  })
  const { folder, cluster, replica, keep, 'control-port': port, 'network-key-file': key } = values
  const trust = values.ca === undefined ? [] : ['--ca', values.ca]
  const credentials = values['with-credentials'] === true ? ['--with-credentials'] : []
  mkdirSync(folder, { recursive: true })
  const name = backupFileName(cluster, Date.now())
  const part = join(folder, `.${name}.part`)
  let last = ''
  for (const host of replica) {
    const connectionArgs = [
      '--control-host',
      host,
      '--control-port',
      port,
      '--network-key-file',
      key,
      ...trust,
    ]
    const { code, lastLine } = await runSkepSubcommand([
      'ctl',
      'snapshot',
      'save',
      part,
      ...credentials,
      ...connectionArgs,
    ])
    if (code === OK) {
      const bytes = statSync(part).size
      // Give the file its final name only now, so that a partial download is never mistaken for a backup.
      renameSync(part, join(folder, name))
      await pruneBackups(folder, cluster, Math.max(1, Number(keep) || 1))
      writeTerminationMessage(JSON.stringify({ file: name, bytes }))
      return OK
    }
    rmSync(part, { force: true })
    last = lastLine
  }
  writeTerminationMessage(`backup failed on every replica: ${last}`)
  return FAILURE
}

async function pruneBackups(folder: string, cluster: string, keep: number): Promise<void> {
  const names = await withoutOtherBackupFormats(folder, backupsNewestFirst(readdirSync(folder), cluster))
  for (const name of names.slice(keep)) {
    rmSync(join(folder, name), { force: true })
    process.stdout.write(`deleted ${name}: keeping the newest ${keep}\n`)
  }
}

/** Restores a backup into a table with the capacity of `SKEP_MEMORY`, or else of the backup. */
export async function runRestoreJob(args: string[]): Promise<number> {
  const values = parseFlags('restore-run', args, ['folder', 'data-dir', 'name', 'replica-address'], {
    file: { type: 'string' },
  })
  const { folder, 'data-dir': dataDir, name, 'replica-address': address } = values
  const file = values.file ?? backupsNewestFirst(readdirSync(folder), null)[0]
  if (file === undefined) {
    writeTerminationMessage(`no *${BACKUP_FILE_EXTENSION} file found on the backup volume`)
    return FAILURE
  }
  const memberArgs = ['--data-dir', dataDir, '--name', name, '--replica-address', address]
  if (process.env.SKEP_MEMORY) memberArgs.push('--memory', process.env.SKEP_MEMORY)
  const { code, lastLine } = await runSkepSubcommand([
    'ctl',
    'snapshot',
    'restore',
    join(folder, file),
    ...memberArgs,
  ])
  writeTerminationMessage(code === OK ? JSON.stringify({ file }) : lastLine)
  return code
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
