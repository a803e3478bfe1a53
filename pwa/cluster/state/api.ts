// The web UI's client for the cluster's Connect API. Calls go to the UI's own origin, which forwards them to
// the target replica.

import type { MessageJsonType } from '@bufbuild/protobuf'
import { signal as createSignal } from '@preact/signals'
import type { ChangePreviewJson } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import type {
  ListSwarmsResponseJson,
  SwarmPeerJson,
  WatchSwarmsResponseJson,
} from '@skep/wire/proto/gen/skep/tracker/v1/tracker_pb.js'
import { describeConsequences } from '@skep/wire/tracker/consequences.ts'
import { CONTROL_METHODS, type ControlMethod, type MethodOf } from '@skep/wire/tracker/control-methods.ts'
import { MEMBER_HEADER } from '@skep/wire/tracker/relay-headers.ts'
import type { ClusterEvent } from '../../model/leader-terms.ts'
import type { ListedSwarm, WithZeroValues } from '../../model/swarms.ts'
import { describeByCode } from '../../state/error-wording.ts'
import { currentPairedAgent } from '../../state/paired-agent.ts'
import { agentUrl } from '../../state/store.ts'
import { showToast } from '../../state/toast.ts'
import { askForConfirmation, type Prompt } from './confirmation.ts'
import { clusterMessages } from './language.ts'
import { changeCount } from './poll.ts'
import { admitCall, recordCookiesNeeded, recordResponse, recordTimeout, sendsCookies } from './silence.ts'

/** Default call timeout in milliseconds. It ends just before the third poll after the call. */
const CALL_TIMEOUT_MS = 2900
/** Timeout of a change, which waits for a commit, in milliseconds. */
const CHANGE_TIMEOUT_MS = 15_000
/** Timeout for listing swarms, in milliseconds. The first listing after startup can be slow. */
const LIST_TIMEOUT_MS = 15_000
/** What a header can carry. Real tokens are much shorter. */
const TOKEN_PATTERN = /^[!-~]{0,512}$/
const CLUSTER_SERVICE_PATH = '/skep.cluster.v1.Cluster/'
const LIST_SWARMS_PATH = '/skep.tracker.v1.Tracker/ListSwarms'
const WATCH_SWARMS_PATH = '/skep.tracker.v1.Tracker/WatchSwarms'

/** The code of a call to which the web UI's own server has not responded. */
export const NO_RESPONSE = 'no_response'
/** The target of calls that name none. It is empty while any replica can serve them. */
export const defaultMember = createSignal('')

/** A failed call. `code` is a Connect error code such as `permission_denied`. */
export class CallError extends Error {
  readonly code: string

  constructor(code: string, message: string) {
    super(message)
    this.code = code
  }
}

/** The browser's own messages, such as "signal timed out", mean nothing to the user. */
function throwNoResponse(): never {
  throw new CallError(NO_RESPONSE, clusterMessages.value.noResponse)
}

async function postRequest(
  path: string,
  type: string,
  body: BodyInit,
  member: string,
  signal: AbortSignal,
): Promise<Response> {
  const token = currentPairedAgent.value?.token ?? ''
  // `fetch` would reject it with the same error as a lost connection.
  if (!TOKEN_PATTERN.test(token)) throw new CallError('unauthenticated', clusterMessages.value.invalidToken)
  if (!admitCall()) throwNoResponse()
  const sentAtMs = Date.now()
  const hasCookies = sendsCookies()
  const response = await fetch(`${agentUrl()}${path}`, {
    method: 'POST',
    credentials: hasCookies ? 'same-origin' : 'omit',
    headers: {
      authorization: `Bearer ${token}`,
      'content-type': type,
      ...(member === '' ? {} : { [MEMBER_HEADER]: member }),
    },
    body,
    signal,
  }).catch(() => {
    if (signal.reason?.name === 'TimeoutError') recordTimeout(sentAtMs)
    if (!hasCookies && !signal.aborted) recordCookiesNeeded()
    return throwNoResponse()
  })
  recordResponse()
  const isRejected =
    [401, 403].includes(response.status) || !response.headers.get('content-type')?.includes('json')
  if (!hasCookies && isRejected) recordCookiesNeeded()
  if (response.ok) return response
  // An error without a code comes from a reverse proxy.
  const { code = NO_RESPONSE, message = `HTTP ${response.status}` } = (await response
    .json()
    .catch(() => ({}))) as {
    code?: string
    message?: string
  }
  throw new CallError(code, describeByCode(code, message))
}

/**
 * Calls a method of the Cluster service. `member` names the target replica, and empty means any. Rejects with
 * `CallError`.
 */
export function callClusterApi<M extends ControlMethod>(
  method: M,
  request: object = {},
  member = defaultMember.peek(),
  timeoutMs = CALL_TIMEOUT_MS,
): Promise<MessageJsonType<MethodOf<M>['output']>> {
  return postJson(CLUSTER_SERVICE_PATH + method, request, member, timeoutMs)
}

/** Makes a unary call to any path. Rejects like `callClusterApi`. */
export async function postJson<T>(
  path: string,
  request: object,
  member = '',
  timeoutMs = CALL_TIMEOUT_MS,
): Promise<T> {
  const signal = AbortSignal.timeout(timeoutMs)
  const response = await postRequest(path, 'application/json', JSON.stringify(request), member, signal)
  return await response.json().catch(throwNoResponse)
}

