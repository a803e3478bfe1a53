// Polls the list of shards, and the status of one shard's replicas, once per second while the cluster screen
// is visible. Any replica that responds supplies the member list.

import { batch, signal } from '@preact/signals'
import type { ListShardsResponseJson } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { asUnreachable, type Instance, instancesFromStatuses, type Status } from '../../model/cluster.ts'
import type { ClusterEvent } from '../../model/elections.ts'
import { CALL_TIMEOUT_MS, CallError, callClusterApi, fetchEventsSince } from './api.ts'

/** Polling interval in milliseconds. */
const POLL_INTERVAL_MS = 1000
const UNREACHABLE_TIMEOUT_MS = 800

export const instances = signal<readonly Instance[]>([])
/** The shard to which `instances` belong. */
export const shownShard = signal(0)
/** Null if the last poll failed, and undefined without a recent poll: an old list must not look healthy. */
export const shardList = signal<ListShardsResponseJson | null | undefined>()
/** Each responding replica's event log, by name. */
export const events = signal<ReadonlyMap<string, readonly ClusterEvent[]>>(new Map())
/** The replicas of the last successful poll. */
let lastPolled: readonly Instance[] = []
let stoppedAtMs = 0
/** True if the cluster rejected the token. */
export const tokenRejected = signal(false)
/** The error of the last poll, or empty. */
export const pollError = signal('')

/** Starts polling. Returns a function that stops it. */
export function startPollingCluster(): () => void {
  // Every change of tab restarts the polls, and must not replace the health with "Connecting".
  if (Date.now() - stoppedAtMs > POLL_INTERVAL_MS) shardList.value = undefined
  // Each poll has its own loop, so that slow replicas do not delay the health.
  const stops = [
    pollWhileVisible(POLL_INTERVAL_MS, pollShards, () => (shardList.value = undefined)),
    pollWhileVisible(POLL_INTERVAL_MS, pollReplicas),
  ]
  return () => {
    stoppedAtMs = Date.now()
    for (const stop of stops) stop()
  }
}

/**
 * Calls `poll` now and `intervalMs` after each call has ended, or `onHidden` while the tab is hidden.
 * Returns a function that stops this and aborts `signal`.
 */
export function pollWhileVisible(
  intervalMs: number,
  poll: (signal: AbortSignal) => Promise<void>,
  onHidden?: () => void,
): () => void {
  const end = new AbortController()
  const repeat = async (): Promise<void> => {
    if (end.signal.aborted) return
    await (document.hidden ? onHidden?.() : poll(end.signal))
    setTimeout(repeat, intervalMs)
  }
  void repeat()
  return () => end.abort()
}

async function pollShards(): Promise<void> {
  // The replica that serves the web UI may be stopped, so name one that runs.
  const isAnyStopped = instances.value.some(({ status }) => status && !status.raft)
  const running = isAnyStopped ? instances.value.find(({ status }) => status?.raft) : undefined
  shardList.value = await callClusterApi('ListShards', {}, running?.name).catch(() => null)
}

/**
 * Returns the status of any replica. Behind a load balancer, that may be one of another shard, so the screen
 * then asks a replica that it already shows.
 */
async function fetchStatusOfShownShard(): Promise<Status> {
  const ask = (): Promise<Status> => callClusterApi('Status')
  const shown = lastPolled.filter((one) => one.status !== null)
  // After a frozen replica, the agent sends the next call to another one.
  const status = await (shown.length > 1 ? ask().catch(ask) : ask())
  if (shown.every((one) => (one.status?.shard?.id ?? 0) === (status.shard?.id ?? 0))) return status
  return await Promise.any(instances.value.map(({ name }) => callClusterApi('Status', {}, name))).catch(
    (error: AggregateError) => Promise.reject(error.errors[0]),
  )
}

async function pollReplicas(): Promise<void> {
  try {
    const first = await fetchStatusOfShownShard()
    const ownName = first.name ?? ''
    const known = [
      ...(first.raft?.members ?? []),
      ...instances.value.map(({ name }) => ({ name, connection: '' })),
    ]
    const others = known.filter(
      ({ name }, i) => name !== ownName && known.findIndex((candidate) => candidate.name === name) === i,
    )
    const statuses = await Promise.all(
      others.map(async ({ name = '', connection }) => {
        // A replica that its peers cannot reach may still respond to us. Use a short timeout if it did not
        // last time.
        const wasResponding = instances.value.some(
          (instance) => instance.name === name && instance.status !== null,
        )
        const timeoutMs =
          wasResponding || connection === 'connected' ? CALL_TIMEOUT_MS : UNREACHABLE_TIMEOUT_MS
        const endMs = Date.now() + timeoutMs
        const ask = () => callClusterApi('Status', {}, name, Math.max(0, endMs - Date.now()))
        // The call also fails if the replica that relays it has just died. Another one relays the next call.
        const status = wasResponding ? ask().catch(ask) : ask()
        return [name, await status.catch(() => null)] as const
      }),
    )
    const all = new Map([[ownName, first] as const, ...statuses])
    const polled = instancesFromStatuses(all, instances.value)
    const seen = await Promise.all(
      [...all]
        .filter(([, status]) => status !== null)
        .map(async ([name]) => [name, await fetchEvents(name)] as const),
    )
    batch(() => {
      pollError.value = ''
      tokenRejected.value = false
      instances.value = lastPolled = polled
      events.value = new Map(seen)
      shownShard.value = first.raft ? (first.shard?.id ?? 0) : shownShard.value
    })
  } catch (error) {
    instances.value = instances.value.map(asUnreachable)
    tokenRejected.value = error instanceof CallError && error.code === 'unauthenticated'
    pollError.value = error instanceof CallError ? error.message : String((error as Error).message)
  }
}

/**
 * Returns a replica's event log with new events appended. The log of an unreachable replica is dropped and
 * fetched in full later, since it may have restarted.
 */
async function fetchEvents(name: string): Promise<readonly ClusterEvent[]> {
  const known = events.value.get(name) ?? []
  const more = await fetchEventsSince(Number(known.at(-1)?.number ?? 0), name).catch(() => [])
  return more.length === 0 ? known : [...known, ...more]
}
