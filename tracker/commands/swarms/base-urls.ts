// Parses the `--http` option into base URLs of the tracker's gRPC/Connect API.

import { UsageError } from '@skep/runtime/command.ts'

/** Maximum number of replica addresses. */
const MAX_ENDPOINTS = 16

/**
 * Returns the base URLs for a comma-separated list of `host`, `host:port`, `[v6]:port` or full URLs. `port`
 * is the default port. Throws `UsageError`.
 */
export function parseEndpoints(text: string, port: number): readonly string[] {
  const endpoints = text.split(',').map((endpoint) => parseEndpoint(endpoint.trim(), port))
  if (endpoints.length > MAX_ENDPOINTS)
    throw new UsageError(`--http takes at most ${MAX_ENDPOINTS} addresses`)
  return [...new Set(endpoints)]
}

function parseEndpoint(text: string, port: number): string {
  const isUrl = /^https?:\/\//i.test(text)
  // More than one colon indicates an IPv6 address without brackets.
  const host = /^[0-9a-f]*:[0-9a-f:.]*:[0-9a-f:.]*$/i.test(text) ? `[${text}]` : text
  const url = URL.parse(isUrl ? text : `http://${host}`)
  if (url === null || text === '' || url.username !== '' || url.search !== '' || url.pathname !== '/')
    throw new UsageError(`--http ${text}: expected a host and HTTP port, such as tracker.example.org:${port}`)
  const hasPort = isUrl || /:\d+$/.test(host.replace(/^\[.*\]/, ''))
  if (!hasPort) url.port = String(port)
  return url.origin
}
