// Entry point of the replica thread, the only thread that writes the swarm table. It opens the log,
// bootstraps or joins a cluster, and runs the member. On a Raft panic, a corrupt log or a bug, it reports the
// error and exits, which ends the process.

import { randomBytes } from 'node:crypto'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { parentPort, workerData } from 'node:worker_threads'
import { NO_PERMISSION, TEMPORARY } from '@skep/cli/exit-codes.ts'
import { loadCore, RaftPanic } from '@skep/raft'
import { type DataDirError, describeDataDirError } from '../../admin/keys/data-dir.ts'
import type { BootstrapRecord } from '../../swarm/entries/entry.ts'
import { ClusterVersionUnsupported, MAX_CLUSTER_VERSION } from '../../swarm/table/cluster-version.ts'
import { allocate, type Limits, limitsFor } from '../../swarm/table/layout.ts'
import { IncarnationRejected } from '../directory/incarnations.ts'
import { DiskDelay, withDiskDelay } from '../log/disk-delay.ts'
import { levelDisk } from '../log/leveldb.ts'
import { LogDamaged, LogFormatUnsupported, LogLocked, type LogStore, LogWriteFailed } from '../log/log.ts'
import { openLog } from '../log/store.ts'
import { type Identity, IdentityTooNew } from '../membership/bootstrap/decide.ts'
import {
  Bootstrap,
  BootstrapError,
  BootstrapStopped,
  initialDirectory,
} from '../membership/bootstrap/flow.ts'
import { pskOf } from '../transport/auth/psk.ts'
import type { Certificates } from '../transport/auth/security.ts'
import { createRestoreStep } from './changes/restore.ts'
import type {
  ClusterOptions,
  FailureKind,
  ReplicaCommand,
  ReplicaOptions,
  ReplicaThreadEvent,
} from './common/messages.ts'
import { Network } from './common/network.ts'
import { runMember } from './main-loop.ts'

const options = workerData as ReplicaOptions
const port = parentPort!
const emit = (event: ReplicaThreadEvent): void => port.postMessage(event)

/** Memory limit of the Raft core, at which Go collects garbage. The core caches 4 MiB of the log. */
const RAFT_CORE_MEMORY_BYTES = 32 * 1024 * 1024

const main = async (): Promise<void> => {
  try {
    writeFileSync('/proc/thread-self/comm', 'replica')
  } catch {
    // Thread naming works only on Linux and is optional.
  }
  port.on('message', handleEarlyCommand)
  const diskDelay = new DiskDelay()
  const log = await openLog(withDiskDelay(levelDisk(join(options.dataDir, 'replica')), diskDelay), {
    group: 0,
    allowUnsyncedWrites: options.fsync === 'interval',
  })
  throwIfStopped()
  const { identity, network } = await establishIdentity(log)
  const core = await loadCore({ memoryLimitBytes: RAFT_CORE_MEMORY_BYTES, touch: true })
  core.warmUp()
  throwIfStopped()
  const buffers = allocate((identity.birth as BootstrapRecord).limits, process.arch === 'x64')
  const directory = initialDirectory(identity)
  await runMember({ options, emit, log, diskDelay, core, identity, directory, buffers, network }, port)
}

/** The active network keys. */
let networkKeys = (options.cluster?.networkKeys ?? []).map(pskOf)

/** The active replica certificate and trusted CAs. */
let pem = options.cluster?.certificates?.pem

/** The current addresses from `--peers-file`, or null if there is no such file. */
let seedAddresses = options.cluster?.seedAddresses ?? null

