// Lets any replica accept a change, by passing the authorized call on to the leader. Calls use the replica
// port, because the control port may be open only on loopback.
//
// The leader speaks first. A call that fails before that was never sent, so its caller may safely retry.

import { setTimeout as sleep } from 'node:timers/promises'
import { create, type DescMethod, fromBinary, type Message, toBinary } from '@bufbuild/protobuf'
import { Code, ConnectError, type Interceptor } from '@connectrpc/connect'
import { INFO_HASH_BYTES } from '@skep/wire/bittorrent/info-hash.ts'
import { count, decodeJson, encodeJson, text } from '@skep/wire/json.ts'
import {
  Cluster,
  type DeleteSwarmRequest,
  type ImportCompletionsRequest,
  type ImportCompletionsResponse,
} from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { methodRuleOf, ROLES_ASCENDING } from '@skep/wire/tracker/control-methods.ts'
import * as v from 'valibot'
import type { ReplicaHandle } from '../../replica-thread/handle.ts'
import type { Channel, ChannelTarget, ShardChannels } from '../../shard/transport/channels.ts'
import { rpcErrorSchema } from '../../shard/transport/protobuf.ts'
import { findCredentialByName } from '../../swarm/credentials/credentials.ts'
import { toWords } from '../../swarm/records/record.ts'
import { CONFIG_SHARD } from '../../swarm/slots/ring/ring.ts'
import { ShardRoutes } from '../../swarm/slots/ring/routes.ts'
import type { Store } from '../../swarm/table/store.ts'
import { monotonicMs } from '../../threads/state.ts'
import type { Caller } from '../auth/roles.ts'
import { ROOT_TOKEN_NAME } from '../auth/tokens.ts'
import {
  type AuditSink,
  CALLER_CONTEXT_KEY,
  type CallerWithAddress,
  RESPONSE_METADATA_KEY,
  runAudited,
} from './audit.ts'
import type { Handlers } from './handlers.ts'
import { assertValidImport } from './import-completions.ts'

const SERVICE = 'control-call'
const FORWARDED_METHODS = Cluster.methods.filter((method) => methodRuleOf(method)!.route !== 'local')
/** Time for the leader's response. A long access list takes many log entries on every shard. */
const RESPONSE_TIMEOUT_MS = 300_000
const APPLY_POLL_INTERVAL_MS = 5
const LEADER_POLL_INTERVAL_MS = 100

/** `request` and `response` are protobuf messages in base64. */
const callSchema = v.object({
  method: v.picklist(FORWARDED_METHODS.map(({ localName }) => localName as keyof typeof Cluster.method)),
  request: text,
  caller: v.object({ name: text, role: v.picklist(ROLES_ASCENDING) }),
  address: text,
})
const resultSchema = v.union([
  v.object({ response: text, appliedIndex: count }),
  v.object({ ...rpcErrorSchema.entries, isLeaderChanging: v.optional(v.boolean()) }),
])

type ForwarderOptions = {
  readonly store: Store
  readonly channels: ShardChannels
  readonly replica: Pick<ReplicaHandle, 'status'>
  readonly handlers: Handlers
  readonly audit: AuditSink
  readonly requestTimeoutMs: number
}

/** Returns an interceptor that forwards changes. `forwarder` returns null until the replica is a member. */
export function forwardingInterceptor(forwarder: () => LeaderForwarder | null): Interceptor {
  return (next) => async (request) => {
    const member = forwarder()
    if (request.stream || !member || !FORWARDED_METHODS.includes(request.method)) return await next(request)
    const { service, method, contextValues } = request
    const from = contextValues.get(CALLER_CONTEXT_KEY)
    const message = await (method === Cluster.method.importCompletions
      ? member.importAtAllShards(request.message as ImportCompletionsRequest, from)
      : member.callLeader(
          method,
          request.message,
          from,
          async () => (await next(request)).message as Message,
        ))
    return { stream: false, service, method, message, ...contextValues.get(RESPONSE_METADATA_KEY)! }
  }
}

export class LeaderForwarder {
  private readonly options: ForwarderOptions
  private pendingStatus: ReturnType<ReplicaHandle['status']> | null = null

  /** Also begins to serve the calls that other replicas forward. */
  constructor(options: ForwarderOptions) {
    this.options = options
    options.channels.listen(SERVICE, (channel, { target }) => this.serve(channel, target))
  }

