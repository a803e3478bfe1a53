// A checksum with which tests and the simulator compare whole tables.

import { BUFFER_NAMES, type Store } from '../table/store.ts'
import { checksum, usedBytesPerBuffer } from './snapshot.ts'

/** Returns a hash of the whole table. It is equal on members that have applied the same entries. */
export function tableChecksum(store: Store): number {
  let h = 0
  usedBytesPerBuffer(store).forEach((used, i) => {
    h = Math.imul(h ^ checksum(new Uint8Array(store.buffers[BUFFER_NAMES[i]!]).subarray(0, used)), 0x85ebca6b)
    h ^= h >>> 15
  })
  return h | 0
}