/** Aborted by a stop command during startup. The current step ends and the remaining ones are skipped. */
const stopController = new AbortController()
const handleEarlyCommand = (command: ReplicaCommand): void => {
  if (command.kind === 'stop') stopController.abort()
  if (command.kind === 'keys') networkKeys = command.keys.map(pskOf)
  if (command.kind === 'certificates') pem = command.pem
  if (command.kind === 'seedAddresses') seedAddresses = command.seedAddresses
}
const throwIfStopped = (): void => {
  if (stopController.signal.aborted) throw new BootstrapStopped('the replica was stopped during startup')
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
    join: cluster?.join ?? null,
    seedAddresses: () => seedAddresses,
    learner: cluster?.learner ?? false,
    ...(typeof options.id === 'number' ? { number: options.id } : {}),
    query: (address, query) => network!.query(address, query),
    randomWord: () => randomBytes(4).readInt32LE(),
    maxClusterVersion: MAX_CLUSTER_VERSION,
    createBootstrapRecord: newBootstrapRecord,
    checkCompatibility: (record) => capacityError((record as BootstrapRecord).limits),
    restore: options.restoreFrom ? createRestoreStep(options.restoreFrom, options, log, capacityError) : null,
    pause: (ms) => new Promise((resolve) => setTimeout(resolve, ms)),
    onStatus: (message) => emit({ kind: 'note', message }),
  })
  if (cluster !== undefined && cluster !== null) {
    network = new Network(
      cluster,
      { keys: () => networkKeys, certificates: certificatesOf(cluster) },
      options.name,
      MAX_CLUSTER_VERSION,
      (query) => bootstrap.handleQuery(query),
      () => seedAddresses ?? [],
    )
    await network.transport.listen()
  }
  stopController.signal.addEventListener('abort', () => bootstrap.stop())
  const identity = await bootstrap.run()
  emit({ kind: 'note', message: '' })
  return { identity, network }
}

const certificatesOf = ({ certificates, replicaPort }: ClusterOptions): Certificates | null => {
  if (certificates == null) return null
  const { port, required } = certificates
  return { pem: () => pem!, port, portOffset: port - replicaPort, required }
}

const newBootstrapRecord = (clusterId: string, clusterVersion: number): BootstrapRecord => {
  const words = new Int32Array(new Uint8Array(randomBytes(28)).buffer)
  return {
    clusterId,
    hashSeed: words[0]!,
    ...(clusterVersion < 2 ? {} : { hashKey: [words[3]!, words[4]!, words[5]!, words[6]!] }),
    idKey: [words[1]!, words[2]!],
    limits: limitsFor(options.memoryBytes, options.peerDetails),
    settings: options.bootstrapSettings,
    level: clusterVersion,
  }
}

/**
 * Returns an error message if `--memory` is too small for the cluster's bootstrap limits, or null. All
 * members apply the same entries, so all need that capacity.
 */
const capacityError = (required: Limits): string | null => {
  const available = limitsFor(options.memoryBytes, required.details, required.publications !== undefined)
  for (const name of ['torrents', 'pages4', 'pages6'] as const)
    if (available[name] < required[name])
      return (
        `this cluster was bootstrapped with capacity for ${required.torrents} torrents and ${required.pages4 * 64} IPv4 peers; ` +
        `--memory ${Math.floor(options.memoryBytes / 2 ** 20)}MiB is too small: use at least the value from bootstrap`
      )
  return null
}

const dataDirError = (error: unknown): DataDirError =>
  describeDataDirError(options.dataDir, join(options.dataDir, 'replica'), error)

const failureKindOf = (error: unknown): FailureKind => {
  if (error instanceof LogDamaged) return 'damaged'
  if (error instanceof LogLocked) return 'locked'
  if (error instanceof LogFormatUnsupported) return 'format'
  if (error instanceof BootstrapStopped) return 'stopped'
  if (
    error instanceof BootstrapError ||
    error instanceof IdentityTooNew ||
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
  const failure = failureKindOf(error)
  const message =
    failure === 'full' || failure === 'forbidden' ? dataDirError(error).message : originalMessage
  emit({ kind: 'failed', failure, message, ...(stack === undefined ? {} : { stack }) })
  port.close()
  // Let the failure message reach the main thread, then exit so that nothing else runs on inconsistent state.
  setImmediate(() => process.exit(1))
}

process.on('uncaughtException', reportFailure)
process.on('unhandledRejection', reportFailure)
main().catch(reportFailure)
