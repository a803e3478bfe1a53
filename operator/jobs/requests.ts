// Sends the requests of the backup and restore Jobs to S3 and STS, and repeats them during an outage.

import http from 'node:http'
import https from 'node:https'
import { setTimeout as sleep } from 'node:timers/promises'
import type { HttpsProxy } from '@skep/runtime/https-proxy.ts'
import { describeRefusal, isBusyStatus } from '@skep/runtime/s3/errors.ts'

const REQUEST_TIMEOUT_MS = 120_000
const RETRY_DELAYS_MS = [500, 2000, 8000]

export class RequestFailed extends Error {
  /** The HTTP status, or 0 if there was no response. */
  readonly status: number
  constructor(message: string, status: number) {
    super(message)
    this.status = status
  }
}

type Request = {
  readonly method: string
  readonly url: string
  readonly headers: http.OutgoingHttpHeaders
  readonly body?: Buffer | string | undefined
}

/**
 * Returns a successful response, or rejects with `RequestFailed`. `deniedHint` says what to do about status
 * 401 or 403. An error contains neither the query nor the body, because they can hold credentials.
 */
export async function sendWithRetries(request: Request, proxy: HttpsProxy, deniedHint: string) {
  const agent = proxy?.covers(new URL(request.url)) ? proxy.agent : undefined
  for (let attempt = 0; ; attempt++) {
    let failure: string
    let status = 0
    let isFinal = attempt === RETRY_DELAYS_MS.length
    try {
      const response = await exchange(request, agent)
      status = response.status
      if (status < 300) return response
      failure = describeRefusal(status, response.headers, await response.text(), deniedHint)
      isFinal ||= !isBusyStatus(status)
    } catch (error) {
      // The message can quote the signed URL, or the proxy's password.
      const { name, code = name } = error as NodeJS.ErrnoException
      failure = `${name === 'AbortError' ? 'timeout' : code}; check the endpoint and ${agent ? 'HTTPS_PROXY' : 'the network'}`
    }
    if (isFinal)
      throw new RequestFailed(`cannot ${request.method} ${request.url.split('?')[0]}: ${failure}`, status)
    await sleep(RETRY_DELAYS_MS[attempt])
  }
}

/** Sends one request, and reads the whole response. `fetch` would copy each part several times. */
async function exchange({ url, body, ...options }: Request, agent: http.Agent | undefined) {
  const signal = AbortSignal.timeout(REQUEST_TIMEOUT_MS)
  const response = await new Promise<http.IncomingMessage>((resolve, reject) =>
    (url.startsWith('https:') ? https : http)
      .request(url, { ...options, agent, signal }, resolve)
      .on('error', reject)
      .end(body),
  )
  const chunks: Buffer[] = await response.toArray()
  const text = async () => Buffer.concat(chunks).toString()
  return { status: response.statusCode!, headers: response.headers, chunks, text }
}
