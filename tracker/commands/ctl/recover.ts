// Implements `skep ctl recover`, which turns one survivor's data directory into a single-member cluster after
// a permanent loss of quorum. The replica must be stopped, because the log is locked by one process. Nothing
// is changed without `--force`.

import { randomInt } from 'node:crypto'
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { loadCore } from '@skep/raft'
import { ExitError } from '@skep/runtime/command.ts'
import { errorMessageOf } from '@skep/runtime/error-message.ts'
import { FAILURE, IO, OK } from '@skep/runtime/exit-codes.ts'
import { openLog } from '../../consensus/log/store.ts'
import { recoverAsSoleMember } from '../../consensus/membership/recover.ts'
import { returnFilesToOwnerAtExit } from '../../replica-thread/data-dir.ts'
import { recoveryEntry } from '../../swarm/slots/commands.ts'
import { MAX_CLUSTER_VERSION } from '../../swarm/table/cluster-version.ts'
import type { CtlContext, CtlSubcommand } from './subcommand.ts'

export const RECOVER_COMMANDS: readonly CtlSubcommand[] = [
  {
    name: 'recover',
    summary: 'Rebuild the cluster from one stopped replica after a permanent loss of quorum.',
    options: [['--force', 'Perform the recovery. Without this flag, only report what would be lost.']],
    configKeys: ['dataDir'],
    isOffline: () => true,
    run: runRecover,
  },
]

/** Memory limit of the Raft core while it replays the log. */
const RAFT_CORE_MEMORY_LIMIT_BYTES = 64 * 1024 * 1024

/** Prints what a recovery would lose and, with `--force`, performs it. */
async function runRecover({ config, options, json, print, printResult }: CtlContext): Promise<number> {
  const { dataDir } = config
  const force = options.force === true
  const folder = join(dataDir, 'replica')
  if (!existsSync(folder))
    throw new ExitError(
      `${dataDir} contains no replica data; set --data-dir to a replica's directory, such as skep-data/r0`,
    )
  returnFilesToOwnerAtExit(dataDir)
  try {
    const { levelDbDisk } = await import('../../consensus/log/leveldb.ts')
    const log = await openLog(levelDbDisk(folder))
    try {
      const report = await recoverAsSoleMember(
        log,
        await loadCore({ memoryLimitBytes: RAFT_CORE_MEMORY_LIMIT_BYTES }),
        force,
        MAX_CLUSTER_VERSION,
        recoveryEntry(randomInt(2 ** 31), Date.now()),
      )
      printResult(report, report.messages)
      if (report.error !== null) return FAILURE
      if (!json && report.done) print('Recovery complete. Start the replica with its usual options.')
      else if (!json && report.removed.length > 0)
        print('Nothing was changed. To perform the recovery, run skep ctl recover --force.')
      return OK
    } finally {
      await log.close()
    }
  } catch (error) {
    throw new ExitError(`${dataDir}: ${errorMessageOf(error)}`, IO)
  }
}
