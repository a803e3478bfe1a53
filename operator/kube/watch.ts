// Informer-style cache of one kind in one namespace or all namespaces. It lists, watches from the list's
// resource version, and relists after 410 Gone or any other error response. An idle watch is restarted,
// because bookmarks arrive every minute and TCP alone does not detect a dead connection. The cache reports
// how long ago it last heard from the server.

import { ApiError, type KubeObject } from '../api/clients.ts'
import type { Kube } from './client.ts'
import type { Clock } from './clock.ts'
import { apiVersionOf, type Kind, pathOf } from './kinds.ts'

/** A watch is restarted after this long without an event. Bookmarks arrive about every 60 s. */
const IDLE_TIMEOUT_MS = 90_000
/** The cache is considered stale after this long without contact with the server. */
export const STALE_AFTER_MS = 120_000
/** Number of objects per list page. */
const PAGE_SIZE = 500
const INITIAL_BACKOFF_MS = 200
const MAX_BACKOFF_MS = 15_000

export type WatchTarget = {
  readonly kind: Kind
  /** Null means all namespaces. */
  readonly namespace: string | null
  /** Label selector. Empty matches all objects. */
  readonly labels: string
}

export type Change = { readonly type: 'put' | 'gone'; readonly object: KubeObject }

export type Cache = {
  readonly target: WatchTarget
  get(namespace: string, name: string): KubeObject | null
  all(): Iterable<KubeObject>
  /** True once the initial list has completed. */
  readonly hasSynced: () => boolean
  readonly whenSynced: Promise<void>
  /** Returns the milliseconds since the last contact with the server. */
  sinceContactMs(): number
  /**
   * Returns the milliseconds since the last contact or attempt. A large value means that the loop itself is
   * stuck.
   */
  idleMs(): number
  /** Numbers of watches started, lists and errors, for metrics. */
  readonly counts: { watches: number; lists: number; errors: number }
  /** Runs until the signal is aborted. Never rejects. */
  run(signal: AbortSignal): Promise<void>
}

type WatchEvent = {
  readonly type: string
  readonly object: KubeObject & { readonly code?: number; readonly message?: string }
}

export const newCache = (
  kube: Pick<Kube, 'request' | 'lines'>,
  target: WatchTarget,
  clock: Clock,
  onChange: (change: Change) => void,
  onError: (message: string) => void = () => {},
): Cache => {
  const objects = new Map<string, KubeObject>()
  const counts = { watches: 0, lists: 0, errors: 0 }
  let synced = false
  const firstSync = Promise.withResolvers<void>()
  let lastContactMs = clock.nowMs()
  let lastAttemptMs = lastContactMs
  let version: string | null = null
  const keyOf = ({ metadata }: KubeObject): string => `${metadata.namespace ?? ''}/${metadata.name}`
  const put = (object: KubeObject): void => {
    objects.set(keyOf(object), object)
    onChange({ type: 'put', object })
  }
  const drop = (object: KubeObject): void => {
    if (objects.delete(keyOf(object))) onChange({ type: 'gone', object })
  }
  const query = (more: Record<string, string>): string => {
    const all = { ...(target.labels === '' ? {} : { labelSelector: target.labels }), ...more }
    return `${pathOf(target.kind, target.namespace)}?${new URLSearchParams(all)}`
  }

  const list = async (): Promise<void> => {
    counts.lists++
    const current = new Map<string, KubeObject>()
    let next = ''
    let listed: string
    do {
      const path = query({ limit: String(PAGE_SIZE), ...(next === '' ? {} : { continue: next }) })
      const page = (await kube.request({ method: 'GET', path })) as {
        metadata: { resourceVersion: string; continue?: string }
        items: readonly KubeObject[]
      }
      // List items omit `kind` and `apiVersion`.
      for (const item of page.items) {
        const object = { ...item, kind: target.kind, apiVersion: apiVersionOf(target.kind) }
        current.set(keyOf(object), object)
      }
      next = page.metadata.continue ?? ''
      listed = page.metadata.resourceVersion
    } while (next !== '')
    for (const [key, object] of objects) if (!current.has(key)) drop(object)
    for (const [key, object] of current)
      if (objects.get(key)?.metadata.resourceVersion !== object.metadata.resourceVersion) put(object)
    version = listed
    synced = true
    firstSync.resolve()
    lastContactMs = clock.nowMs()
  }

  const handleEvent = (text: string): void => {
    const { type, object } = JSON.parse(text) as WatchEvent
    if (type === 'ERROR') throw new ApiError(object.code ?? 0, object.message ?? 'the watch failed')
    version = object.metadata.resourceVersion ?? version
    if (type === 'DELETED') drop(object)
    else if (type !== 'BOOKMARK') put(object)
  }

  const watch = async (signal: AbortSignal): Promise<void> => {
    counts.watches++
    const stop = new AbortController()
    const end = AbortSignal.any([signal, stop.signal])
    let lineMs = clock.nowMs()
    const onContact = (): void => {
      lineMs = lastContactMs = clock.nowMs()
    }
    const idleTimer = (async () => {
      while (!end.aborted) {
        await clock.wait(Math.max(1, lineMs + IDLE_TIMEOUT_MS - clock.nowMs()), end)
        if (clock.nowMs() - lineMs >= IDLE_TIMEOUT_MS) stop.abort()
      }
    })()
    const path = query({
      watch: 'true',
      allowWatchBookmarks: 'true',
      resourceVersion: version!,
      timeoutSeconds: String(Math.round(240 + 120 * clock.random())),
    })
    let eventError: unknown = null
    try {
      await kube.lines(path, end, onContact, (line) => {
        onContact()
        try {
          handleEvent(line)
        } catch (error) {
          eventError = error
          stop.abort()
        }
      })
    } catch (error) {
      if (eventError === null && !end.aborted) throw error
    } finally {
      stop.abort()
      await idleTimer
    }
    if (eventError !== null) throw eventError
  }

  return {
    target,
    get: (namespace, name) => objects.get(`${namespace}/${name}`) ?? null,
    all: () => objects.values(),
    hasSynced: () => synced,
    whenSynced: firstSync.promise,
    sinceContactMs: () => clock.nowMs() - lastContactMs,
    idleMs: () => clock.nowMs() - Math.max(lastContactMs, lastAttemptMs),
    counts,
    async run(signal) {
      let failures = 0
      while (!signal.aborted)
        try {
          lastAttemptMs = clock.nowMs()
          if (version === null) await list()
          await watch(signal)
          failures = 0
        } catch (error) {
          counts.errors++
          // After a connection error, resume from the same resource version. After any other error, such as
          // 410 Gone, relist to find the missed changes.
          if (!(error instanceof ApiError) || error.code !== 0) version = null
          if (!signal.aborted)
            onError(`${target.kind}: ${error instanceof Error ? error.message : String(error)}`)
          const backoffMs = Math.min(MAX_BACKOFF_MS, INITIAL_BACKOFF_MS * 2 ** Math.min(failures++, 10))
          await clock.wait(backoffMs * (0.5 + clock.random() / 2), signal)
        }
    },
  }
}
