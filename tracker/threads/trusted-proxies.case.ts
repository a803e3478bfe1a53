// Builds trusted proxies for tests.

import { parseNetworks } from '@skep/wire/net/network.ts'
import { TrustedProxies } from './trusted-proxies.ts'

/** Returns trusted proxies with these networks. They replace the networks of `proxies` if it is given. */
export function trust(networks: readonly string[], proxies = new TrustedProxies()): TrustedProxies {
  return proxies.replace(Buffer.concat(parseNetworks(networks)))
}