/**
 * Like `callClusterApi`, for a call that changes something. If the call rejects or deletes something, it
 * first asks with `prompt`, unless the caller has done that. It then refreshes what the web UI shows.
 */
export async function changeCluster<M extends ControlMethod>(
  method: M,
  request: object,
  member?: string,
  prompt: Prompt | 'confirmed' = clusterMessages.value.confirmations.change,
) {
  try {
    if (prompt !== 'confirmed') await confirmChange(method, request, prompt)
    return await callClusterApi(method, request, member, CHANGE_TIMEOUT_MS)
  } catch (error) {
    throw (error as CallError).code === NO_RESPONSE
      ? new Error(clusterMessages.value.changeUnconfirmed)
      : error
  } finally {
    changeCount.value++
  }
}

async function confirmChange(method: ControlMethod, request: object, prompt: Prompt): Promise<void> {
  const t = clusterMessages.value
  const { preview } = (
    CONTROL_METHODS[method].hasPreview
      ? await callClusterApi(method, { ...request, dryRun: true }, undefined, CHANGE_TIMEOUT_MS)
      : {}
  ) as { preview?: ChangePreviewJson }
  const text = [...describeConsequences(method, request, preview, t.consequences), prompt.text]
    .join(' ')
    .trim()
  if (text !== '' && !(await askForConfirmation({ ...prompt, text }))) throw new Error(t.changeCanceled)
}

/** Shows `text` when the promise resolves, or the error message when it rejects. */
export function reportOutcome(action: Promise<unknown>, text: string, undo?: () => void): void {
  action.then(
    () => showToast({ text, ...(undo && { undo }) }),
    (error: Error) => showToast({ text: error.message }),
  )
}

export type ListedSwarms = WithZeroValues<Omit<ListSwarmsResponseJson, 'columns'>>

export function listSwarms(request: object): Promise<ListedSwarms> {
  return postJson(LIST_SWARMS_PATH, request, '', LIST_TIMEOUT_MS)
}

/** Returns a member's events after sequence number `since`. On a slow link, it may return only a part. */
export async function fetchEventsSince(since: number, member: string): Promise<ClusterEvent[]> {
  const events: ClusterEvent[] = []
  const payload = { since: String(since) }
  const signal = AbortSignal.timeout(CALL_TIMEOUT_MS)
  try {
    for await (const event of streamResponses<ClusterEvent>(
      `${CLUSTER_SERVICE_PATH}Events`,
      payload,
      member,
      signal,
    ))
      events.push(event)
  } catch (error) {
    if (events.length === 0) throw error
  }
  return events
}

type WatchedSwarm = WithZeroValues<WatchSwarmsResponseJson>
export type SwarmPeer = WithZeroValues<SwarmPeerJson>

/** Streams the swarm's current state and then its changes, until `signal` aborts. */
export function watchSwarm(request: object, signal: AbortSignal): AsyncGenerator<WatchedSwarm> {
  return streamResponses<WatchedSwarm>(WATCH_SWARMS_PATH, request, '', signal)
}

/** Returns those of the swarms that exist. `infoHashes` are at most 100, in base64. */
export async function findSwarms(infoHashes: readonly string[]): Promise<ListedSwarm[]> {
  const found: ListedSwarm[] = []
  if (infoHashes.length === 0) return found
  const end = new AbortController()
  const signal = AbortSignal.any([end.signal, AbortSignal.timeout(LIST_TIMEOUT_MS)])
  for await (const { swarms = [], more } of watchSwarm({ infoHashes }, signal)) {
    found.push(...swarms)
    if (!more) break
  }
  end.abort()
  return found
}

/**
 * Makes a server-streaming Connect call. Each message has a flags byte and a 4-byte length, and the last one
 * carries the status.
 */
async function* streamResponses<T>(
  path: string,
  request: object,
  member: string,
  signal: AbortSignal,
): AsyncGenerator<Awaited<T>> {
  const payload = new TextEncoder().encode(JSON.stringify(request))
  const body = new Uint8Array(5 + payload.length)
  new DataView(body.buffer).setUint32(1, payload.length)
  body.set(payload, 5)
  const response = await postRequest(path, 'application/connect+json', body, member, signal)
  const reader = response.body!.getReader()
  let bytes = new Uint8Array(0)
  for (;;) {
    const length = bytes.length < 5 ? 0 : new DataView(bytes.buffer, bytes.byteOffset).getUint32(1)
    if (bytes.length >= 5 + length && bytes.length >= 5) {
      const parsed: unknown = JSON.parse(new TextDecoder().decode(bytes.subarray(5, 5 + length)))
      if ((bytes[0]! & 2) !== 0) {
        const { error } = parsed as EndOfStream
        if (error) throw new CallError(error.code, describeByCode(error.code, error.message ?? error.code))
        return
      }
      yield parsed as Awaited<T>
      bytes = bytes.subarray(5 + length)
      continue
    }
    const { value, done } = await reader.read().catch(throwNoResponse)
    if (done) return
    const more = new Uint8Array(bytes.length + value.length)
    more.set(bytes)
    more.set(value, bytes.length)
    bytes = more
  }
}

type EndOfStream = { readonly error?: { readonly code: string; readonly message?: string } }
