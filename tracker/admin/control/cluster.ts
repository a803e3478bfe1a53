// Implements the control API service, skep.cluster.v1.Cluster, on top of a replica. Transport and
// authentication are handled in server.ts.

import { create, type MessageInitShape } from '@bufbuild/protobuf'
import { Code, ConnectError, type ConnectRouter, type HandlerContext } from '@connectrpc/connect'
import { noteBufferGarbage } from '@skep/runtime/buffer-garbage.ts'
import { sleepUnlessAborted } from '@skep/runtime/concurrency.ts'
import {
  Cluster,
  ConfigurationOptionSchema,
  type HistoryResponseSchema,
  StatusResponseSchema,
} from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import type { HistoryPeriod } from '@skep/wire/tracker/history.ts'
import { fromSettingsMessage, toSettingsMessage } from '@skep/wire/tracker/setting-messages.ts'
import {
  type Configuration,
  listOverridableOptions,
  listSettings,
  storedValuesOf,
} from '../../config/effective.ts'
import type { OverridableConfig } from '../../config/overrides.ts'
import type { ReplicaHandle } from '../../replica-thread/handle.ts'
import type { BackupRequest } from '../../replica-thread/messages.ts'
import type { ShardAccounting } from '../../shard/api/accounting.ts'
import type { ShardAdmin } from '../../shard/api/admin.ts'
import type { CountSwarms } from '../../shard/api/affected-swarms.ts'
import { mayRejectPeers } from '../../swarm/queries/affected-swarms.ts'
import { type Caller, deniedMethodsOf } from '../auth/roles.ts'
import { accessHandlers } from './access-handlers.ts'
import { accountingHandlers } from './accounting.ts'
import { CALLER_CONTEXT_KEY } from './audit.ts'
import type { ClusterStateEditor } from './changes.ts'
import { credentialHandlers } from './credential-handlers.ts'
import { deleteSwarm } from './delete-swarm.ts'
import { clusterUrlsOf } from './endpoints.ts'
import { assertChangeSucceeded } from './errors.ts'
import type { Handlers } from './handlers.ts'
import { importCompletions } from './import-completions.ts'
import { InjectedFaults } from './injected-faults.ts'
import { type MembershipOperations, membershipHandlers } from './membership-handlers.ts'
import { awaitingAllShards, shardHandlers } from './shards.ts'
import { PROTO_ROLE_BY_NAME } from './token-roles.ts'
import { type TopTalkersReport, toTopResponse } from './top.ts'

export type StatusMessage = MessageInitShape<typeof StatusResponseSchema>

/** Operations available once the replica is a member of a cluster. */
export type JoinedReplicaOperations = {
  readonly stateEditor: ClusterStateEditor
  readonly replica: MembershipOperations & Pick<ReplicaHandle, 'takeSnapshot' | 'startBackup'>
  readonly shardAdmin: ShardAdmin
  readonly shardAccounting: ShardAccounting
  readonly countSwarms: CountSwarms
  /** Returns the client networks and torrents that currently have the most requests. */
  topTalkers(): TopTalkersReport
  reportBackup(name: string, problem: string): void
  history(period: HistoryPeriod): MessageInitShape<typeof HistoryResponseSchema>
}

/** Operations available on any replica. */
export type ControlledReplica = {
  status(): Promise<StatusMessage>
  /** Returns the member operations, or null if the replica is not a running member. */
  memberOperations(): JoinedReplicaOperations | null
  /** Describes what the replica is waiting for while it is not a cluster member. */
  membershipPendingReason(): string
  /**
   * Transfers leadership and fails readiness, then keeps serving for `forMs` or until `signal` aborts.
   * Resolves with a message about the result.
   */
  drain(forMs: number, undo: boolean, signal: AbortSignal): Promise<string>
  /**
   * Starts stopping the replica and returns immediately. With `keepControl`, the control API stays up so that
   * the replica can be restarted.
   */
  stop(purge: boolean, keepControl: boolean): void
  /** True if the replica was stopped with `keepControl` and can be restarted. */
  isInStandby(): boolean
  /** Starts a stopped replica and returns immediately. */
  start(): void
  readonly overridableConfig: Configuration & Pick<OverridableConfig, 'saveOverrides'>
}

