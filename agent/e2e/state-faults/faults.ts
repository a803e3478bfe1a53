// Faults of the agent's state: those of its disk while the agent runs, and damage to its files between runs.

import { execFileSync } from 'node:child_process'
import * as fs from 'node:fs'
import { basename } from 'node:path'
import { DatabaseSync } from 'node:sqlite'
import { spawnProgram } from '@skep/testing/harness/processes.ts'
import type { Random } from '@skep/testing/sim/random.ts'
import type { Fixture } from './fixture.ts'

const SYNCS = 'fsync,fdatasync'
export const READS = 'read,pread64,preadv'
/** Delays a system call for longer than any test runs. The call continues when strace detaches. */
export const HOLD = 'delay_enter=1000s'
const PAGE_BYTES = 4096
/** The agent closes its database when it is idle, and each seed that becomes dormant postpones that. */
const EXTRA_LOCK_WAIT_MS = 120_000

export type Fault = { end(): unknown }

/** Each function starts a fault of the running agent's state. */
export const DISK_FAULTS = {
  'slow syncs': (f) => inject(f, SYNCS, HOLD),
  'failing syncs': (f) => inject(f, SYNCS, 'error=EIO'),
  'failing writes': (f) => inject(f, 'write,pwrite64,ftruncate', 'error=EIO'),
  'failing reads': (f) => inject(f, READS, 'error=EIO'),
  'intermittent errors': (f) => inject(f, `${READS},${SYNCS},pwrite64`, 'error=EIO:when=2+5'),
  'read-only files': makeImmutable,
  'full disk': fill,
  'read lock': (f) => lock(f, 'BEGIN; SELECT count(*) FROM state'),
  'write lock': (f) => lock(f, 'BEGIN EXCLUSIVE'),
} satisfies Record<string, (f: Fixture) => Fault | Promise<Fault>>

/** Returns the strace command that applies `effect` to system calls on `paths`, by default the database's. */
export function straceCommand(
  f: Fixture,
  calls: string,
  effect: string,
  paths?: readonly string[],
): string[] {
  const traced =
    paths ??
    ['', '-wal', '.spare', '.commit', '.copy', '.part', '.salvage'].map((suffix) => f.database + suffix)
  return [
    'strace',
    '-f',
    `--trace=${calls}`,
    `--inject=${calls}:${effect}`,
    ...traced.flatMap((path) => ['-P', path]),
  ]
}

/** Attaches strace to the agent. `whenHit` resolves once the agent has made one of the calls. */
export async function inject(f: Fixture, calls: string, effect: string, paths?: readonly string[]) {
  const strace = spawnProgram([...straceCommand(f, calls, effect, paths), `--attach=${f.agent.program.pid}`])
  const waitFor = (what: string, pattern: RegExp) =>
    f.wait(
      what,
      strace.waitFor(what, () => pattern.exec(strace.text()) ?? undefined),
    )
  const end = async (): Promise<void> => {
    // After SIGTERM, strace can wait forever for a thread of a killed agent.
    strace.child.kill('SIGKILL')
    await f.wait('strace exits', strace.ended)
  }
  f.cleanups.defer(end)
  await waitFor('attaching strace', /attached/)
  return { end, whenHit: () => waitFor(`a call of ${calls}`, /\w\(\d/) }
}

/** Reports an error to ext4, which then refuses all writes until it is unmounted. */
export function turnReadOnly({ disk }: Fixture): void {
  execFileSync('mount', ['-o', 'remount,errors=remount-ro', disk.path])
  const device = execFileSync('findmnt', ['-no', 'SOURCE', disk.path], { encoding: 'utf8' }).trim()
  fs.writeFileSync(`/sys/fs/ext4/${basename(device)}/trigger_fs_error`, 'test')
}

/** Unlike a read-only mount, this also applies to open files and can be undone while they are open. */
function makeImmutable({ dataDir }: Fixture): Fault {
  // The directory is first, so that no file disappears from it meanwhile.
  execFileSync('chattr', ['-R', '+i', dataDir])
  return { end: () => execFileSync('find', [dataDir, '-depth', '-exec', 'chattr', '-i', '{}', '+']) }
}

function fill(f: Fixture): Promise<Fault> {
  return f.until('filling the disk', () => {
    try {
      f.disk.fill()
      return { end: f.disk.free }
    } catch {
      // The agent has freed some space meanwhile.
      return undefined
    }
  })
}

/** Holds a transaction, as a backup program or the sqlite3 shell does, as soon as the agent allows it. */
function lock(f: Fixture, sql: string): Promise<Fault> {
  return f.until(
    'locking the database',
    () => {
      const sqlite = new DatabaseSync(f.database)
      try {
        sqlite.exec(sql)
        return { end: () => sqlite.close() }
      } catch {
        sqlite.close()
        return undefined
      }
    },
    EXTRA_LOCK_WAIT_MS,
  )
}

/** Flips a bit in the value of the row that `choose` picks, and returns its key. */
export function damageRow(database: string, random: Random, choose: (keys: string[]) => string): string {
  using sqlite = new DatabaseSync(database)
  const rows = sqlite.prepare('SELECT key, value FROM state WHERE length(value) > 0 ORDER BY key').all()
  const key = choose(rows.map((row) => row.key as string))
  const value = rows.find((row) => row.key === key)!.value as Uint8Array
  value[random.below(value.length)]! ^= 1 << random.below(8)
  sqlite.prepare('UPDATE state SET value = ? WHERE key = ?').run(value, key)
  return key
}

/** Flips a bit of a file, and says which. It prefers the headers of pages and used bytes to empty space. */
export function flipBit(path: string, random: Random): string {
  const bytes = fs.existsSync(path) ? fs.readFileSync(path) : Buffer.alloc(0)
  if (bytes.length === 0) return 'empty'
  const isCandidate = random.pick<(at: number) => boolean>([
    (at) => at % PAGE_BYTES < 32,
    (at) => bytes[at] !== 0,
    () => true,
  ])
  const [at, bit] = [random.pick([0, ...bytes.keys().filter(isCandidate)]), random.below(8)]
  bytes[at]! ^= 1 << bit
  fs.writeFileSync(path, bytes)
  return `flipped bit ${bit} of byte ${at}`
}

export function deleteFile(path: string): string {
  fs.rmSync(path, { force: true })
  return 'deleted'
}
