// Minimal HTTPS client for the Kubernetes API, with plain and streaming requests and no retries.
// @kubernetes/client-node is used only to load the kubeconfig or service account credentials: its generated
// clients do not support server-side apply of plain objects, and its watches are known to stall.

import { readFileSync } from 'node:fs'
import { request as httpRequest, type IncomingMessage } from 'node:http'
import { type Agent, request as httpsRequest, type RequestOptions } from 'node:https'
import type { Readable } from 'node:stream'
import { KubeConfig } from '@kubernetes/client-node'
import { ApiError } from '../model/ports.ts'

/** Default request timeout. */
const REQUEST_TIMEOUT_MS = 15_000
/** Maximum size of a response, such as one page of a list. */
const MAX_RESPONSE_BYTES = 64 * 1024 * 1024
/** File with the service account's namespace. */
const NAMESPACE_FILE = '/var/run/secrets/kubernetes.io/serviceaccount/namespace'

export type KubeRequest = {
  readonly method: 'GET' | 'POST' | 'PUT' | 'PATCH' | 'DELETE'
  /** Request path, including the query string. */
  readonly path: string
  readonly body?: unknown
  readonly contentType?: string
  readonly timeoutMs?: number
}

export type Kube = {
  readonly server: string
  /** Namespace of the service account or of the current kubeconfig context. */
  readonly namespace: string
  /** Sends a request and returns the parsed JSON response. Rejects with `ApiError`. */
  ask(ask: KubeRequest): Promise<unknown>
  /**
   * Streams a response line by line until it ends or `signal` is aborted. Rejects with `ApiError` if the
   * request fails or the stream breaks.
   */
  lines(path: string, signal: AbortSignal, onOpen: () => void, onLine: (line: string) => void): Promise<void>
}

/**
 * Creates a client from $KUBECONFIG, ~/.kube/config or the pod's service account. Throws if no cluster is
 * configured.
 */
export const openKube = (): Kube => {
  const config = new KubeConfig()
  config.loadFromDefault()
  const cluster = config.getCurrentCluster()
  if (cluster === null) throw new Error('no service account or kubeconfig found')
  return {
    server: cluster.server,
    namespace: ownNamespace(config),
    ask: async (ask) =>
      parseResponse(ask, await readResponse(await send(config, cluster.server, ask, undefined))),
    async lines(path, signal, onOpen, onLine) {
      const ask: KubeRequest = { method: 'GET', path }
      const response = await send(config, cluster.server, ask, signal)
      if (response.statusCode !== 200) parseResponse(ask, await readResponse(response))
      onOpen()
      await linesOf(response, onLine)
    },
  }
}

/**
 * Calls `onLine` for each line of the stream. Resolves on a clean end. Rejects with `ApiError` (code 0) on
 * any other kind of close or an oversized line, so that a watch never waits on a dead stream.
 */
export const linesOf = (stream: Readable, onLine: (line: string) => void): Promise<void> =>
  new Promise((resolve, reject) => {
    let rest = ''
    let ended = false
    stream.setEncoding('utf8')
    stream.on('data', (piece: string) => {
      const lines = (rest + piece).split('\n')
      rest = lines.pop()!
      if (rest.length > MAX_RESPONSE_BYTES)
        stream.destroy(new Error(`a line of the response exceeds ${MAX_RESPONSE_BYTES} characters`))
      for (const line of lines) if (line !== '') onLine(line)
    })
    stream.on('end', () => {
      ended = true
    })
    const broken = (why: string, cause?: Error): void =>
      reject(new ApiError(0, `the stream was interrupted: ${why}`, cause === undefined ? {} : { cause }))
    stream.on('error', (error) => broken(error.message, error))
    // `close` is always the last event.
    stream.on('close', () => (ended ? resolve() : broken('closed')))
  })

const ownNamespace = (config: KubeConfig): string => {
  try {
    return readFileSync(NAMESPACE_FILE, 'utf8').trim()
  } catch {
    return config.getContextObject(config.getCurrentContext())?.namespace ?? 'default'
  }
}

const send = async (
  config: KubeConfig,
  server: string,
  { method, path, body, contentType = 'application/json', timeoutMs = REQUEST_TIMEOUT_MS }: KubeRequest,
  signal: AbortSignal | undefined,
): Promise<IncomingMessage> => {
  const url = new URL(path, server)
  const text = body === undefined ? undefined : JSON.stringify(body)
  const options: RequestOptions = {
    method,
    headers: {
      accept: 'application/json',
      ...(text === undefined
        ? {}
        : { 'content-type': contentType, 'content-length': String(Buffer.byteLength(text)) }),
    },
  }
  await config.applyToHTTPSOptions(options)
  enableKeepAlive(options.agent)
  return await new Promise((resolve, reject) => {
    const fail = (cause: Error): void =>
      reject(new ApiError(0, `${method} ${url.pathname}: ${cause.message}`, { cause }))
    const make = url.protocol === 'http:' ? httpRequest : httpsRequest
    const outgoing = make(url, { ...options, ...(signal === undefined ? {} : { signal }) })
    // The timeout covers only the response headers, so it also applies to streams.
    const timer = setTimeout(
      () => outgoing.destroy(new Error(`no response within ${timeoutMs} ms`)),
      timeoutMs,
    )
    outgoing.on('error', (error) => {
      clearTimeout(timer)
      fail(error)
    })
    outgoing.on('socket', (socket) => socket.setKeepAlive(true, 15_000))
    outgoing.on('response', (response) => {
      clearTimeout(timer)
      resolve(response)
    })
    outgoing.end(text)
  })
}

/**
 * Enables keep-alive on the agent that the library creates for each cluster. Without it, every request needs
 * a TLS handshake.
 */
const enableKeepAlive = (agent: RequestOptions['agent']): void => {
  if (typeof agent !== 'object') return
  const own = agent as Agent & { keepAlive?: boolean }
  own.keepAlive = true
}

type RawResponse = { readonly code: number; readonly text: string }

const readResponse = async (response: IncomingMessage): Promise<RawResponse> => {
  const timer = setTimeout(
    () => response.destroy(new Error('timed out reading the response body')),
    REQUEST_TIMEOUT_MS,
  )
  try {
    const pieces: Buffer[] = []
    let bytes = 0
    for await (const piece of response) {
      bytes += (piece as Buffer).length
      if (bytes > MAX_RESPONSE_BYTES) throw new Error(`the response exceeds ${MAX_RESPONSE_BYTES} bytes`)
      pieces.push(piece as Buffer)
    }
    return { code: response.statusCode ?? 0, text: Buffer.concat(pieces).toString('utf8') }
  } catch (cause) {
    throw new ApiError(0, cause instanceof Error ? cause.message : String(cause), { cause })
  } finally {
    clearTimeout(timer)
  }
}

const parseResponse = ({ method, path }: KubeRequest, { code, text }: RawResponse): unknown => {
  if (code >= 200 && code < 300) return text === '' ? {} : JSON.parse(text)
  throw new ApiError(code, `${method} ${path.split('?')[0]}: ${code} ${messageOf(text)}`)
}

/** Returns the message of a Status object, or the start of any other error body. */
const messageOf = (text: string): string => {
  try {
    const { message } = JSON.parse(text) as { message?: unknown }
    if (typeof message === 'string') return message
  } catch {
    // Not JSON, for example a proxy's error page.
  }
  return text.slice(0, 200)
}