/** A control API request to stop the replica, or to start it again from standby. */
export type StopOrStartRequest =
  | { readonly kind: 'stop'; readonly purge: boolean; readonly keepControl: boolean }
  | { readonly kind: 'start' }

const DEFAULT_STATUS_WATCH_PERIOD_MS = 1000
const MIN_STATUS_WATCH_PERIOD_MS = 100
const MAX_STATUS_WATCH_PERIOD_MS = 60_000
/** Maximum drain duration. */
const MAX_DRAIN_DURATION_MS = 600_000

export function clusterServiceRoutes(replica: ControlledReplica, handlers = clusterHandlers(replica)) {
  return (router: ConnectRouter): void => void router.service(Cluster, handlers)
}

export function clusterHandlers(replica: ControlledReplica): Handlers {
  const requireMember = (): JoinedReplicaOperations => {
    const member = replica.memberOperations()
    if (member !== null) return member
    throw new ConnectError(
      replica.isInStandby()
        ? `this replica is stopped: ${replica.membershipPendingReason()}`
        : `this replica is not a cluster member yet: ${replica.membershipPendingReason()}`,
      Code.Unavailable,
    )
  }
  const editor = () => requireMember().stateEditor
  const admin = () => requireMember().shardAdmin
  const injectedFaults = new InjectedFaults()
  const statusFor = async ({ values }: HandlerContext): Promise<StatusMessage> => {
    const status = create(StatusResponseSchema, await replica.status())
    const store = replica.memberOperations()?.stateEditor.store
    const { caller } = values.get(CALLER_CONTEXT_KEY)
    return {
      ...status,
      ...(status.httpPort !== 0 && clusterUrlsOf(status)),
      settings: [
        ...listOverridableOptions(replica.overridableConfig),
        ...(store?.clusterId ? listSettings(replica.overridableConfig, storedValuesOf(store)) : []),
      ].map((each) => create(ConfigurationOptionSchema, each)),
      injectedFaults: injectedFaults.list(),
      deniedMethods: deniedMethodsOf(caller),
      callerName: caller.name,
      callerRole: PROTO_ROLE_BY_NAME[caller.role],
    }
  }
  const handlers: Handlers = {
    status: (_, context) => statusFor(context),
    async *watch({ periodMs }, context) {
      const { signal } = context
      const period = periodMs === 0 ? DEFAULT_STATUS_WATCH_PERIOD_MS : periodMs
      if (period < MIN_STATUS_WATCH_PERIOD_MS || period > MAX_STATUS_WATCH_PERIOD_MS)
        throw new ConnectError(
          `period_ms must be ${MIN_STATUS_WATCH_PERIOD_MS} to ${MAX_STATUS_WATCH_PERIOD_MS}`,
          Code.InvalidArgument,
        )
      while (!signal.aborted) {
        yield { status: await statusFor(context) }
        await sleepUnlessAborted(period, signal)
      }
    },
    getSettings: () => ({ settings: toSettingsMessage(editor().store.settings) }),
    async changeSettings(request) {
      const { stateEditor, countSwarms } = requireMember()
      const settings = fromSettingsMessage(request)
      assertChangeSucceeded(await stateEditor.changeSettings(settings, request.dryRun))
      return {
        settings: toSettingsMessage(stateEditor.store.settings),
        ...(request.dryRun && { preview: mayRejectPeers(settings) ? await countSwarms({ settings }) : {} }),
      }
    },
    ...accessHandlers(editor, (selection) => requireMember().countSwarms(selection)),
    deleteSwarm: (request) => deleteSwarm(editor(), request),
    importCompletions: (request) => importCompletions(editor(), request),
    top: () => toTopResponse(requireMember().topTalkers()),
    history: ({ day, live }) => requireMember().history(live ? 'live' : day ? 'day' : 'hour'),
    ...accountingHandlers(editor, () => requireMember().shardAccounting, admin),
    ...shardHandlers(admin),
    ...membershipHandlers(() => requireMember().replica, injectedFaults),
    ...credentialHandlers(
      () => editor().credentials,
      (found) => requireMember().shardAccounting.withTotals(found),
    ),
    snapshot: async () => ({ snapshotIndex: BigInt(await requireMember().replica.takeSnapshot()) }),
    saveSnapshot: ({ includeCredentials = true, force }, { values }) =>
      backupMessages(requireMember(), { includeCredentials, force }, values.get(CALLER_CONTEXT_KEY).caller),
    reportBackup({ name, problem }) {
      requireMember().reportBackup(name, problem)
      return {}
    },
    async restoreSwarms(requests) {
      const { stateEditor } = requireMember()
      const result = await stateEditor.restoreBackup(requests, (await replica.status()).disk?.freeBytes)
      assertChangeSucceeded(result)
      const { torrentCount, peerCount } = stateEditor.store
      const { preview, lostCounts = 0 } = result
      return { torrents: BigInt(torrentCount), peers: BigInt(peerCount), preview, lostCounts }
    },
    ...lifecycleHandlers(replica, requireMember, injectedFaults),
  }
  return awaitingAllShards(handlers, admin)
}

