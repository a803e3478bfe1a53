// Decides when a Torrent is fetched from its origin, and by which agent. At most one agent fetches at a time.
// All state is in the Torrent's status, so a new operator continues where the last one stopped.

import type { DatasetRow } from '@skep/wire/agent/datasets.ts'
import { backoffMs } from '@skep/wire/backoff.ts'
import type { Torrent, TorrentStatus } from '../../api/types.ts'
import { formatRfc3339 } from '../../api/units.ts'
import { revisionOf } from './source.ts'

/** Another agent fetches if the publisher, or every complete copy, has been unavailable for this long. */
export const TAKEOVER_DELAY_MS = 20_000
/**
 * A publisher gets half the time that it has worked, if that is longer, up to this limit. A takeover loses
 * that work, and creating a torrent of many files can keep an agent from responding.
 */
const MAX_TAKEOVER_DELAY_MS = 120_000
const RETRY_BACKOFF = { initialMs: 5000, maxMs: 300_000 }
/** Wrong content rarely corrects itself, and each attempt costs a whole download. */
const CONTENT_RETRY_DELAY_MS = 3_600_000

const CONTENT_CHANGED = {
  reason: 'ContentChanged',
  message:
    'the source no longer gives the version in status.infoHash, and no available node has a copy; ' +
    'bring back such a node or the old files, or change spec.version to accept the new files',
}

/** One agent, as it concerns one Torrent. */
export type AgentView = {
  /** The name of the node for the pod of a DaemonSet, otherwise the name of the pod. */
  readonly name: string
  /** True if the agent's node matches the Torrent's node selector. */
  readonly isSelected: boolean
  /** Why the agent did not respond, or null if it did. */
  readonly unavailableReason: string | null
  /** True if the pod is so new that it is not expected to respond yet. */
  readonly isStarting: boolean
  /** True if the agent has just stopped responding, although Kubernetes still reports its pod as ready. */
  readonly mayBeOnDeadNode: boolean
  /** The error of the last command about this Torrent, or null. */
  readonly commandError: string | null
  readonly row: DatasetRow | null
}

type Publisher = NonNullable<TorrentStatus['publisher']>

/** The status fields that describe the published version and the running fetch. */
export type Publication = Pick<
  TorrentStatus,
  'infoHash' | 'commit' | 'unusedPatterns' | 'revision' | 'publisher' | 'unavailableSince'
> & { readonly originBytes: number }

export function fetchIdOf({ metadata }: Torrent, { revision, attempt, startTime }: Publisher): string {
  return `${metadata.uid}/${revision}/${attempt}/${startTime}`
}

/** Returns the publisher's report of its current attempt, if there is one. */
export function fetchOf(torrent: Torrent, publisher: Publisher, agents: readonly AgentView[]) {
  return agents.find(
    ({ name, row }) => name === publisher.name && row?.fetchId === fetchIdOf(torrent, publisher),
  )?.row?.fetch
}

function hasCompleteCopy({ row }: AgentView, infoHash: string | undefined): boolean {
  return row !== null && row.infoHash === infoHash && row.progress === 1 && row.state !== 'removing'
}

