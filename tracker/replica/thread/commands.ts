// Dispatches commands from the main thread to the replica's components, and tags each response with the
// command's ID.

import { isConfigEntry } from '../../swarm/entries/entry.ts'
import { monotonicMs } from '../../threads/state.ts'
import type { BackupStreams } from './backup.ts'
import { recordAuditEvent } from './changes/audit.ts'
import type {
  ClusterEventForDisplay,
  InjectedReplicaFault,
  ReplicaCommand,
  ResponseByCommandKind,
} from './common/messages.ts'
import { DEFAULT_COMMIT_TIMEOUT_MS, type ReplicaComponents } from './components.ts'
import { startOrCancelDrain } from './drain.ts'
import type { ReplicaShutdown } from './shutdown.ts'
import { collectReplicaStatus, type MainLoopState } from './status.ts'

export type CommandHandlerOptions = {
  readonly components: ReplicaComponents
  readonly backups: BackupStreams
  readonly shutdown: ReplicaShutdown
  readonly getMainLoopState: () => MainLoopState
}

/** Returns the command handler. The response to a stop is sent at the end of shutdown (see shutdown.ts). */
export function createCommandHandler(options: CommandHandlerOptions): (command: ReplicaCommand) => void {
  const { emitToMainThread } = options.components
  return (command) => {
    // thread.ts handles updates of keys and addresses, because they can arrive before there is a member.
    if (command.kind === 'keys' || command.kind === 'seedAddresses') return
    if (command.kind === 'stop') return options.shutdown.beginShutdown(command)
    const { commandId } = command
    // If the command finishes synchronously, respond at once, before any other work runs.
    const result = executeCommand(options, command)
    const respond = (value: unknown): void => emitToMainThread({ kind: 'response', commandId, value })
    if (!(result instanceof Promise)) respond(result)
    else
      result.then(respond, (error: Error) =>
        emitToMainThread({ kind: 'error', commandId, message: error.message }),
      )
  }
}

type CommandResult = ResponseByCommandKind[keyof ResponseByCommandKind]

function executeCommand(
  o: CommandHandlerOptions,
  command: Exclude<ReplicaCommand, { kind: 'stop' | 'keys' | 'seedAddresses' }>,
): CommandResult | Promise<CommandResult> {
  const { components, backups } = o
  switch (command.kind) {
    case 'status':
      return collectReplicaStatus(components, o.getMainLoopState())
    case 'snapshot':
      return takeSnapshotNow(components)
    case 'propose':
      // Only shard 0 changes the configuration. The other shards copy it.
      return isConfigEntry(command.entry) && (components.options.cluster?.shard ?? 0) !== 0
        ? 'refused'
        : proposeEntry(o, command.entry)
    case 'publish':
      return publishTorrent(o, command.publicationRecord)
    case 'members':
      return components.membershipController.handleRequest(command.request)
    case 'events':
      return listDisplayEvents(components, command.afterEventNumber)
    case 'note':
      return recordAuditEvent(
        components.member,
        command.detail,
        command.replicateToAllMembers ? (entry) => proposeEntry(o, entry) : null,
      )
    case 'fault':
      return components.network?.injectFault(command.member, command.fault) ?? false
    case 'localFault':
      return injectLocalFault(components, command.fault)
    case 'drain':
      return startOrCancelDrain(components, command.isDraining)
    case 'backup':
      return backups.startBackup(command.includeCredentials)
    case 'backupChunk':
      return backups.readNextChunk(command.id)
    case 'endBackup':
      backups.endBackup(command.id)
      return undefined
  }
}

/** Injects a slow disk or a thread pause. The pause starts only after the command's response is sent. */
function injectLocalFault(
  { options, sharedReplicaState, diskDelayInjector }: ReplicaComponents,
  fault: InjectedReplicaFault,
): boolean {
  if ((options.cluster?.allowFaultInjection ?? options.allowFaults) !== true) return false
  if (fault.kind === 'slow disk') diskDelayInjector.startDelayingWrites(fault.delayMs, fault.durationMs)
  else if (fault.durationMs > 0) setImmediate(() => sharedReplicaState.blockReplicaThread(fault.durationMs))
  return true
}

/** Returns the cluster events after event number `since`, with wall-clock times for display. */
function listDisplayEvents(
  { member, roster }: ReplicaComponents,
  since: number,
): readonly ClusterEventForDisplay[] {
  const offsetMs = Date.now() - monotonicMs()
  return member.events.eventsAfterNumber(since).map(({ atMs, ...e }) => ({
    ...e,
    at: new Date(atMs + offsetMs).toISOString(),
    name: e.member === 0 ? '' : roster.nameOf(e.member),
    memberNumber: e.member === 0 ? 0 : roster.shortIdOf(e.member),
  }))
}

export async function proposeEntry(
  { components, shutdown }: Pick<CommandHandlerOptions, 'components' | 'shutdown'>,
  entry: Uint8Array,
): Promise<ResponseByCommandKind['propose']> {
  const { log, member, options } = components
  if (log.writeFailure !== null || member.lacksWritableMajority || shutdown.isShuttingDown) return 'refused'
  const { promise, resolve } = Promise.withResolvers<'unknown'>()
  const timeout = setTimeout(() => resolve('unknown'), options.requestTimeoutMs ?? DEFAULT_COMMIT_TIMEOUT_MS)
  const outcome = await Promise.race([member.propose(entry), promise])
  clearTimeout(timeout)
  return outcome
}

async function publishTorrent(
  { components, shutdown }: CommandHandlerOptions,
  record: Int32Array,
): Promise<ResponseByCommandKind['publish']> {
  const { changeFeed, log, member } = components
  if (log.writeFailure !== null || member.lacksWritableMajority || shutdown.isShuttingDown) return 'refused'
  return await changeFeed.publicationQueue.enqueuePublication(record, monotonicMs())
}

async function takeSnapshotNow({ member, log }: ReplicaComponents): Promise<number> {
  const { replica } = member
  await replica.snapshots.takeSnapshot(replica.appliedIndex, replica.confState)
  return log.snapshot!.index
}
