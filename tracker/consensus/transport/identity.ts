// The identity query, which the transport answers itself. All other queries go to its owner.
// membership/bootstrap/probe.ts sends it.

import { encodeJson, text } from '@skep/wire/json.ts'
import * as v from 'valibot'
import { memberId } from './frames/frame-body.ts'
import type { LocalIdentity } from './frames/types.ts'

export const IDENTITY_QUERY: Uint8Array = encodeJson({ kind: 'identity' })
/** `clusterId` is '' before bootstrap. */
export const identitySchema = v.object({ clusterId: text, id: memberId, name: text })

export function isIdentityQuery(query: Uint8Array): boolean {
  return Buffer.compare(query, IDENTITY_QUERY) === 0
}

export function identityResponse({ clusterId, id, name }: LocalIdentity): Uint8Array {
  return encodeJson({ clusterId, id, name })
}
