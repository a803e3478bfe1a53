// The main thread's handle to the replica thread: starts it, sends it commands and stops it. The thread is
// never restarted. If it exits, `failed` gives the reason and the process must exit too.

import { Worker } from 'node:worker_threads'
import { COPY, INTERNAL, IO, NO_PERMISSION, OK, TEMPORARY, UNAVAILABLE, USAGE } from '@skep/cli/exit-codes.ts'
import { filledParts } from '../../swarm/snapshot/snapshot.ts'
import type { StoreBuffers } from '../../swarm/table/layout.ts'
import { Store } from '../../swarm/table/store.ts'
import { Control } from '../../threads/state.ts'
import type { Outcome } from '../batches/proposals.ts'
import type { MembershipReply } from '../membership/controller.ts'
import type { MembershipRequest } from '../membership/requests.ts'
import type { Pem } from '../transport/auth/certificates.ts'
import type { Fault } from '../transport/frames/types.ts'
import type {
  DisplayEvent,
  FailureKind,
  LocalFault,
  ReplicaCommandBody,
  ReplicaOptions,
  ReplicaResponses,
  ReplicaStatus,
  ReplicaThreadEvent,
} from './common/messages.ts'

/**
 * Young generation limit of the replica thread. Its allocations are short-lived, and V8's default would let
 * up to 48 MiB of garbage accumulate.
 */
const YOUNG_GENERATION_MIB = 6

export type OpenOptions = ReplicaOptions & {
  /**
   * Receives progress messages, such as what startup is waiting for. '' means that it is no longer waiting.
   */
  readonly onStatus?: (message: string) => void
  /** Source of network key updates. */
  readonly keys?: { subscribe(take: (keys: readonly string[]) => void): void }
  /** Source of updates to the addresses in the peers file. */
  readonly seedAddresses?: { subscribe(take: (addresses: readonly string[]) => void): void } | null
  /** Source of replica certificate updates. */
  readonly certificates?: { subscribe(take: (pem: Pem) => void): void } | null
  /** Aborts a startup that is still waiting for other replicas. */
  readonly signal?: AbortSignal
}

export interface ReplicaHandle {
  readonly store: StoreBuffers
  status(): Promise<ReplicaStatus>
  /**
   * Proposes a log entry outside the batches, such as settings or access lists. 'unknown' means that it timed
   * out and may still commit.
   */
  propose(entry: Uint8Array): Promise<Outcome>
  /**
   * Publishes a torrent (see swarm/table/publications.ts). The record is batched with the front ends'
   * changes.
   */
  publish(record: Int32Array): Promise<ReplicaResponses['publish']>
  /** Takes a snapshot. Resolves with its index once it is on disk and the log is compacted. */
  snapshot(): Promise<number>
  /**
   * Adds, promotes, demotes or removes a member, or transfers leadership. Succeeds only on the leader. The
   * reply includes a human-readable message.
   */
  members(request: MembershipRequest): Promise<MembershipReply>
  /** Returns the events after number `since`, oldest first. The last 1,000 are kept. */
  events(since: number): Promise<readonly DisplayEvent[]>
  /** Adds an audit event. With `replicate`, it is replicated to the event logs of all members. */
  note(detail: string, replicate: boolean): void
  /**
   * Injects a network fault between this replica and `member`, or clears it if `fault` is null. Returns false
   * if the member is unknown or fault injection is disabled.
   */
  fault(member: number, fault: Fault | null): Promise<boolean>
  /** Injects a fault into this replica. Returns false if fault injection is disabled. */
  injectLocalFault(fault: LocalFault): Promise<boolean>
  /**
   * Starts or cancels draining. A draining replica keeps serving, but avoids leadership if another member can
   * lead. Resolves with a human-readable result.
   */
  drain(on: boolean): Promise<string>
  /** Takes a snapshot and streams it in chunks as a backup file, with the secret keys removed. */
  backup(): Promise<{ readonly totalBytes: number; readonly chunks: AsyncGenerator<Uint8Array> }>
  /** Returns the reason why this replica was removed from the cluster, or '' while it is a member. */
  removed(): string
  /**
   * Returns the reason why another member rejects this process as a stale or duplicate copy, or '' if none
   * does.
   */
  incarnationRejected(): string
  /**
   * Stops the replica after committing the changes that the front ends have queued. With `purge`, also
   * deletes the log.
   */
  stop(options: { readonly purge: boolean }): Promise<void>
  /** Resolves when the replica first becomes able to serve announces. */
  readonly serving: Promise<void>
  /** Resolves if the thread exits without having been stopped. */
  readonly failed: Promise<ReplicaFailed>
}

const EXIT_CODES: Record<FailureKind, number> = {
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
  readonly kind: FailureKind
  readonly exitCode: number
  constructor(kind: FailureKind, message: string, stack?: string) {
    super(message)
    this.kind = kind
    this.exitCode = EXIT_CODES[kind]
    if (stack !== undefined && (kind === 'bug' || kind === 'panic')) this.stack = stack
  }
}

type PendingCommand = { readonly resolve: (value: never) => void; readonly reject: (error: Error) => void }

/**
 * Starts the replica thread. Resolves when its swarm table is readable, which may be before there is a
 * leader. Rejects with ReplicaFailed.
 */
