// Dispatches commands from the main thread to the replica's components, and tags each response with the
// command's number.

import { PUBLICATIONS_MIN_VERSION } from '../../swarm/table/publications.ts'
import { monotonicMs } from '../../threads/state.ts'
import type { BackupStreams } from './backup.ts'
import { recordAuditEvent } from './changes/audit.ts'
import type { DisplayEvent, LocalFault, ReplicaCommand, ReplicaResponses } from './common/messages.ts'
import { DEFAULT_COMMIT_TIMEOUT_MS, type ReplicaComponents } from './components.ts'
import { drain } from './drain.ts'
import type { ReplicaShutdown } from './shutdown.ts'
import { type LoopState, statusOf } from './status.ts'

export type CommandHandlerOptions = {
  readonly parts: ReplicaComponents
  readonly backups: BackupStreams
  readonly shutdown: ReplicaShutdown
  readonly loopState: () => LoopState
}

/** Returns the command handler. The response to a stop is sent at the end of shutdown (see shutdown.ts). */
export function createCommandHandler(options: CommandHandlerOptions): (command: ReplicaCommand) => void {
  const { emit } = options.parts
  return (command) => {
    // thread.ts handles updates of keys, addresses and certificates, because they can arrive before there is
    // a member.
    if (command.kind === 'keys' || command.kind === 'seedAddresses' || command.kind === 'certificates') return
    if (command.kind === 'stop') return options.shutdown.begin(command)
    const { number } = command
    // Send synchronous results immediately, before any other work runs.
    const result = executeCommand(options, command)
    const respond = (value: unknown): void => emit({ kind: 'response', number, value })
    if (!(result instanceof Promise)) respond(result)
    else result.then(respond, (error: Error) => emit({ kind: 'error', number, message: error.message }))
  }
}

type CommandResult = ReplicaResponses[keyof ReplicaResponses]

function executeCommand(
  o: CommandHandlerOptions,
  command: Exclude<ReplicaCommand, { kind: 'stop' | 'keys' | 'seedAddresses' | 'certificates' }>,
): CommandResult | Promise<CommandResult> {
  const { parts, backups } = o
  switch (command.kind) {
    case 'status':
      return statusOf(parts, o.loopState())
    case 'snapshot':
      return takeSnapshotNow(parts)
    case 'propose':
      return proposeEntry(o, command.entry)
    case 'publish':
      return publishTorrent(o, command.record)
    case 'members':
      return parts.controller.request(command.request)
    case 'events':
      return listDisplayEvents(parts, command.since)
    case 'note':
      return recordAuditEvent(
        parts.member,
        command.detail,
        command.replicate ? (entry) => proposeEntry(o, entry) : null,
      )
    case 'fault':
      return parts.network?.injectFault(command.member, command.fault) ?? false
    case 'localFault':
      return injectLocalFault(parts, command.fault)
    case 'drain':
      return drain(parts, command.on)
    case 'backup':
      return backups.begin()
    case 'backupChunk':
      return backups.next(command.id)
    case 'endBackup':
      backups.end(command.id)
      return undefined
  }
}

/** Injects a fault into this replica. A pause is deferred so that the response is sent first. */
function injectLocalFault({ options, control, diskDelay }: ReplicaComponents, fault: LocalFault): boolean {
  if (options.cluster?.allowFaults !== true) return false
  if (fault.kind === 'slow disk') diskDelay.begin(fault.delayMs, fault.forMs)
  else if (fault.forMs > 0) setImmediate(() => control.pause(fault.forMs))
  return true
}

/** Returns the events after `since`, with monotonic times converted to wall-clock times for display. */
function listDisplayEvents({ member, roster }: ReplicaComponents, since: number): readonly DisplayEvent[] {
  const offsetMs = Date.now() - monotonicMs()
  return member.events.eventsAfter(since).map(({ atMs, ...e }) => ({
    ...e,
    at: new Date(atMs + offsetMs).toISOString(),
    name: e.member === 0 ? '' : roster.nameOf(e.member),
    memberNumber: e.member === 0 ? 0 : roster.numberOf(e.member),
  }))
}

async function proposeEntry(
  { parts, shutdown }: CommandHandlerOptions,
  entry: Uint8Array,
): Promise<ReplicaResponses['propose']> {
  const { log, member, options } = parts
  if (log.failed !== null || member.rejectingChanges || shutdown.isStarted) return 'refused'
  const { promise, resolve } = Promise.withResolvers<'unknown'>()
  const timeout = setTimeout(() => resolve('unknown'), options.requestTimeoutMs ?? DEFAULT_COMMIT_TIMEOUT_MS)
  const outcome = await Promise.race([member.propose(entry), promise])
  clearTimeout(timeout)
  return outcome
}

async function publishTorrent(
  { parts, shutdown }: CommandHandlerOptions,
  record: Int32Array,
): Promise<ReplicaResponses['publish']> {
  const { feed, log, member, store } = parts
  if (store.clusterVersion < PUBLICATIONS_MIN_VERSION) return 'early'
  if (log.failed !== null || member.rejectingChanges || shutdown.isStarted) return 'refused'
  return await feed.publications.add(record, monotonicMs())
}

async function takeSnapshotNow({ member, log }: ReplicaComponents): Promise<number> {
  const { replica } = member
  await replica.snapshots.take(replica.applied, replica.confState)
  return log.snapshot!.index
}
