// Persists the routing table between runs, as BEP 5 recommends. The format is a bencoded dictionary with `id`
// and `nodes` for IPv4 and `id6` and `nodes6` for IPv6, with nodes in compact form. Malformed fields are
// ignored, and a saved node must respond before it is used.

import { decode, encode } from '@skep/wire/bittorrent/bencode.ts'
import {
  type Family,
  NODE_ID_BYTES,
  type NodeInfo,
  readNodes,
  writeNodes,
} from '@skep/wire/bittorrent/dht.ts'

/** Maximum number of nodes saved per address family. All of them are pinged at the next start. */
export const MAX_SAVED_NODES = 128
const BENCODE_LIMITS = { depth: 2, bytes: 64 * 1024, values: 32 }

export type SavedNodeState = { readonly id: Uint8Array | null; readonly nodes: readonly NodeInfo[] }

const STATE_KEYS_BY_FAMILY = { 4: ['id', 'nodes'], 6: ['id6', 'nodes6'] } as const

export function decodeSavedState(bytes: Uint8Array | null, family: Family): SavedNodeState {
  const decoded = bytes === null ? null : decode(bytes, BENCODE_LIMITS)
  if (!decoded?.ok || !(decoded.value instanceof Map)) return { id: null, nodes: [] }
  const [id, nodes] = STATE_KEYS_BY_FAMILY[family].map((key) =>
    (decoded.value as ReadonlyMap<string, Uint8Array>).get(key),
  )
  return {
    id: id instanceof Uint8Array && id.length === NODE_ID_BYTES ? id : null,
    nodes: readNodes(nodes, family).slice(0, MAX_SAVED_NODES),
  }
}

/** Bencodes the node IDs and routing table nodes, omitting an address family without an ID. */
export function encodeSavedState(saved: { readonly [family in Family]: SavedNodeState }): Uint8Array {
  const members = ([4, 6] as const).flatMap((family) => {
    const familyState = saved[family]
    if (familyState.id === null) return []
    const [id, nodes] = STATE_KEYS_BY_FAMILY[family]
    return [
      [id, familyState.id],
      [nodes, writeNodes(familyState.nodes)],
    ] as const
  })
  return encode(Object.fromEntries(members))
}