/** The server would compress a message of 256 KiB, which takes longer than the rest of a backup. */
const BACKUP_MESSAGE_BYTES = 250 * 1024

/**
 * Yields a backup file in pieces. Only an admin may include credentials, because they include admin tokens.
 */
async function* backupMessages(
  member: JoinedReplicaOperations,
  request: BackupRequest,
  { name, role }: Caller,
) {
  if (request.includeCredentials && role !== 'admin')
    throw new ConnectError(
      `a backup with credentials requires the admin role, but token "${name}" has the ${role} role; use an admin token, or leave them out (--without-credentials, or include_credentials set to false)`,
      Code.PermissionDenied,
    )
  try {
    const { totalBytes, chunks } = await member.replica.startBackup({ ...request, recipient: name })
    for await (const piece of chunks) {
      // An empty piece is sent too, to show that the replica is working.
      for (let at = 0; at === 0 || at < piece.length; at += BACKUP_MESSAGE_BYTES) {
        noteBufferGarbage(BACKUP_MESSAGE_BYTES)
        yield { chunk: piece.subarray(at, at + BACKUP_MESSAGE_BYTES), totalBytes: BigInt(totalBytes) }
      }
    }
  } catch (error) {
    throw ConnectError.from(error, Code.Unavailable)
  }
}

/** Returns the handlers that drain, stop, reconfigure and start this replica. */
function lifecycleHandlers(
  replica: ControlledReplica,
  requireMember: () => JoinedReplicaOperations,
  injectedFaults: InjectedFaults,
) {
  return {
    async drain({ forMs, undo }, { signal }) {
      if (forMs > MAX_DRAIN_DURATION_MS)
        throw new ConnectError(`for_ms must be 0 to ${MAX_DRAIN_DURATION_MS}`, Code.InvalidArgument)
      return { message: await replica.drain(forMs, undo, signal) }
    },
    stop({ purge, keepControl }) {
      if (keepControl && purge)
        throw new ConnectError('purge and keep_control cannot be combined', Code.InvalidArgument)
      if (purge && replica.isInStandby())
        throw new ConnectError(
          'this replica is stopped and cannot leave its cluster: start it first (skep ctl start)',
          Code.FailedPrecondition,
        )
      // Only a cluster member may enter standby (stop, but keep the control API up). A replica that is not
      // yet a member has no state to restart from, and the other replicas may need it to bootstrap.
      if (keepControl && !replica.isInStandby()) requireMember()
      replica.stop(purge, keepControl)
      injectedFaults.clear()
      return {}
    },
    start() {
      if (replica.isInStandby()) replica.start()
      return {}
    },
    getConfiguration: () => ({ options: listOverridableOptions(replica.overridableConfig) }),
    changeConfiguration({ changes }) {
      if (!replica.isInStandby())
        throw new ConnectError(
          'options can be changed only while the replica is stopped; run skep ctl stop --standby first',
          Code.FailedPrecondition,
        )
      const problem = replica.overridableConfig.saveOverrides(changes)
      if (problem !== '') throw new ConnectError(problem, Code.InvalidArgument)
      return { options: listOverridableOptions(replica.overridableConfig) }
    },
  } satisfies Partial<Handlers>
}
