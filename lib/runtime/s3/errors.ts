// Interprets the error responses of S3 and other HTTP servers.

import type { IncomingHttpHeaders } from 'node:http'

/** S3 rejects a signature if the clocks differ by more. */
const MAX_CLOCK_SKEW_MS = 900_000

/** True if a request that got this HTTP status may succeed later. */
export function isBusyStatus(status: number): boolean {
  return (status >= 500 && status !== 501) || status === 429 || status === 408
}

/**
 * Returns the status, S3's error code and a hint. The rest of the body can repeat credentials. `deniedHint`
 * says what to do about status 401 or 403.
 */
export function describeRefusal(
  status: number,
  headers: IncomingHttpHeaders,
  body: string,
  deniedHint: string,
): string {
  const code = /<Code>([A-Za-z]{1,63})</.exec(body)?.[1] ?? ''
  const region = /<Region>([\w-]{1,63})</.exec(body)?.[1] ?? headers['x-amz-bucket-region']?.slice(0, 63)
  // Servers have no common code for a wrong clock, and some name their region in every error.
  const hint =
    status === 404
      ? '; check the name'
      : code && Math.abs(Date.parse(headers.date!) - Date.now()) > MAX_CLOCK_SKEW_MS
        ? "; this machine's clock differs from the server's by more than 15 minutes"
        : status === 401 || status === 403
          ? `; ${deniedHint}`
          : region && /^(Authorization|IllegalLocation|PermanentRedirect|$)/.test(code)
            ? `; the bucket is in the region ${region}, so set AWS_REGION to that`
            : ''
  return `HTTP status ${status}${code && ` (${code})`}${hint}`
}
