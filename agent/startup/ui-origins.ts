// Computes the origins at which other devices can open this agent's web UI. With TLS, it prefers the names
// and addresses that the certificate covers.

import { addressesForHost } from '@skep/runtime/addresses.ts'
import type { PairingOffer } from '@skep/wire/agent/control.ts'
import { isLoopbackUrl } from '@skep/wire/agent/pairing.ts'

export type ControlEndpoint = {
  readonly host: string
  readonly port: number
  /** Additional host names from `--control-names`. */
  readonly extraHostNames: readonly string[]
  /** The certificate's subject alternative names, as in `Certificate.names`. Null if TLS is off. */
  readonly certificateNames: string | null
}

export function webUiOrigins({
  host,
  port,
  extraHostNames,
  certificateNames,
}: ControlEndpoint): Pick<PairingOffer, 'origins' | 'local'> {
  // `::` also accepts IPv4. List those addresses first, because they are easier to type.
  const addresses =
    host === '::' ? [...addressesForHost('0.0.0.0'), ...addressesForHost('::')] : addressesForHost(host)
  const outside = addresses.filter((address) => !isLoopbackUrl(`http://${address}`))
  const local = outside.length === 0
  const all = local ? addresses : [...outside, ...extraHostNames]
  const scheme = certificateNames === null ? 'http' : 'https'
  const covered =
    certificateNames === null ? all : all.filter((one) => certificateCovers(certificateNames, one))
  return { origins: (covered.length > 0 ? covered : all).map((one) => `${scheme}://${one}:${port}`), local }
}

/**
 * True if the certificate lists `name`. IPv6 addresses never match, because OpenSSL formats them differently.
 */
function certificateCovers(subjectAltNames: string, name: string): boolean {
  return subjectAltNames
    .split(', ')
    .some((one) => one.slice(one.indexOf(':') + 1).toLowerCase() === name.toLowerCase())
}
