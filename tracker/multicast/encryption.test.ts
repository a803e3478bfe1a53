// Tests that sidecar announcements can be decrypted with any valid key of the cluster and with no other key.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { decodeNeighbor, encodeNeighbor, type NeighborMessage } from '@skep/wire/tracker/neighbor.ts'
import { deriveSidecarKey } from './encryption.ts'

const CLUSTER_ID = 'c1'.repeat(16)
const SIDECAR_ANNOUNCEMENT: NeighborMessage = {
  neighbor: { name: 'r1', addresses: ['192.0.2.1', '2001:db8::1'], udpPort: 6969, httpPort: 8168 },
  session: '0123456789abcdef',
  counter: 7,
  seenSessions: ['00'.repeat(8), 'ff'.repeat(8)],
}
const [OLD_KEY, NEW_KEY, OTHER_KEY] = ['a', 'b', 'c'].map((letter) =>
  deriveSidecarKey(letter.repeat(64)),
) as [
  ReturnType<typeof deriveSidecarKey>,
  ReturnType<typeof deriveSidecarKey>,
  ReturnType<typeof deriveSidecarKey>,
]

test('any valid key decrypts an announcement, and other keys and clusters do not', () => {
  const bytes = encodeNeighbor(CLUSTER_ID, OLD_KEY, SIDECAR_ANNOUNCEMENT)
  assert.deepEqual(decodeNeighbor(bytes, CLUSTER_ID, [NEW_KEY, OLD_KEY]), {
    kind: 'message',
    message: SIDECAR_ANNOUNCEMENT,
  })
  assert.deepEqual(decodeNeighbor(bytes, CLUSTER_ID, [NEW_KEY, OTHER_KEY]), { kind: 'invalid' })
  assert.deepEqual(decodeNeighbor(bytes, 'c2'.repeat(16), [OLD_KEY]), {
    kind: 'other-cluster',
    cluster: CLUSTER_ID,
  })
  assert.equal(Buffer.from(bytes).includes('192.0.2.1'), false)
})

test('an encrypted announcement with a flipped bit or missing bytes is rejected', () => {
  const bytes = encodeNeighbor(CLUSTER_ID, OLD_KEY, SIDECAR_ANNOUNCEMENT)
  for (let bit = 0; bit < bytes.length * 8; bit++) {
    const damaged = Uint8Array.from(bytes)
    damaged[bit >> 3]! ^= 1 << (bit & 7)
    assert.notEqual(decodeNeighbor(damaged, CLUSTER_ID, [OLD_KEY]).kind, 'message', `bit ${bit}`)
  }
  for (let length = 0; length < bytes.length; length++)
    assert.notEqual(
      decodeNeighbor(bytes.subarray(0, length), CLUSTER_ID, [OLD_KEY]).kind,
      'message',
      `${length} bytes`,
    )
})
