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
  readonly labelSelector: string
}

export type CacheChange = { readonly type: 'put' | 'gone'; readonly object: KubeObject }

type WatchEvent = {
  readonly type: string
  readonly object: KubeObject & { readonly code?: number; readonly message?: string }
}

type ListPage = {
  readonly metadata: { readonly resourceVersion: string; readonly continue?: string }
  readonly items: readonly KubeObject[]
}

const keyOf = ({ metadata }: KubeObject): string => `${metadata.namespace ?? ''}/${metadata.name}`

export class Cache {
  readonly target: WatchTarget
  /** Numbers of watches started, lists and errors, for metrics. */
  readonly requestCounts = { watches: 0, lists: 0, errors: 0 }
  readonly #firstSync = Promise.withResolvers<void>()
  readonly whenSynced = this.#firstSync.promise
  readonly #kube: Pick<Kube, 'request' | 'lines'>
  readonly #clock: Clock
  readonly #onChange: (change: CacheChange) => void
  readonly #onError: (message: string) => void
  readonly #objects = new Map<string, KubeObject>()
  #synced = false
  #lastContactMs: number
  #lastAttemptMs: number
  /** Resource version to watch from. Null if a list is needed first. */
  #resourceVersion: string | null = null

  constructor(
    kube: Pick<Kube, 'request' | 'lines'>,
    target: WatchTarget,
    clock: Clock,
    onChange: (change: CacheChange) => void,
    onError: (message: string) => void,
  ) {
    this.#kube = kube
    this.target = target
    this.#clock = clock
    this.#onChange = onChange
    this.#onError = onError
    this.#lastContactMs = this.#lastAttemptMs = clock.nowMs()
  }

  get(namespace: string, name: string): KubeObject | null {
    return this.#objects.get(`${namespace}/${name}`) ?? null
  }

  all(): Iterable<KubeObject> {
    return this.#objects.values()
  }

  /** True once the initial list has completed. */
  hasSynced(): boolean {
    return this.#synced
  }

  /** Returns the milliseconds since the last contact with the server. */
  msSinceLastContact(): number {
    return this.#clock.nowMs() - this.#lastContactMs
  }

  /** Returns the milliseconds since the last contact or attempt. A large value means that `run` is stuck. */
  msSinceLastActivity(): number {
    return this.#clock.nowMs() - Math.max(this.#lastContactMs, this.#lastAttemptMs)
  }

  /** Runs until the signal is aborted. Never rejects. */
  async run(signal: AbortSignal): Promise<void> {
    let failures = 0
    while (!signal.aborted)
      try {
        this.#lastAttemptMs = this.#clock.nowMs()
        if (this.#resourceVersion === null) await this.#list()
        await this.#watch(signal)
        failures = 0
      } catch (error) {
        this.requestCounts.errors++
        // After a connection error, resume from the same resource version. After any other error, such as
        // 410 Gone, relist to find the missed changes.
        if (!(error instanceof ApiError) || error.code !== 0) this.#resourceVersion = null
        if (!signal.aborted)
          this.#onError(`${this.target.kind}: ${error instanceof Error ? error.message : String(error)}`)
        const backoffMs = Math.min(MAX_BACKOFF_MS, INITIAL_BACKOFF_MS * 2 ** Math.min(failures++, 10))
        await this.#clock.wait(backoffMs * (0.5 + this.#clock.random() / 2), signal)
      }
  }

  async #list(): Promise<void> {
    this.requestCounts.lists++
    const { kind } = this.target
    const current = new Map<string, KubeObject>()
    let page: ListPage | undefined
    do {
      const path = this.#path({ limit: String(PAGE_SIZE), continue: page?.metadata.continue ?? '' })
      page = (await this.#kube.request({ method: 'GET', path })) as ListPage
      // List items omit `kind` and `apiVersion`.
      for (const item of page.items)
        current.set(keyOf(item), { ...item, kind, apiVersion: apiVersionOf(kind) })
    } while (page.metadata.continue)
    for (const [key, object] of this.#objects) if (!current.has(key)) this.#drop(object)
    for (const [key, object] of current)
      if (this.#objects.get(key)?.metadata.resourceVersion !== object.metadata.resourceVersion)
        this.#put(object)
    this.#resourceVersion = page.metadata.resourceVersion
    this.#synced = true
    this.#firstSync.resolve()
    this.#lastContactMs = this.#clock.nowMs()
  }

  async #watch(signal: AbortSignal): Promise<void> {
    this.requestCounts.watches++
    const clock = this.#clock
    const stop = new AbortController()
    const end = AbortSignal.any([signal, stop.signal])
    let lineMs = clock.nowMs()
    const onContact = (): void => {
      lineMs = this.#lastContactMs = clock.nowMs()
    }
    const idleTimer = (async () => {
      while (!end.aborted) {
        await clock.wait(Math.max(1, lineMs + IDLE_TIMEOUT_MS - clock.nowMs()), end)
        if (clock.nowMs() - lineMs >= IDLE_TIMEOUT_MS) stop.abort()
      }
    })()
    const path = this.#path({
      watch: 'true',
      allowWatchBookmarks: 'true',
      resourceVersion: this.#resourceVersion!,
      timeoutSeconds: String(Math.round(240 + 120 * clock.random())),
    })
    let eventError: unknown = null
    try {
      await this.#kube.lines(path, end, onContact, (line) => {
        onContact()
        try {
          this.#handleEvent(JSON.parse(line) as WatchEvent)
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

  #handleEvent({ type, object }: WatchEvent): void {
    if (type === 'ERROR') throw new ApiError(object.code ?? 0, object.message ?? 'the watch failed')
    this.#resourceVersion = object.metadata.resourceVersion ?? this.#resourceVersion
    if (type === 'DELETED') this.#drop(object)
    else if (type !== 'BOOKMARK') this.#put(object)
  }

  #put(object: KubeObject): void {
    this.#objects.set(keyOf(object), object)
    this.#onChange({ type: 'put', object })
  }

  #drop(object: KubeObject): void {
    if (this.#objects.delete(keyOf(object))) this.#onChange({ type: 'gone', object })
  }

  /** Returns the path of the collection with the label selector and the non-empty `parameters`. */
  #path(parameters: Record<string, string>): string {
    const { kind, namespace, labelSelector } = this.target
    const query = Object.entries({ labelSelector, ...parameters }).filter(([, value]) => value !== '')
    return `${pathOf(kind, namespace)}?${new URLSearchParams(query)}`
  }
}
