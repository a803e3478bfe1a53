// Dispatches commands from the main thread to the replica's components, and tags each response with the
// command's ID.

import type { ProposalOutcome } from '../consensus/batches/proposals.ts'
import type { MembershipRequest } from '../consensus/membership/requests.ts'
import type { InjectedNetworkFault } from '../consensus/transport/frames/types.ts'
import { isConfigEntry } from '../swarm/entries/entry.ts'
import type { BackupStreams } from './backup.ts'
import type { ReplicaComponents } from './components.ts'
import { startOrCancelDrain } from './drain.ts'
import type { BackupRequest, InjectedReplicaFault, ReplicaCommand } from './messages.ts'
import type { ReplicaShutdown } from './shutdown.ts'
import { collectReplicaStatus, isServingOrWaiting, type MainLoopState } from './status.ts'
import type { MemberReport } from './status-report.ts'

export type ReplicaCommands = ReturnType<typeof createCommands>

/** Returns the functions that the main thread calls through its `ReplicaHandle`. */
export function createCommands(
  components: ReplicaComponents,
  backups: BackupStreams,
  shutdown: ReplicaShutdown,
  loopState: MainLoopState,
) {
  const { options, log, member, changeFeed, membershipController, network } = components
  const propose = (entry: Uint8Array) => proposeEntry(components, shutdown, entry)
  return {
    status: () => collectReplicaStatus(components, loopState),
    /**
     * Proposes a single Raft log entry, such as new settings or access lists. 'unknown' means that it timed
     * out and may still commit.
     */
    propose: (entry: Uint8Array) =>
      // Only shard 0 changes the configuration. The other shards copy it.
      isConfigEntry(entry) && (options.cluster?.shard ?? 0) !== 0 ? ('refused' as const) : propose(entry),
    /**
     * Publishes a torrent (see swarm/table/publications.ts). The record is batched with the front ends'
     * changes.
     */
    publishTorrent: async (record: Int32Array) =>
      refusesChanges(components, shutdown)
        ? 'refused'
        : changeFeed.publicationQueue.enqueue(record, components.clock.now()),
    /** Takes a snapshot. Resolves with its index once it is on disk and the log is compacted. */
    async takeSnapshot() {
      await member.readyLoop.takeSnapshot()
      return log.snapshot!.index
    },
    /**
     * Adds, promotes, demotes or removes a member, or transfers leadership. Succeeds only on the leader. The
     * reply includes a human-readable message.
     */
    changeMembership: (request: MembershipRequest) => membershipController.handleRequest(request),
    /** Returns the cluster events after event number `since`, oldest first. The last 1,000 are kept. */
    clusterEventsAfter: (since: number) => listDisplayEvents(components, since),
    /** Adds the event that a call was denied for lack of a role. */
    recordDeniedCall: (detail: string) =>
      member.events.add(components.clock.now(), 'audit', member.term, 0, detail),
    /** Adds the event that another member has become unreachable, or reachable again. */
    recordReachability: (id: number, isReachable: boolean) =>
      member.events.add(
        components.clock.now(),
        isReachable ? 'reachable again' : 'unreachable',
        member.term,
        id,
      ),
    /**
     * Injects a network fault between this replica and `member`, or clears it if `fault` is null. Returns
     * false if the member is unknown or fault injection is disabled.
     */
    injectNetworkFault: (member: number, fault: InjectedNetworkFault | null) =>
      network?.injectFault(member, fault) ?? false,
    /** Injects a fault into this replica. Returns false if fault injection is disabled. */
    injectLocalFault: (fault: InjectedReplicaFault) => injectLocalFault(components, fault),
    /**
     * Starts or cancels draining. A draining replica keeps serving, but avoids leadership if another member
     * can lead. Resolves with a human-readable result.
     */
    setDraining: (on: boolean) => startOrCancelDrain(components, on),
    /** Tells the other members now whether this one serves, and its ports with the next report. */
    reportServing: (ports: MemberReport['ports']) => {
      components.statusReports.ports = ports
      const nowMs = components.clock.now()
      components.statusReports.send(nowMs, false, isServingOrWaiting(components, nowMs))
    },
    /** Sets the fault that this member reports, and tells the others now, because its loop may be blocked. */
    reportFault: (fault: string) => {
      components.statusReports.fault = fault
      components.statusReports.send(components.clock.now(), true)
    },
    // Async, so that an error becomes the response and does not end the thread.
    startBackup: async (request: BackupRequest) => backups.startBackup(request),
    readBackupChunk: (id: string) => backups.readNextChunk(id),
    endBackup: (id: string) => backups.endBackup(id),
  }
}

/** Runs a command and sends its response. Bytes take their buffer along, which saves two copies. */
export function runCommand(
  { emitToMainThread }: ReplicaComponents,
  commands: ReplicaCommands,
  { name, args, commandId }: Extract<ReplicaCommand, { kind: 'call' }>,
): void {
  const result: unknown = Reflect.apply(commands[name as keyof ReplicaCommands], commands, args)
  const respond = (value: unknown): void =>
    emitToMainThread(
      { kind: 'response', commandId, value },
      value instanceof Uint8Array ? [value.buffer as ArrayBuffer] : [],
    )
  // If the command finishes synchronously, respond at once, before any other work runs.
  if (!(result instanceof Promise)) respond(result)
  else
    result.then(respond, (error: Error) =>
      emitToMainThread({ kind: 'error', commandId, message: error.message }),
    )
}

export async function proposeEntry(
  components: ReplicaComponents,
  shutdown: ReplicaShutdown,
  entry: Uint8Array,
): Promise<ProposalOutcome> {
  const { member, clock } = components
  if (refusesChanges(components, shutdown)) return 'refused'
  const { promise, resolve } = Promise.withResolvers<'unknown'>()
  const timeout = clock.setTimeout(() => resolve('unknown'), components.requestTimeoutMs)
  const outcome = await Promise.race([member.propose(entry), promise])
  clock.clearTimeout(timeout)
  return outcome
}

function refusesChanges({ log, member }: ReplicaComponents, shutdown: ReplicaShutdown): boolean {
  return log.writeFailure !== null || member.lacksWritableMajority || shutdown.isShuttingDown
}

/** Injects a slow disk or a thread pause. The pause starts only after the command's response is sent. */
function injectLocalFault(
  { options, servingState, diskDelayInjector }: ReplicaComponents,
  fault: InjectedReplicaFault,
): boolean {
  if ((options.cluster?.allowFaults ?? options.allowFaults) !== true) return false
  if (fault.kind === 'slow disk') diskDelayInjector.startDelayingWrites(fault.delayMs, fault.durationMs)
  else if (fault.durationMs > 0) setImmediate(() => servingState.blockReplicaThread(fault.durationMs))
  return true
}

/** Returns the cluster events after event number `since`, with wall-clock times for display. */
function listDisplayEvents({ clock, member, roster }: ReplicaComponents, since: number) {
  const offsetMs = Date.now() - clock.now()
  return member.events.eventsAfterNumber(since).map(({ atMs, ...e }) => ({
    ...e,
    at: new Date(atMs + offsetMs).toISOString(),
    name: e.member === 0 ? '' : roster.nameOf(e.member),
    memberNumber: e.member === 0 ? 0 : roster.shortIdOf(e.member),
  }))
}