export const openReplica = ({
  onStatus,
  keys,
  seedAddresses,
  certificates,
  signal,
  ...options
}: OpenOptions): Promise<ReplicaHandle> => {
  const worker = new Worker(new URL('./thread.ts', import.meta.url), {
    name: 'replica',
    workerData: options,
    transferList: options.relays ? [options.relays] : [],
    resourceLimits: { maxYoungGenerationSizeMb: YOUNG_GENERATION_MIB },
  })
  const control = new Control(options.control)
  const pending = new Map<number, PendingCommand>()
  let count = 0
  let stopping = false
  let failure: ReplicaFailed | null = null
  const lastMessages = { note: '', removed: '', incarnationRejected: '' }
  const failed = createDeferred<ReplicaFailed>()
  const serving = createDeferred<void>()
  const opened = createDeferred<ReplicaHandle>()
  const ended = createDeferred<void>()
  const send: SendCommand = (command) =>
    new Promise((resolve, reject) => {
      if (failure !== null) return reject(failure)
      count++
      pending.set(count, { resolve, reject })
      worker.postMessage({ ...command, number: count })
    })
  const handle = (store: StoreBuffers): ReplicaHandle => ({
    store,
    serving: serving.promise,
    failed: failed.promise,
    ...commandMethods(send, control),
    removed: () => lastMessages.removed,
    incarnationRejected: () => lastMessages.incarnationRejected,
    stop: async ({ purge }) => {
      stopping = true
      control.resume()
      if (failure === null) await send({ kind: 'stop', purge })
      await ended.promise
    },
  })
  const stopEarly = (): void => worker.postMessage({ kind: 'stop', number: 0, purge: false })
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
    else if (event.kind === 'note' || event.kind === 'removed' || event.kind === 'incarnationRejected') {
      lastMessages[event.kind] = event.message
      onStatus?.(event.message)
    } else if (event.kind === 'failed') fail(new ReplicaFailed(event.failure, event.message, event.stack))
    else if (event.kind === 'response') pending.get(event.number)?.resolve(event.value as never)
    else pending.get(event.number)?.reject(new Error(event.message))
    if (event.kind === 'response' || event.kind === 'error') pending.delete(event.number)
  })
  signal?.addEventListener('abort', stopEarly)
  keys?.subscribe((now) => worker.postMessage({ kind: 'keys', number: 0, keys: now }))
  seedAddresses?.subscribe((now) =>
    worker.postMessage({ kind: 'seedAddresses', number: 0, seedAddresses: now }),
  )
  certificates?.subscribe((now) => worker.postMessage({ kind: 'certificates', number: 0, pem: now }))
  worker.on('error', (error: Error) => fail(new ReplicaFailed('bug', error.message, error.stack)))
  worker.on('exit', (code) => {
    if (code !== OK || !stopping)
      fail(new ReplicaFailed('bug', `the replica thread exited unexpectedly (exit code ${code})`))
    ended.resolve()
  })
  return opened.promise.then((replica) => moveToHugePages(replica, ended.promise))
}

/** Returns the handle's methods that each send one command to the replica thread. */
const commandMethods = (
  send: SendCommand,
  control: Control,
): Omit<ReplicaHandle, 'store' | 'serving' | 'failed' | 'removed' | 'incarnationRejected' | 'stop'> => ({
  status: () => send({ kind: 'status' }),
  propose: (entry) => send({ kind: 'propose', entry }),
  publish: (record) => send({ kind: 'publish', record }),
  snapshot: () => send({ kind: 'snapshot' }),
  members: (request) => send({ kind: 'members', request }),
  events: (since) => send({ kind: 'events', since }),
  note: (detail, replicate) => void send({ kind: 'note', detail, replicate }).catch(() => {}),
  fault: (member, fault) => send({ kind: 'fault', member, fault }),
  injectLocalFault: (fault) => {
    control.resume()
    return send({ kind: 'localFault', fault })
  },
  drain: (on) => send({ kind: 'drain', on }),
  backup: () => streamBackup(send),
})

/** Keeps the used parts of the swarm table in huge pages, if available, until the replica ends. */
async function moveToHugePages(replica: ReplicaHandle, ended: Promise<void>): Promise<ReplicaHandle> {
  const native = await import('../../native/huge-pages.ts').catch(() => null)
  const store = new Store(replica.store)
  if (native !== null) void ended.then(native.keepInHugePages(() => filledParts(store)))
  return replica
}

type SendCommand = <K extends keyof ReplicaResponses>(
  command: Extract<ReplicaCommandBody, { kind: K }>,
) => Promise<ReplicaResponses[K]>

async function streamBackup(send: SendCommand): ReturnType<ReplicaHandle['backup']> {
  const { id, totalBytes } = await send({ kind: 'backup' })
  const piece = () => send({ kind: 'backupChunk', id })
  return { totalBytes, chunks: chunksOf(piece, () => void send({ kind: 'endBackup', id }).catch(() => {})) }
}

/** Yields backup chunks on demand, without read-ahead. A slow reader delays only its own backup. */
async function* chunksOf(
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
  // Avoid an unhandled rejection if there is no listener yet.
  resolvers.promise.catch(() => {})
  return resolvers
}
