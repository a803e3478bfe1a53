// The main thread's handle to the replica thread: starts it, sends it commands and stops it. The thread is
// never restarted. If it exits, `whenFailed` gives the reason and the process must exit too.

import { Worker } from 'node:worker_threads'
import { COPY, INTERNAL, IO, NO_PERMISSION, OK, TEMPORARY, UNAVAILABLE, USAGE } from '@skep/cli/exit-codes.ts'
import { residentMemoryRanges } from '../../swarm/snapshot/snapshot.ts'
import type { StoreBuffers } from '../../swarm/table/layout.ts'
import { Store } from '../../swarm/table/store.ts'
import { SharedReplicaState } from '../../threads/state.ts'
import type { ProposalOutcome } from '../batches/proposals.ts'
import type { MembershipReply } from '../membership/controller.ts'
import type { MembershipRequest } from '../membership/requests.ts'
import type { InjectedNetworkFault } from '../transport/frames/types.ts'
import type {
  ClusterEventForDisplay,
  InjectedReplicaFault,
  ReplicaCommand,
  ReplicaCommandWithoutId,
  ReplicaFailureKind,
  ReplicaOptions,
  ReplicaStatus,
  ReplicaThreadEvent,
  ResponseByCommandKind,
} from './common/messages.ts'

/**
 * Young generation limit of the replica thread. Its allocations are short-lived, and V8's default would let
 * up to 48 MiB of garbage accumulate.
 */
const V8_YOUNG_GENERATION_MIB = 6

export type OpenReplicaOptions = ReplicaOptions & {
  /**
   * Receives progress messages, such as what startup is waiting for. '' means that it is no longer waiting.
   */
  readonly onStatusMessage?: (message: string) => void
  /** Receives warnings for the log. */
  readonly onWarning?: (message: string) => void
  /** Source of network key updates. */
  readonly networkKeyUpdates?: { subscribe(take: (keys: readonly string[]) => void): void }
  /** Source of updates to the addresses in the peers file. */
  readonly seedAddressUpdates?: { subscribe(take: (addresses: readonly string[]) => void): void } | null
  /** Aborts a startup that is still waiting for other replicas. */
  readonly signal?: AbortSignal
}

export interface ReplicaHandle {
  readonly swarmTableBuffers: StoreBuffers
  status(): Promise<ReplicaStatus>
  /**
   * Proposes a single Raft log entry, such as new settings or access lists. 'unknown' means that it timed
   * out and may still commit.
   */
  propose(entry: Uint8Array): Promise<ProposalOutcome>
  /**
   * Publishes a torrent (see swarm/table/publications.ts). The record is batched with the front ends'
   * changes.
   */
  publishTorrent(record: Int32Array): Promise<ResponseByCommandKind['publish']>
  /** Takes a snapshot. Resolves with its index once it is on disk and the log is compacted. */
  takeSnapshot(): Promise<number>
  /**
   * Adds, promotes, demotes or removes a member, or transfers leadership. Succeeds only on the leader. The
   * reply includes a human-readable message.
   */
  changeMembership(request: MembershipRequest): Promise<MembershipReply>
  /** Returns the cluster events after event number `since`, oldest first. The last 1,000 are kept. */
  clusterEventsAfter(since: number): Promise<readonly ClusterEventForDisplay[]>
  /** Adds an audit event. With `replicate`, it is replicated to the event logs of all members. */
  recordAuditEvent(detail: string, replicate: boolean): void
  /**
   * Injects a network fault between this replica and `member`, or clears it if `fault` is null. Returns false
   * if the member is unknown or fault injection is disabled.
   */
  injectNetworkFault(member: number, fault: InjectedNetworkFault | null): Promise<boolean>
  /** Injects a fault into this replica. Returns false if fault injection is disabled. */
  injectLocalFault(fault: InjectedReplicaFault): Promise<boolean>
  /**
   * Starts or cancels draining. A draining replica keeps serving, but avoids leadership if another member can
   * lead. Resolves with a human-readable result.
   */
  setDraining(on: boolean): Promise<string>
  /**
   * Takes a snapshot and streams it in chunks as a backup file, without secrets other than the requested
   * credentials.
   */
  startBackup(
    includeCredentials?: boolean,
  ): Promise<{ readonly totalBytes: number; readonly chunks: AsyncGenerator<Uint8Array> }>
  /** Returns the reason why this replica was removed from the cluster, or '' while it is a member. */
  removalReason(): string
  /**
   * Returns the reason why another member rejects this process as a stale or duplicate copy, or '' if none
   * does.
   */
  copyRejectionReason(): string
  /**
   * Stops the replica after committing the changes that the front ends have queued. With `purge`, also
   * deletes the log.
   */
  stop(options: { readonly purge: boolean }): Promise<void>
  /** Resolves when the replica first becomes able to serve announces. */
  readonly whenFirstServing: Promise<void>
  /** Resolves if the thread exits without having been stopped. */
  readonly whenFailed: Promise<ReplicaFailed>
}

