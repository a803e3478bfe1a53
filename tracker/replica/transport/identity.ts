// The identity query, which the transport answers itself. All other queries go to its owner.
// membership/bootstrap/probe.ts sends it.

import type { LocalIdentity } from './frames/types.ts'

export const IDENTITY_QUERY: Uint8Array = new TextEncoder().encode('{"kind":"identity"}')

export function isIdentityQuery(query: Uint8Array): boolean {
  return Buffer.compare(query, IDENTITY_QUERY) === 0
}

export function identityResponse({ clusterId, id, name }: LocalIdentity): Uint8Array {
  return new TextEncoder().encode(JSON.stringify({ clusterId, id, name }))
}
