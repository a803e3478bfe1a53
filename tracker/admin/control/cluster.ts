// Implements the control API service, skep.cluster.v1.Cluster, on top of a replica. Transport and
// authentication are handled in server.ts.

import { setTimeout as wait } from 'node:timers/promises'
import type { MessageInitShape } from '@bufbuild/protobuf'
import { Code, ConnectError, type ConnectRouter, type ServiceImpl } from '@connectrpc/connect'
import { INFO_HASH_BYTES } from '@skep/wire/bittorrent/info-hash.ts'
import {
  AccessList,
  AccessOperation,
  Cluster,
  type StatusResponseSchema,
} from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import type { LiveConfig } from '../../config/overrides.ts'
import { ALLOW, DENY, type AccessOperation as Operation } from '../../swarm/table/access.ts'
import { type AnyList, DENIED_NETWORKS } from '../../swarm/table/networks.ts'
import type { Changes } from './changes.ts'
import { credentialHandlers } from './credential-handlers.ts'
import { assertChanged } from './errors.ts'
import { type MemberCalls, membershipHandlers } from './membership-handlers.ts'
import { settingsChange, settingsMessage } from './settings.ts'
import { type TopTalkersReport, topMessage } from './top.ts'

export type StatusMessage = MessageInitShape<typeof StatusResponseSchema>

/** Operations available once the replica is a member of a cluster. */
export type MemberOperations = {
  readonly changes: Changes
  readonly members: MemberCalls
  /** Returns the client networks and torrents that currently have the most requests. */
  top(): TopTalkersReport
  /** Takes a snapshot. Resolves with its index once it is on disk. */
  snapshot(): Promise<number>
  /** Streams a backup of the current state in the portable file format. */
  streamBackup(): Promise<{ readonly totalBytes: number; readonly chunks: AsyncIterable<Uint8Array> }>
}

/** Operations available on any replica. */
export type ControlledReplica = {
  status(): Promise<StatusMessage>
  /** Returns the member operations, or null if the replica is not a running member. */
  memberOperations(): MemberOperations | null
  /** Describes what the replica is waiting for while it is not a member. */
  pendingReason(): string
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
  stopped(): boolean
  /** Starts a stopped replica and returns immediately. */
  start(): void
  readonly setup: Pick<LiveConfig, 'listOptions' | 'change'>
}

/** A control API request to stop the replica, or to start it again from standby. */
export type LifecycleRequest =
  | { readonly kind: 'stop'; readonly purge: boolean; readonly keepControl: boolean }
  | { readonly kind: 'start' }

const DEFAULT_WATCH_PERIOD_MS = 1000
const MIN_WATCH_PERIOD_MS = 100
const MAX_WATCH_PERIOD_MS = 60_000
/** Maximum drain duration. */
const MAX_DRAIN_MS = 600_000

const ACCESS_OPERATIONS: Readonly<Record<number, Operation>> = {
  [AccessOperation.REPLACE]: 'replace',
  [AccessOperation.ADD]: 'add',
  [AccessOperation.REMOVE]: 'remove',
  [AccessOperation.OFF]: 'off',
}

