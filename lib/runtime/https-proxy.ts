// Selects the requests that go through the proxy in `HTTPS_PROXY`, as curl does.

import type { AgentOptions } from 'node:http'
import { Agent } from 'node:https'

/**
 * Returns an agent that tunnels through the proxy with CONNECT, or null if there is no proxy. `covers` is
 * false for plain HTTP, and for the domains and addresses in `NO_PROXY`. Throws if the proxy is invalid.
 */
export function openHttpsProxy(env: NodeJS.ProcessEnv, options: AgentOptions) {
  const url = env.https_proxy || env.HTTPS_PROXY
  if (!url) return null
  const proxy = url.includes('://') ? url : `http://${url}`
  // Node would ignore another kind of proxy, and connect directly.
  if (!/^https?:$/.test(URL.parse(proxy)?.protocol ?? ''))
    throw new Error('HTTPS_PROXY must be an http:// or https:// URL')
  const exceptions = (env.no_proxy ?? env.NO_PROXY ?? '').toLowerCase().split(/[\s,]+/)
  return {
    agent: new Agent({ ...options, proxyEnv: { HTTPS_PROXY: proxy } }),
    covers: ({ protocol, hostname }: URL): boolean =>
      protocol === 'https:' &&
      !exceptions.some((name) => name === '*' || `.${hostname}`.endsWith(name.replace(/^\*?\.?/, '.'))),
  }
}
export type HttpsProxy = ReturnType<typeof openHttpsProxy>