const EXIT_CODE_BY_FAILURE_KIND: Record<ReplicaFailureKind, number> = {
  damaged: IO,
  locked: IO,
  format: IO,
  disk: IO,
  full: TEMPORARY,
  forbidden: NO_PERMISSION,
  refused: USAGE,
  copy: COPY,
  stopped: OK,
  port: UNAVAILABLE,
  panic: INTERNAL,
  bug: INTERNAL,
}

/** The reason why the replica failed to start or exited, with the matching process exit code. */
export class ReplicaFailed extends Error {
  override readonly name = 'ReplicaFailed'
  readonly kind: ReplicaFailureKind
  readonly exitCode: number
  constructor(kind: ReplicaFailureKind, message: string, stack?: string) {
    super(message)
    this.kind = kind
    this.exitCode = EXIT_CODE_BY_FAILURE_KIND[kind]
    if (stack !== undefined && (kind === 'bug' || kind === 'panic')) this.stack = stack
  }
}

type PendingCommand = { readonly resolve: (value: never) => void; readonly reject: (error: Error) => void }

/**
 * Starts the replica thread. Resolves when its swarm table is readable, which may be before there is a
 * leader. Rejects with ReplicaFailed.
 */
export const openReplica = ({
  onStatusMessage,
  onWarning,
  networkKeyUpdates,
  seedAddressUpdates,
  signal,
  ...options
}: OpenReplicaOptions): Promise<ReplicaHandle> => {
  const worker = new Worker(new URL('./thread.ts', import.meta.url), {
    name: 'replica',
    workerData: options,
    transferList: [options.webSocketRelayPort, options.shardFrontEnds?.channelPort].filter(
      (port) => port !== undefined,
    ),
    resourceLimits: { maxYoungGenerationSizeMb: V8_YOUNG_GENERATION_MIB },
  })
  const control = new SharedReplicaState(options.servingStateBuffer)
  const pending = new Map<number, PendingCommand>()
  let count = 0
  let stopping = false
  let failure: ReplicaFailed | null = null
  const lastMessageByKind = new Map<ReplicaThreadEvent['kind'], string>()
  const failed = createDeferred<ReplicaFailed>()
  const serving = createDeferred<void>()
  const opened = createDeferred<ReplicaHandle>()
  const ended = createDeferred<void>()
  const send: SendCommand = (command) =>
    new Promise((resolve, reject) => {
      if (failure !== null) return reject(failure)
      count++
      pending.set(count, { resolve, reject })
      worker.postMessage({ ...command, commandId: count })
    })
  const handle = (swarmTableBuffers: StoreBuffers): ReplicaHandle => ({
    swarmTableBuffers,
    whenFirstServing: serving.promise,
    whenFailed: failed.promise,
    ...createCommandMethods(send, control),
    removalReason: () => lastMessageByKind.get('removed') ?? '',
    copyRejectionReason: () => lastMessageByKind.get('incarnationRejected') ?? '',
    stop: async ({ purge }) => {
      stopping = true
      control.unblockReplicaThread()
      if (failure === null) await send({ kind: 'stop', purge })
      await ended.promise
    },
  })
  const post = (command: ReplicaCommand): void => worker.postMessage(command)
  const stopEarly = (): void => post({ kind: 'stop', commandId: 0, purge: false })
  const fail = (error: ReplicaFailed): void => {
    failure ??=
      signal?.aborted === true
        ? new ReplicaFailed('stopped', 'the replica was stopped during startup')
        : error
    for (const { reject } of pending.values()) reject(failure)
    pending.clear()
    opened.reject(failure)
    if (!stopping) failed.resolve(failure)
  }
  worker.on('message', (event: ReplicaThreadEvent) => {
    if (event.kind === 'open' && signal?.aborted === true) stopEarly()
    else if (event.kind === 'open') opened.resolve(handle(event.store))
    else if (event.kind === 'serving') serving.resolve()
    else if (event.kind === 'warning') onWarning?.(event.message)
    else if (event.kind === 'note' || event.kind === 'removed' || event.kind === 'incarnationRejected') {
      lastMessageByKind.set(event.kind, event.message)
      onStatusMessage?.(event.message)
    } else if (event.kind === 'failed') fail(new ReplicaFailed(event.failureKind, event.message, event.stack))
    else if (event.kind === 'response') pending.get(event.commandId)?.resolve(event.value as never)
    else pending.get(event.commandId)?.reject(new Error(event.message))
    if (event.kind === 'response' || event.kind === 'error') pending.delete(event.commandId)
  })
  signal?.addEventListener('abort', stopEarly)
  networkKeyUpdates?.subscribe((now) => post({ kind: 'keys', commandId: 0, keys: now }))
  seedAddressUpdates?.subscribe((now) => post({ kind: 'seedAddresses', commandId: 0, seedAddresses: now }))
  worker.on('error', (error: Error) => fail(new ReplicaFailed('bug', error.message, error.stack)))
  worker.on('exit', (code) => {
    if (code !== OK || !stopping)
      fail(new ReplicaFailed('bug', `the replica thread exited unexpectedly (exit code ${code})`))
    ended.resolve()
  })
  return opened.promise.then((replica) => keepSwarmTableInHugePages(replica, ended.promise))
}

