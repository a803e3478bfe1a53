// Derives the secret swarm ID of a dataset (docs/decisions/datasets.md). The caller supplies HMAC, such
// as `createHmac` of node:crypto.

import { INFO_HASH_BYTES } from '../bittorrent/info-hash.ts'

type CreateHmac = (digest: 'sha256', key: string) => { update(text: string): { digest(): Uint8Array } }

/**
 * Returns the 20 bytes that replace a version's info-hash in announces and handshakes. `infoHash` is in
 * hexadecimal, and `agentsToken` is the secret that all agents of the cluster share.
 */
export function datasetSwarmId(createHmac: CreateHmac, agentsToken: string, infoHash: string): Uint8Array {
  return createHmac('sha256', agentsToken)
    .update(`dataset swarm ${infoHash}`)
    .digest()
    .subarray(0, INFO_HASH_BYTES)
}