  /**
   * Resolves with the response of the leader of `shard`, which comes from `handleHere` if that is this
   * replica. Like an announce, a call waits for an election or a transfer of leadership. If that takes too
   * long, `handleHere` rejects the change.
   */
  async callLeader<T>(
    method: DescMethod,
    message: Message,
    from: CallerWithAddress,
    handleHere: () => Promise<T>,
    shard?: number,
  ): Promise<T | Message> {
    const { store, requestTimeoutMs } = this.options
    const routes = new ShardRoutes(store)
    shard ??= servingShardOf(routes, method, message)
    const isForOtherShard = shard !== routes.localShard
    // The next leader would hand over again.
    const canRepeat = method !== Cluster.method.transferLeadership
    for (
      const endMs = monotonicMs() + requestTimeoutMs;
      monotonicMs() < endMs;
      await sleep(LEADER_POLL_INTERVAL_MS)
    ) {
      const { role, leaderId, members } = await this.pollStatus()
      if (role === 'leader' && !isForOtherShard)
        try {
          return await handleHere()
        } catch (error) {
          if (canRepeat && (await this.isLeaderChange(error))) continue
          throw error
        }
      const target = isForOtherShard ? shard : members.find(({ id }) => id === leaderId)?.address
      if (target === undefined) continue
      const request = toBinary(method.input, message).toBase64()
      const bytes = await this.exchange(
        target,
        encodeJson({ ...from, method: method.localName, request }),
        endMs,
      )
      if (bytes === null) continue
      const result = decodeJson(resultSchema, bytes)
      if ('code' in result && result.isLeaderChanging && canRepeat) continue
      if ('code' in result) throw new ConnectError(result.message, result.code)
      // Shard 0 has already waited for the replicas of the other shards, and those do not store the swarm.
      if (!isForOtherShard) await this.awaitApplied(result.appliedIndex)
      return fromBinary(method.output, Uint8Array.fromBase64(result.response))
    }
    return await handleHere()
  }

  /** Passes each shard's leader the counts of its torrents, and adds up the responses. */
  async importAtAllShards(request: ImportCompletionsRequest, from: CallerWithAddress): Promise<Message> {
    const { store, handlers, audit } = this.options
    const method = Cluster.method.importCompletions
    const handle = handlers.importCompletions as (request: Message) => Promise<Message>
    const importAt = async (part: ImportCompletionsRequest, shard?: number) => {
      const handleHere = () => runAudited(audit, from, method, part, () => handle(part))
      const response = await this.callLeader(method, part, from, handleHere, shard)
      return create(method.output, response as ImportCompletionsResponse)
    }
    const routes = new ShardRoutes(store)
    if (!routes.isSharded) return await importAt(request)
    assertValidImport(request)
    const total = create(method.output)
    for (const [shard, counts] of Map.groupBy(request.counts, ({ infoHash }) => ownerOf(routes, infoHash))) {
      const { stored, unstored } = await importAt({ ...request, counts }, shard)
      total.stored += stored
      total.unstored += unstored
    }
    return total
  }

  /** True if a call may safely be repeated, and this replica has given up its leadership or is about to. */
  private async isLeaderChange(error: unknown): Promise<boolean> {
    if (ConnectError.from(error).code !== Code.Unavailable) return false
    return await this.options.replica.status().then(
      ({ role, isTransferringLeadership }) => role !== 'leader' || isTransferringLeadership,
      () => false,
    )
  }

  /** Calls share their polls, which would otherwise keep a busy replica from catching up. */
  private pollStatus(): ReturnType<ReplicaHandle['status']> {
    return (this.pendingStatus ??= this.options.replica.status().finally(() => (this.pendingStatus = null)))
  }