/** Returns the handle's methods that each send one command to the replica thread. */
const createCommandMethods = (
  send: SendCommand,
  control: SharedReplicaState,
): Omit<
  ReplicaHandle,
  'swarmTableBuffers' | 'whenFirstServing' | 'whenFailed' | 'removalReason' | 'copyRejectionReason' | 'stop'
> => ({
  status: () => send({ kind: 'status' }),
  propose: (entry) => send({ kind: 'propose', entry }),
  publishTorrent: (publicationRecord) => send({ kind: 'publish', publicationRecord }),
  takeSnapshot: () => send({ kind: 'snapshot' }),
  changeMembership: (request) => send({ kind: 'members', request }),
  clusterEventsAfter: (afterEventNumber) => send({ kind: 'events', afterEventNumber }),
  recordAuditEvent: (detail, replicateToAllMembers) =>
    void send({ kind: 'note', detail, replicateToAllMembers }).catch(() => {}),
  injectNetworkFault: (member, fault) => send({ kind: 'fault', member, fault }),
  injectLocalFault: (fault) => {
    control.unblockReplicaThread()
    return send({ kind: 'localFault', fault })
  },
  setDraining: (isDraining) => send({ kind: 'drain', isDraining }),
  startBackup: (includeCredentials = false) => streamBackup(send, includeCredentials),
})

/** Keeps the used parts of the swarm table in huge pages, if available, until the replica ends. */
async function keepSwarmTableInHugePages(
  replica: ReplicaHandle,
  ended: Promise<void>,
): Promise<ReplicaHandle> {
  const native = await import('../../native/huge-pages.ts').catch(() => null)
  const store = new Store(replica.swarmTableBuffers)
  if (native !== null) void ended.then(native.keepInHugePages(() => residentMemoryRanges(store)))
  return replica
}

type SendCommand = <K extends keyof ResponseByCommandKind>(
  command: Extract<ReplicaCommandWithoutId, { kind: K }>,
) => Promise<ResponseByCommandKind[K]>

async function streamBackup(
  send: SendCommand,
  includeCredentials: boolean,
): ReturnType<ReplicaHandle['startBackup']> {
  const { id, totalBytes } = await send({ kind: 'backup', includeCredentials })
  const piece = () => send({ kind: 'backupChunk', id })
  return {
    totalBytes,
    chunks: pullBackupChunks(piece, () => void send({ kind: 'endBackup', id }).catch(() => {})),
  }
}

/** Yields backup chunks on demand, without read-ahead. A slow reader delays only its own backup. */
async function* pullBackupChunks(
  next: () => Promise<Uint8Array | null>,
  end: () => void,
): AsyncGenerator<Uint8Array> {
  try {
    for (let piece = await next(); piece !== null; piece = await next()) yield piece
  } finally {
    end()
  }
}

const createDeferred = <T>(): {
  promise: Promise<T>
  resolve: (value: T) => void
  reject: (error: Error) => void
} => {
  const resolvers = Promise.withResolvers<T>()
  // Avoid an unhandled rejection if the promise is rejected before anything awaits it.
  resolvers.promise.catch(() => {})
  return resolvers
}