/** Returns the next publication state. If `mayStartFetch` is false, no new fetch is assigned. */
export function planPublication(
  torrent: Torrent,
  agents: readonly AgentView[],
  nowMs: number,
  mayStartFetch: boolean,
): Publication {
  const { status = {} } = torrent
  const { publisher, originBytes = 0, unavailableSince } = status
  const desiredRevision = revisionOf(torrent.spec)
  // A spec that returns to an earlier revision gets the same content as then.
  const earlier = status.versions?.slice(1).find(({ revision }) => revision === desiredRevision)
  const { infoHash, revision, commit, unusedPatterns }: TorrentStatus = earlier ?? status
  const candidates = agents.filter(
    ({ isSelected, unavailableReason, row }) =>
      isSelected && unavailableReason === null && row?.state !== 'removing',
  )
  const idle = { infoHash, revision, commit, unusedPatterns, originBytes }
  const isPublished = revision === desiredRevision
  if (isPublished && agents.some((agent) => hasCompleteCopy(agent, infoHash))) return idle
  let next: Publication = idle
  if (publisher?.revision === desiredRevision) {
    next = followFetch(torrent, { ...idle, unavailableSince }, publisher, agents, nowMs)
    if (next.publisher === undefined || !isReplacementDue(torrent, next, agents, nowMs)) return next
  } else if (isPublished) {
    // While data still flows, the agents may have all pieces between them, or the seeder may only be slow.
    if (candidates.length === 0 || agents.some(({ row }) => row?.infoHash === infoHash && row?.isReceiving))
      return idle
    next = { ...idle, unavailableSince: unavailableSince ?? formatRfc3339(nowMs) }
    if (nowMs - Date.parse(next.unavailableSince!) < TAKEOVER_DELAY_MS) return next
  } else next = { ...idle, originBytes: 0 }
  if (!mayStartFetch || candidates.length === 0) return next
  // An agent with the previous version can reuse its files. After a failure, the next agent takes its
  // turn, unless the last one got further: it has kept what it fetched.
  const ordered = candidates.toSorted(
    (a, b) =>
      Number(hasCompleteCopy(b, infoHash)) - Number(hasCompleteCopy(a, infoHash)) ||
      (a.name < b.name ? -1 : 1),
  )
  const last = next.publisher
  const lastIndex = ordered.findIndex(({ name }) => name === last?.name)
  const staysPublisher =
    lastIndex >= 0 &&
    last!.originBytes > 0 &&
    /^(Origin|Digest|InvalidSource)/.test(last!.lastFailure?.reason ?? '')
  const { name } = ordered[(lastIndex + (staysPublisher ? 0 : 1)) % ordered.length]!
  return {
    ...next,
    unavailableSince: undefined,
    publisher: {
      name,
      revision: desiredRevision,
      attempt: (last?.attempt ?? 0) + 1,
      startTime: formatRfc3339(nowMs),
      originBytes: 0,
      ...(last?.lastFailure !== undefined && { lastFailure: last.lastFailure }),
    },
  }
}

/** Applies the publisher's report of its fetch. */
function followFetch(
  torrent: Torrent,
  before: Publication,
  publisher: Publisher,
  agents: readonly AgentView[],
  nowMs: number,
): Publication {
  const agent = agents.find(({ name }) => name === publisher.name)
  if (publisher.retryTime !== undefined || agent === undefined) return { ...before, publisher }
  if (agent.unavailableReason !== null)
    return { ...before, publisher, unavailableSince: before.unavailableSince ?? formatRfc3339(nowMs) }
  // An agent that has restarted has no fetch. It gets the same one again, and counts its bytes from 0.
  const {
    originBytes = 0,
    infoHash = null,
    commit,
    unusedPatterns: unused = [],
    failure: fetchFailure = null,
  } = fetchOf(torrent, publisher, agents) ?? {}
  const next = {
    ...before,
    unavailableSince: undefined,
    originBytes: before.originBytes + Math.max(0, originBytes - publisher.originBytes),
  }
  const isChanged =
    infoHash !== null && before.revision === publisher.revision && before.infoHash !== infoHash
  const failure = isChanged ? CONTENT_CHANGED : fetchFailure
  if (infoHash !== null && !isChanged) {
    const unusedPatterns = unused.length > 0 ? [...unused] : undefined
    return { ...next, infoHash, commit, unusedPatterns, revision: publisher.revision, publisher: undefined }
  }
  if (failure === null) return { ...next, publisher: { ...publisher, originBytes } }
  const delayMs =
    isChanged || failure.reason === 'DigestMismatch'
      ? CONTENT_RETRY_DELAY_MS
      : backoffMs(RETRY_BACKOFF, publisher.attempt - 1)
  const lastFailure = { node: agent.name, ...failure }
  return {
    ...next,
    publisher: { ...publisher, originBytes, lastFailure, retryTime: formatRfc3339(nowMs + delayMs) },
  }
}

function isReplacementDue(
  { metadata, status }: Torrent,
  { publisher, unavailableSince }: Publication,
  agents: readonly AgentView[],
  nowMs: number,
): boolean {
  // An edit of the spec, such as other credentials, ends the wait after a failure.
  if (publisher!.retryTime !== undefined)
    return nowMs >= Date.parse(publisher!.retryTime) || metadata.generation !== status?.observedGeneration
  if (!agents.some(({ name, isSelected }) => name === publisher!.name && isSelected)) return true
  if (unavailableSince === undefined) return false
  const sinceMs = Date.parse(unavailableSince)
  const earnedMs = Math.min(MAX_TAKEOVER_DELAY_MS, (sinceMs - Date.parse(publisher!.startTime)) / 2)
  return nowMs - sinceMs >= Math.max(TAKEOVER_DELAY_MS, earnedMs)
}