  /** Resolves with the result of a call, or with null if it was not sent by the time `sendByMs`. */
  private exchange(target: ChannelTarget, call: Uint8Array, sendByMs: number): Promise<Uint8Array | null> {
    const { promise, resolve, reject } = Promise.withResolvers<Uint8Array | null>()
    const channel = this.options.channels.open(target, SERVICE)
    let isSent = false
    const onClose = (reason: string): void => {
      const problem = `the leader did not respond (${reason}), so the change may still be applied; check its result before you retry`
      if (isSent) reject(new ConnectError(problem, Code.DeadlineExceeded))
      else resolve(null)
    }
    let timer = setTimeout(onClose, Math.max(0, sendByMs - monotonicMs()), 'timeout')
    const onMessage = (message: Uint8Array): void => {
      if (isSent) return void resolve(message)
      isSent = true
      clearTimeout(timer)
      timer = setTimeout(onClose, RESPONSE_TIMEOUT_MS, 'timeout')
      channel.send(call)
    }
    channel.receive({ onMessage, onClose })
    return promise.finally(() => {
      clearTimeout(timer)
      channel.close()
    })
  }

  /** Waits for a change, so that the caller's next read at this replica shows it. */
  private async awaitApplied(index: number): Promise<void> {
    const { requestTimeoutMs } = this.options
    // The change may have removed this replica, which then stops.
    const isBehind = () =>
      this.pollStatus().then(
        ({ appliedIndex }) => appliedIndex < index,
        () => false,
      )
    for (const endMs = monotonicMs() + requestTimeoutMs; monotonicMs() < endMs && (await isBehind());)
      await sleep(APPLY_POLL_INTERVAL_MS)
  }

  private serve(channel: Channel, target: ChannelTarget): void {
    const deadlineMs = monotonicMs() + this.options.requestTimeoutMs
    const respond = async (bytes: Uint8Array): Promise<void> => {
      const result = await this.execute(bytes, target, deadlineMs).catch(async (error: unknown) => {
        const { code, rawMessage } = ConnectError.from(error, Code.Internal)
        // A call from another shard has already waited for the leader here.
        const isLeaderChanging = typeof target !== 'number' && (await this.isLeaderChange(error))
        return { code, message: rawMessage, isLeaderChanging }
      })
      channel.send(encodeJson(result))
    }
    channel.receive({ onMessage: (bytes) => void respond(bytes), onClose: () => {} })
    channel.send(encodeJson(null))
  }

  private async execute(bytes: Uint8Array, target: ChannelTarget, deadlineMs: number) {
    const { handlers, audit, replica, store } = this.options
    // After a freeze, the caller may have moved on.
    if (monotonicMs() > deadlineMs)
      throw new ConnectError(
        'the leader did not read this request in time and changed nothing; try again',
        Code.Unavailable,
      )
    const { method: name, request, ...from } = decodeJson(callSchema, bytes)
    const method: DescMethod = Cluster.method[name]
    const message = fromBinary(method.input, Uint8Array.fromBase64(request))
    const handle = handlers[name] as (request: Message) => Promise<Message>
    const handleHere = async (): Promise<Message> => {
      assertTokenExists(store, from.caller)
      return create(method.output, await runAudited(audit, from, method, message, () => handle(message)))
    }
    // A call from another shard arrives at any replica, so it may need a second hop.
    const response = await (typeof target === 'number'
      ? this.callLeader(method, message, from, handleHere, target)
      : handleHere())
    const { appliedIndex } = await replica.status()
    return { response: toBinary(method.output, response).toBase64(), appliedIndex }
  }
}

/**
 * A replica that is behind still accepts a revoked token, so shard 0 checks the caller again. The error asks
 * for a retry, because only the receiving replica has the token itself.
 */
function assertTokenExists(store: Store, { name, role }: Caller): void {
  if (name === ROOT_TOKEN_NAME || new ShardRoutes(store).localShard !== CONFIG_SHARD) return
  if (findCredentialByName(store, 'token', name)?.role !== role)
    throw new ConnectError(
      `the leader has no token named ${name} and changed nothing; it was probably revoked`,
      Code.Unavailable,
    )
}

/** Returns the shard whose leader serves a call. */
function servingShardOf(routes: ShardRoutes, method: DescMethod, message: Message): number {
  if (methodRuleOf(method)!.route !== 'leader') return CONFIG_SHARD
  const { infoHash } = message as Partial<DeleteSwarmRequest>
  return routes.isSharded && infoHash?.length === INFO_HASH_BYTES
    ? ownerOf(routes, infoHash)
    : routes.localShard
}

function ownerOf(routes: ShardRoutes, infoHash: Uint8Array): number {
  return routes.ownerOf(routes.slotOf(toWords(infoHash), 0))
}
