// Entry point of the replica thread, the only thread that writes the swarm table. It opens the log,
// bootstraps or joins a cluster, and runs the member. On a Raft panic, a corrupt log or a bug, it reports the
// error and exits, which ends the process.

import { randomBytes } from 'node:crypto'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { parentPort, workerData } from 'node:worker_threads'
import { loadCore, RaftPanic } from '@skep/raft'
import { NO_PERMISSION, TEMPORARY } from '@skep/runtime/exit-codes.ts'
import { collectGarbageAfterStartup } from '@skep/runtime/startup/collect-garbage.ts'
import { IncarnationRejected } from '../replica/directory/incarnations.ts'
import { InjectedDiskDelay, withDiskDelay } from '../replica/log/disk-delay.ts'
import { levelDbDisk } from '../replica/log/leveldb.ts'
import {
  LogDamaged,
  LogFormatUnsupported,
  LogLocked,
  type LogStore,
  LogWriteFailed,
} from '../replica/log/log.ts'
import { openLog } from '../replica/log/store.ts'
import { DataDirectoryTooNewError, type Identity } from '../replica/membership/bootstrap/decide.ts'
import {
  Bootstrap,
  BootstrapError,
  BootstrapStopped,
  initialDirectory,
} from '../replica/membership/bootstrap/flow.ts'
import { NetworkKeys } from '../replica/transport/psk.ts'
import type { BootstrapRecord } from '../swarm/entries/entry.ts'
import { ClusterVersionUnsupported, MAX_CLUSTER_VERSION } from '../swarm/table/cluster-version.ts'
import { allocateTableBuffers, type TableLimits, tableLimitsForMemory } from '../swarm/table/layout.ts'
import { type DataDirError, toDataDirError } from './data-dir.ts'
import { runMainLoop } from './main-loop.ts'
import type { ReplicaCommand, ReplicaFailureKind, ReplicaOptions, ReplicaThreadEvent } from './messages.ts'
import { Network } from './network.ts'
import { createRestoreStep } from './restore.ts'

const options = workerData as ReplicaOptions
const mainThreadPort = parentPort!
const emitToMainThread = (event: ReplicaThreadEvent): void => mainThreadPort.postMessage(event)

/** Memory limit of the Raft core (Go compiled to WebAssembly), at which it collects garbage. */
const RAFT_CORE_MEMORY_LIMIT_BYTES = 32 * 1024 * 1024

const main = async (): Promise<void> => {
  try {
    writeFileSync('/proc/thread-self/comm', 'replica')
  } catch {
    // Thread naming works only on Linux and is optional.
  }
  mainThreadPort.on('message', handleStopOrUpdateCommand)
  const diskDelayInjector = new InjectedDiskDelay()
  const log = await openLog(withDiskDelay(levelDbDisk(join(options.dataDir, 'replica')), diskDelayInjector))
  throwIfStopped()
  const { identity, network } = await establishIdentity(log)
  const core = await loadCore({ memoryLimitBytes: RAFT_CORE_MEMORY_LIMIT_BYTES })
  core.warmUp()
  collectGarbageAfterStartup()
  throwIfStopped()
  const swarmTableBuffers = allocateTableBuffers(
    (identity.bootstrapRecord as BootstrapRecord).limits,
    process.arch === 'x64',
  )
  const startDirectory = initialDirectory(identity)
  await runMainLoop(
    {
      options,
      emitToMainThread,
      log,
      diskDelayInjector,
      core,
      identity,
      startDirectory,
      swarmTableBuffers,
      network,
    },
    mainThreadPort,
  )
}

const networkKeys = new NetworkKeys(options.cluster?.networkKeys ?? [])

/** The current addresses from `--peers-file`, or null if there is no such file. */
let seedAddresses = options.cluster?.seedAddresses ?? null

/** Aborted by a stop command during startup. The current step ends and the remaining ones are skipped. */
const startupAbort = new AbortController()
const handleStopOrUpdateCommand = (command: ReplicaCommand): void => {
  if (command.kind === 'stop') startupAbort.abort()
  if (command.kind === 'keys') networkKeys.replace(command.keys)
  if (command.kind === 'seedAddresses') seedAddresses = command.seedAddresses
}
const throwIfStopped = (): void => {
  if (startupAbort.signal.aborted) throw new BootstrapStopped('the replica was stopped during startup')
}

/**
 * Returns this replica's identity and network. The identity is read from the log, or agreed with the other
 * replicas and persisted first.
 */
