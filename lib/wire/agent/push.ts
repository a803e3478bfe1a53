// SSRF policy for Web Push. It allows public addresses and the push services that the operator has
// configured.

import { scopeOf } from '../net/scope.ts'

const HTTPS_PORT = 443

/**
 * Creates the address check. `services` are URLs of push services that may be on private networks, and
 * `optionName` is the option that sets them. The check returns null if the address is allowed, otherwise the
 * reason.
 */
export function pushAddressPolicy(
  services: readonly string[],
  optionName: string,
): (address: string, host: string, port: number) => string | null {
  const configured = new Set(
    services.map((url) => {
      const { hostname, port } = new URL(url)
      return `${hostname} ${port || HTTPS_PORT}`
    }),
  )
  return (address, host, port) =>
    scopeOf(address) === 'global' || configured.has(`${host.includes(':') ? `[${host}]` : host} ${port}`)
      ? null
      : `is not a public address; allow a private push service with ${optionName}`
}