export const clusterRoutes =
  (replica: ControlledReplica) =>
  (router: ConnectRouter): void => {
    const requireMember = (): MemberOperations => {
      const member = replica.memberOperations()
      if (member !== null) return member
      throw new ConnectError(
        replica.stopped()
          ? `this replica is stopped: ${replica.pendingReason()}`
          : `this replica is not a cluster member yet and can only report its status: ${replica.pendingReason()}`,
        Code.Unavailable,
      )
    }
    router.service(Cluster, {
      status: () => replica.status(),
      async *watch({ periodMs }, { signal }) {
        const period = periodMs === 0 ? DEFAULT_WATCH_PERIOD_MS : periodMs
        if (period < MIN_WATCH_PERIOD_MS || period > MAX_WATCH_PERIOD_MS)
          throw new ConnectError(
            `period_ms must be ${MIN_WATCH_PERIOD_MS} to ${MAX_WATCH_PERIOD_MS}`,
            Code.InvalidArgument,
          )
        while (!signal.aborted) {
          yield { status: await replica.status() }
          await wait(period, undefined, { signal, ref: false }).catch(() => {})
        }
      },
      getSettings: () => ({ settings: settingsMessage(requireMember().changes.settings()) }),
      async changeSettings(request) {
        const { changes } = requireMember()
        assertChanged(await changes.changeSettings(settingsChange(request)))
        return { settings: settingsMessage(changes.settings()) }
      },
      getAccess({ list }) {
        const { changes } = requireMember()
        const number = listOf(list)
        const { active, revision } = changes.access(number)
        return { active, revision, entries: changes.entries(number) as Uint8Array<ArrayBuffer>[] }
      },
      async changeAccess({ list, operation, entries, expectedRevision }) {
        const { changes } = requireMember()
        const number = listOf(list)
        const named = ACCESS_OPERATIONS[operation]
        if (named === undefined)
          throw new ConnectError('operation must be replace, add, remove or off', Code.InvalidArgument)
        if (entries.some((hash) => hash.length !== INFO_HASH_BYTES))
          throw new ConnectError(`each info_hash must have ${INFO_HASH_BYTES} bytes`, Code.InvalidArgument)
        assertChanged(
          await changes.changeAccess(number, named, expectedRevision ?? null, Buffer.concat(entries)),
        )
        return changes.access(number)
      },
      top: () => topMessage(requireMember().top()),
      ...membershipHandlers(() => requireMember().members),
      ...credentialHandlers(() => requireMember().changes.credentials),
      snapshot: async () => ({ snapshotIndex: BigInt(await requireMember().snapshot()) }),
      async *saveSnapshot() {
        const { totalBytes, chunks } = await requireMember().streamBackup()
        for await (const chunk of chunks)
          yield { chunk: chunk as Uint8Array<ArrayBuffer>, totalBytes: BigInt(totalBytes) }
      },
      async restoreSwarms(requests) {
        const { changes } = requireMember()
        assertChanged(await changes.restore(requests))
        const { torrents, peers } = changes.swarms()
        return { torrents: BigInt(torrents), peers: BigInt(peers) }
      },
      ...replicaStartStopHandlers(replica, requireMember),
    })
  }

/** Returns the handlers that drain, stop, reconfigure and start this replica. */
function replicaStartStopHandlers(
  replica: ControlledReplica,
  requireMember: () => MemberOperations,
): Partial<ServiceImpl<typeof Cluster>> {
  return {
    async drain({ forMs, undo }, { signal }) {
      if (forMs > MAX_DRAIN_MS)
        throw new ConnectError(`for_ms must be 0 to ${MAX_DRAIN_MS}`, Code.InvalidArgument)
      return { message: await replica.drain(forMs, undo, signal) }
    },
    stop({ purge, keepControl }) {
      if (keepControl && purge)
        throw new ConnectError('purge and keep_control cannot be combined', Code.InvalidArgument)
      if (purge && replica.stopped())
        throw new ConnectError(
          'this replica is stopped and cannot leave its cluster: start it first (skep ctl start)',
          Code.FailedPrecondition,
        )
      // Only a cluster member may enter standby. Other replicas may be waiting for a non-member to bootstrap,
      // and it has no state to restart from.
      if (keepControl && !replica.stopped()) requireMember()
      replica.stop(purge, keepControl)
      return {}
    },
    start() {
      if (replica.stopped()) replica.start()
      return {}
    },
    getConfiguration: () => ({ options: replica.setup.listOptions() }),
    changeConfiguration({ changes }) {
      if (!replica.stopped())
        throw new ConnectError(
          'options can be changed only while the replica is stopped; run skep ctl stop --standby first',
          Code.FailedPrecondition,
        )
      const problem = replica.setup.change(changes)
      if (problem !== '') throw new ConnectError(problem, Code.InvalidArgument)
      return { options: replica.setup.listOptions() }
    },
  }
}

function listOf(list: AccessList): AnyList {
  if (list === AccessList.ALLOW) return ALLOW
  if (list === AccessList.DENY) return DENY
  if (list === AccessList.NETWORKS) return DENIED_NETWORKS
  throw new ConnectError('list must be allow, deny or networks', Code.InvalidArgument)
}
