// Entry point of the replica thread, the only thread that writes the swarm table. It runs the replica on the
// real clock, disk and network. On a Raft panic, a corrupt log or a bug, it reports the error and exits,
// which ends the process.

import { randomBytes } from 'node:crypto'
import { existsSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { parentPort, workerData } from 'node:worker_threads'
import { loadCore, RaftPanic } from '@skep/raft'
import { errorMessageOf } from '@skep/runtime/error-message.ts'
import { NO_PERMISSION, TEMPORARY } from '@skep/runtime/exit-codes.ts'
import { KeptFiles } from '@skep/runtime/files/kept-files.ts'
import { startDirOf } from '@skep/runtime/instances.ts'
import { SAVED_ADDRESSES_FILE_NAME } from '../config/known-replicas.ts'
import { IncarnationRejected } from '../consensus/directory/incarnations.ts'
import { levelDbDisk } from '../consensus/log/leveldb.ts'
import { LogDamaged, LogFormatUnsupported, LogLocked, LogWriteFailed } from '../consensus/log/log.ts'
import { DataDirectoryTooNewError } from '../consensus/membership/bootstrap/decide.ts'
import { BootstrapError, BootstrapStopped, NameInUse } from '../consensus/membership/bootstrap/flow.ts'
import { queryReplica } from '../consensus/membership/bootstrap/probe.ts'
import { HostResolver } from '../consensus/transport/resolver.ts'
import { TcpTransport } from '../consensus/transport/tcp.ts'
import { MemoryTooSmall } from '../swarm/table/capacity.ts'
import { ClusterVersionUnsupported, MAX_CLUSTER_VERSION } from '../swarm/table/cluster-version.ts'
import { type DataDirError, SKEP_DATA_FILE_NAME_PATTERN, toDataDirError } from './data-dir.ts'
import { systemClock } from './host.ts'
import { createMainLoop } from './main-loop.ts'
import type { ReplicaFailureKind, ReplicaOptions, ReplicaThreadEvent } from './messages.ts'
import { startReplica } from './startup.ts'

const options = workerData as ReplicaOptions
const mainThreadPort = parentPort!

function emitToMainThread(event: ReplicaThreadEvent, transferred: ArrayBuffer[] = []): void {
  mainThreadPort.postMessage(event, transferred)
}

/** Memory limit of the Raft core (Go compiled to WebAssembly), near which it collects garbage more often. */
const RAFT_CORE_MEMORY_LIMIT_BYTES = 32 * 1024 * 1024

async function main(): Promise<void> {
  try {
    writeFileSync('/proc/thread-self/comm', 'replica')
  } catch {
    // Thread naming works only on Linux and is optional.
  }
  const warn = (message: string): void => emitToMainThread({ kind: 'warning', message })
  const beforeRewrite = keepFilesBesideLog()
  const resources = await startReplica(options, {
    clock: systemClock,
    disk: levelDbDisk(join(options.dataDir, 'replica'), { beforeRewrite, warn }),
    createTransport: (transportOptions) => new TcpTransport(transportOptions),
    queryReplica,
    resolver: new HostResolver({
      path: join(options.dataDir, SAVED_ADDRESSES_FILE_NAME),
      warn,
    }),
    randomBytes,
    loadCore: () => loadCore({ memoryLimitBytes: RAFT_CORE_MEMORY_LIMIT_BYTES }),
    maxClusterVersion: MAX_CLUSTER_VERSION,
    emitToMainThread,
    onCommand: (listener) => mainThreadPort.on('message', listener),
  })
  resources.core.warmUp()
  await (await createMainLoop(resources)).run()
  mainThreadPort.close()
}

function dataDirError(error: unknown): DataDirError {
  return toDataDirError(options.dataDir, join(options.dataDir, 'replica'), error)
}

/** Returns a function that puts back the files beside the log. */
function keepFilesBesideLog(): () => void {
  // The replicas of `skep start` share the network key in its directory.
  const dirs = [...new Set([startDirOf(options), options.dataDir])]
  const kept = dirs.map((dir) => ({ dir, files: new KeptFiles(dir, SKEP_DATA_FILE_NAME_PATTERN) }))
  let keyCopy: string | undefined
  return () => {
    for (const { dir, files } of kept)
      try {
        files.putBack()
      } catch (cause) {
        if (!files.has('network.key') || existsSync(join(dir, 'network.key'))) throw cause
        // Nothing can be created in a deleted bind mount, and a backup needs the key.
        keyCopy ??= files.copyToTempDir('network.key')
        throw new Error(`${errorMessageOf(cause)}; skep ctl needs --network-key-file=${keyCopy}`, { cause })
      }
  }
}

function failureKindOf(error: unknown): ReplicaFailureKind {
  if (error instanceof LogDamaged) return 'damaged'
  if (error instanceof LogLocked) return 'locked'
  if (error instanceof LogFormatUnsupported) return 'format'
  if (error instanceof BootstrapStopped) return 'stopped'
  // With this exit code, systemd does not restart the replica, and the operator may replace its volume.
  if (error instanceof IncarnationRejected || error instanceof NameInUse) return 'copy'
  if (
    error instanceof BootstrapError ||
    error instanceof DataDirectoryTooNewError ||
    error instanceof MemoryTooSmall ||
    error instanceof ClusterVersionUnsupported
  )
    return 'refused'
  if (error instanceof RaftPanic) return 'panic'
  const { code, syscall } = error as NodeJS.ErrnoException
  if (syscall === 'listen' || syscall === 'getaddrinfo') return 'port'
  if (!(error instanceof LogWriteFailed) && typeof code !== 'string') return 'bug'
  const { exitCode } = dataDirError(error)
  return exitCode === TEMPORARY ? 'full' : exitCode === NO_PERMISSION ? 'forbidden' : 'disk'
}

function reportFailure(error: unknown): void {
  const { message: originalMessage, stack } = error instanceof Error ? error : new Error(String(error))
  const failureKind = failureKindOf(error)
  const message =
    failureKind === 'full' || failureKind === 'forbidden' ? dataDirError(error).message : originalMessage
  emitToMainThread({ kind: 'failed', failureKind, message, ...(stack === undefined ? {} : { stack }) })
  mainThreadPort.close()
  // Let the failure message reach the main thread, then exit so that nothing else runs on inconsistent state.
  setImmediate(() => process.exit(1))
}

process.on('uncaughtException', reportFailure)
process.on('unhandledRejection', reportFailure)
main().catch(reportFailure)