const establishIdentity = async (log: LogStore): Promise<{ identity: Identity; network: Network | null }> => {
  const { cluster } = options
  let network: Network | null = null
  const bootstrap = new Bootstrap({
    log,
    name: options.name,
    address: cluster?.address ?? '',
    initialMembers: cluster?.initialMembers ?? [],
    joinAddresses: cluster?.joinAddresses ?? null,
    seedAddresses: () => seedAddresses,
    joinsAsPermanentLearner: cluster?.learner ?? false,
    ...(typeof options.id === 'number' ? { number: options.id } : {}),
    sendQuery: (address, query) => network!.queryReplicaAt(address, query),
    randomUint32: () => randomBytes(4).readInt32LE(),
    maxClusterVersion: MAX_CLUSTER_VERSION,
    createBootstrapRecord: newBootstrapRecord,
    findIncompatibility: (record) =>
      findShardMismatch(record as BootstrapRecord) ?? findCapacityError((record as BootstrapRecord).limits),
    restore: options.restoreFrom
      ? createRestoreStep(options.restoreFrom, options, log, findCapacityError, (message) =>
          emitToMainThread({ kind: 'warning', message }),
        )
      : null,
    pause: (ms) => new Promise((resolve) => setTimeout(resolve, ms)),
    onStatusMessage: (message) => emitToMainThread({ kind: 'note', message }),
  })
  if (cluster !== undefined && cluster !== null) {
    network = new Network(
      cluster,
      networkKeys,
      options.name,
      MAX_CLUSTER_VERSION,
      (query) => bootstrap.handleQuery(query),
      () => seedAddresses ?? [],
    )
    await network.transport.listen()
  }
  startupAbort.signal.addEventListener('abort', () => bootstrap.stop())
  const identity = await bootstrap.run()
  emitToMainThread({ kind: 'note', message: '' })
  return { identity, network }
}

const newBootstrapRecord = (clusterId: string, clusterVersion: number): BootstrapRecord => {
  const words = new Int32Array(new Uint8Array(randomBytes(24)).buffer)
  return {
    clusterId,
    hashKey: [...words.subarray(2)],
    idKey: [words[0]!, words[1]!],
    limits: tableLimitsForMemory(options.memoryBytes, options.peerDetails),
    settings: options.bootstrapSettings,
    clusterVersion,
    ...(ownShard === 0 ? {} : { shard: ownShard }),
  }
}

const ownShard = options.cluster?.shard ?? 0

/** Returns an error message if the cluster was bootstrapped as another shard than `--shard`, or null. */
const findShardMismatch = ({ shard = 0 }: BootstrapRecord): string | null =>
  shard === ownShard
    ? null
    : `this cluster is shard ${shard}, but --shard is ${ownShard}: use --shard ${shard}, or start a new cluster in an empty data directory`

/**
 * Returns an error message if `--memory` is too small for the cluster's bootstrap limits, or null. All
 * members apply the same entries, so all need that capacity.
 */
const findCapacityError = (required: TableLimits): string | null => {
  const available = tableLimitsForMemory(options.memoryBytes, required.details)
  for (const name of ['torrents', 'pages4', 'pages6'] as const)
    if (available[name] < required[name])
      return (
        `this cluster was bootstrapped with capacity for ${required.torrents} torrents and ${required.pages4 * 64} IPv4 peers; ` +
        `--memory ${Math.floor(options.memoryBytes / 2 ** 20)}MiB is too small: use at least the value from bootstrap`
      )
  return null
}

const dataDirError = (error: unknown): DataDirError =>
  toDataDirError(options.dataDir, join(options.dataDir, 'replica'), error)

const failureKindOf = (error: unknown): ReplicaFailureKind => {
  if (error instanceof LogDamaged) return 'damaged'
  if (error instanceof LogLocked) return 'locked'
  if (error instanceof LogFormatUnsupported) return 'format'
  if (error instanceof BootstrapStopped) return 'stopped'
  if (
    error instanceof BootstrapError ||
    error instanceof DataDirectoryTooNewError ||
    error instanceof ClusterVersionUnsupported
  )
    return 'refused'
  if (error instanceof IncarnationRejected) return 'copy'
  if (error instanceof RaftPanic) return 'panic'
  const { code, syscall } = error as NodeJS.ErrnoException
  if (syscall === 'listen' || syscall === 'getaddrinfo') return 'port'
  if (!(error instanceof LogWriteFailed) && typeof code !== 'string') return 'bug'
  const { exitCode } = dataDirError(error)
  return exitCode === TEMPORARY ? 'full' : exitCode === NO_PERMISSION ? 'forbidden' : 'disk'
}

const reportFailure = (error: unknown): void => {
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
