// Encodes and decodes the bodies of the v2 messages `hash request`, `hashes` and `hash reject` (BEP 52).
// merkle.ts verifies the hashes.

import { type HashRequest, NODE_BYTES } from './merkle.ts'

/** The 32-byte pieces root, then base layer, index, length and proof layers as big-endian u32 values. */
const REQUEST_BYTES = NODE_BYTES + 4 * 4

export type HashesMessage = {
  readonly request: HashRequest
  /** The concatenated 32-byte hashes. Empty in a request or reject. */
  readonly hashes: Uint8Array
}

export function encodeHashes(request: HashRequest, hashes: Uint8Array = new Uint8Array()): Uint8Array {
  const bytes = new Uint8Array(REQUEST_BYTES + hashes.length)
  const view = new DataView(bytes.buffer)
  bytes.set(request.piecesRoot)
  const { baseLayer, index, length, proofLayers } = request
  for (const [i, word] of [baseLayer, index, length, proofLayers].entries())
    view.setUint32(NODE_BYTES + 4 * i, word)
  bytes.set(hashes, REQUEST_BYTES)
  return bytes
}

/**
 * Returns null if the body is too short or ends with a partial hash. The result contains views into `body`.
 */
export function decodeHashes(body: Uint8Array): HashesMessage | null {
  if (body.length < REQUEST_BYTES || (body.length - REQUEST_BYTES) % NODE_BYTES !== 0) return null
  const view = new DataView(body.buffer, body.byteOffset)
  const [baseLayer, index, length, proofLayers] = [0, 1, 2, 3].map((i) => view.getUint32(NODE_BYTES + 4 * i))
  return {
    request: {
      piecesRoot: body.subarray(0, NODE_BYTES),
      baseLayer: baseLayer!,
      index: index!,
      length: length!,
      proofLayers: proofLayers!,
    },
    hashes: body.subarray(REQUEST_BYTES),
  }
}
