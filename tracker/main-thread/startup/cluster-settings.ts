// The replicated settings and lists as a starting replica reads and changes them, before its control API can.

import { setTimeout as sleep } from 'node:timers/promises'
import { create } from '@bufbuild/protobuf'
import { Code, ConnectError } from '@connectrpc/connect'
import { UsageError } from '@skep/runtime/command.ts'
import { type ChangeAccessResponse, Cluster } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { toSettingsMessage } from '@skep/wire/tracker/setting-messages.ts'
import type { SettingName } from '@skep/wire/tracker/settings.ts'
import type { ChangeAccess } from '../../admin/access/upload.ts'
import { ROOT_TOKEN_NAME } from '../../admin/auth/tokens.ts'
import { type AuditRecord, runAudited } from '../../admin/control/audit.ts'
import { createClusterStateEditor } from '../../admin/control/changes.ts'
import { clusterHandlers } from '../../admin/control/cluster.ts'
import { assertChangeSucceeded } from '../../admin/control/errors.ts'
import { LeaderForwarder } from '../../admin/control/leader-forwarding.ts'
import { asOptions, storedValuesOf, valuesInEffect } from '../../config/effective.ts'
import { differingFrom, isEmpty } from '../../config/latest-change.ts'
import { SETTING_OPTIONS } from '../../config/settings.ts'
import type { Values } from '../../config/start-record.ts'
import type { ReplicaHandle } from '../../replica-thread/handle.ts'
import { CONFIG_LEASE_MS } from '../../shard/control/config-sync.ts'
import { CONFIG_SHARD } from '../../swarm/slots/ring/ring.ts'
import { ShardRoutes } from '../../swarm/slots/ring/routes.ts'
import { Store } from '../../swarm/table/store.ts'
import { monotonicMs } from '../../threads/state.ts'
import { electionTimeoutMsOf, requestTimeoutMsOf } from '../../threads/timeouts.ts'
import type { SharedMemory } from '../components.ts'
import type { BaseServices } from './base-services.ts'

const POLL_INTERVAL_MS = 10
const RETRY_INTERVAL_MS = 200

/** All waits reject once `signal` aborts. */
export class ClusterSettings {
  readonly store: Store
  readonly routes: ShardRoutes
  private readonly base: BaseServices
  private readonly memory: SharedMemory
  private readonly replica: ReplicaHandle
  private readonly signal: AbortSignal

  constructor(base: BaseServices, memory: SharedMemory, replica: ReplicaHandle, signal: AbortSignal) {
    this.base = base
    this.memory = memory
    this.replica = replica
    this.signal = signal
    this.store = new Store(replica.swarmTableBuffers)
    this.routes = new ShardRoutes(this.store)
  }

  get inEffect(): Values {
    return valuesInEffect(storedValuesOf(this.store), this.base.overridableConfig.config)
  }

  /** Changes the settings as `skep ctl settings set` would, and waits until this replica has the change. */
  async commit(values: Values): Promise<void> {
    const { base, replica, store } = this
    const missing = (): Values => differingFrom(this.inEffect, values)
    const change = missing()
    if (isEmpty(change)) return
    const method = Cluster.method.changeSettings
    const request = create(method.input, toSettingsMessage(change))
    const { forwarder, from, audit } = this.openForwarder()
    const commitHere = async (): Promise<void> =>
      assertChangeSucceeded(await createClusterStateEditor(store, replica.propose).changeSettings(change))
    while (!isEmpty(missing()))
      try {
        await forwarder.callLeader(method, request, from, () =>
          runAudited(audit, from, method, request, commitHere),
        )
        await this.awaitCurrentSettings(() => isEmpty(missing()))
        break
      } catch (error) {
        const { code, rawMessage } = ConnectError.from(error)
        if (code === Code.InvalidArgument)
          throw new UsageError(
            `cannot apply ${asOptions(change)}: ${withFlagNames(rawMessage)}. Change the option, or the cluster with skep ctl settings set`,
          )
        base.controlListener.setMembershipPendingReason(
          `waiting to apply ${asOptions(change)}: ${rawMessage}`,
        )
        await this.pause()
      }
    base.log.info(`applied ${asOptions(change)} to the cluster`)
  }

  /** Makes the call at the leader. Rejects if there is none, or this replica has become it. */
  readonly changeAccessAtLeader: ChangeAccess = async (request) => {
    const { forwarder, from } = this.openForwarder()
    const method = Cluster.method.changeAccess
    const response = await forwarder.callLeader(method, create(method.input, request), from, () =>
      Promise.reject(new ConnectError('no other replica is the leader', Code.Unavailable)),
    )
    return response as ChangeAccessResponse
  }

  /** Records a change that this replica has made because of its options. */
  readonly auditChange = (request: string): void => {
    const { caller, address: from } = this.caller
    const record = { caller: caller.name, role: caller.role, from, request, outcome: 'done' }
    this.base.controlListener.writeAuditRecord(record)
  }

  private get caller() {
    const address = `the options of ${this.base.overridableConfig.config.name}`
    return { caller: { name: ROOT_TOKEN_NAME, role: 'admin' }, address } as const
  }

  private openForwarder() {
    const { base, replica, store, caller: from } = this
    const { config } = base.overridableConfig
    const audit = (record: AuditRecord): void => base.controlListener.writeAuditRecord(record)
    const forwarder = new LeaderForwarder({
      store,
      replica,
      audit,
      channels: this.memory.shardChannels,
      handlers: clusterHandlers(base.controlListener),
      requestTimeoutMs: requestTimeoutMsOf(config),
    })
    return { forwarder, from, audit }
  }

  /** Waits until the replica could serve. Meanwhile, the status says that it needs the cluster to `act`. */
  async awaitCluster(act: string): Promise<void> {
    const shard = this.base.overridableConfig.config.shard === CONFIG_SHARD ? '' : ' and for shard 0'
    this.base.controlListener.setMembershipPendingReason(
      `waiting for a majority of the replicas${shard}, to ${act}`,
    )
    const serving = this.replica.whenFirstServing.then(() => true)
    while (!(await Promise.race([serving, this.pause()])));
  }

  /** Waits for a lease that begins after this call, which proves that the table has all earlier changes. */
  async awaitCurrentSettings(isDone = () => false): Promise<void> {
    const { servingState } = this.memory
    const nowMs = monotonicMs()
    const isCurrent = (): boolean =>
      this.routes.localShard === CONFIG_SHARD
        ? servingState.canServeReads(nowMs + electionTimeoutMsOf(this.base.overridableConfig.config))
        : servingState.hasConfigLease(nowMs + CONFIG_LEASE_MS)
    while (!isDone() && !isCurrent()) await this.pause(POLL_INTERVAL_MS)
  }

  pause(ms = RETRY_INTERVAL_MS): Promise<false> {
    return sleep(ms, false, { signal: this.signal })
  }
}

/** Replaces the keys in an error of the control API with the names that users type. */
function withFlagNames(message: string): string {
  return message.replaceAll(/[a-z]+[A-Z]\w+/g, (key) => SETTING_OPTIONS[key as SettingName]?.flag ?? key)
}
