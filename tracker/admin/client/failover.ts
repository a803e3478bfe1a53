// Sends the calls of `skep ctl` to another replica if the selected one is down. The replica is chosen once,
// before the first call, so a request that may have taken effect is never repeated.

import { Code, ConnectError, type Interceptor } from '@connectrpc/connect'
import { UsageError } from '@skep/runtime/command.ts'

export const FALLBACK_OPTION = [
  '--fallback <host:port,...>',
  'Control API addresses to try if the selected replica is down. Default: the members known in --data-dir.',
] as const

/** Returns the base URLs for the value of `--fallback`. The scheme and default port are those of `url`. */
export function parseFallbackUrls(text: string, url: string): string[] {
  return text.split(',').map((address) => {
    const { protocol, port } = new URL(url)
    const parsed = URL.parse(`${protocol}//${address}${/:\d+$/.test(address) ? '' : `:${port}`}`)
    if (parsed === null || parsed.href !== `${parsed.origin}/`)
      throw new UsageError(`--fallback ${address}: expected a host and control port, such as 10.0.0.2:8169`)
    return parsed.origin
  })
}

/** A replica that does not send its status within this time is skipped. A frozen one accepts connections. */
const PROBE_TIMEOUT_MS = 3000
const UNREACHABLE_PATTERN =
  /ECONNREFUSED|ENOTFOUND|EAI_AGAIN|ECONNRESET|E(HOST|NET)UNREACH|ETIMEDOUT|socket hang up/

export type FailoverOptions = {
  /** Base URLs of the other replicas, in the order in which they are tried. */
  readonly otherUrls: readonly string[]
  /** Called with the URL of the replica that is used instead. */
  readonly onFailover: (url: string) => void
}

/** Returns the network error's code if the server could not be reached, or null otherwise. */
export function networkErrorCode(error: unknown): string | null {
  if (!(error instanceof ConnectError)) return null
  const text = `${String(error.cause)} ${(error.cause as NodeJS.ErrnoException)?.code} ${error.message}`
  return UNREACHABLE_PATTERN.exec(text)?.[0] ?? null
}

/** Returns the interceptor. `getStatus` calls the Status method of the replica at a base URL. */
export function failoverInterceptor(
  url: string,
  { otherUrls, onFailover }: FailoverOptions,
  getStatus: (url: string, timeoutMs: number) => Promise<unknown>,
): Interceptor {
  const isDown = (candidate: string): Promise<boolean> =>
    getStatus(candidate, PROBE_TIMEOUT_MS).then(
      () => false,
      (error) => networkErrorCode(error) !== null || ConnectError.from(error).code === Code.DeadlineExceeded,
    )
  const choose = async (): Promise<string> => {
    if (otherUrls.length === 0 || !(await isDown(url))) return url
    for (const other of otherUrls)
      if (!(await isDown(other))) {
        onFailover(other)
        return other
      }
    return url
  }
  let chosen: Promise<string> | undefined
  return (next) => async (request) => {
    chosen ??= choose()
    return await next({ ...request, url: request.url.replace(url, await chosen) })
  }
}
