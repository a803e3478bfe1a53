// Allocator for the page directories of large swarms. It hands out runs of 2^n words from one array and keeps
// a free list per size.

import type { CopyOnWrite } from './cow.ts'
import { C_DIRECTORY_FREE, C_DIRECTORY_TOP } from './layout.ts'

export class Directory {
  readonly words: Int32Array<SharedArrayBuffer>
  private readonly control: Int32Array<SharedArrayBuffer>
  private readonly capacityWords: number
  private readonly cow: CopyOnWrite
  private readonly bufferNumber: number

  constructor(
    words: SharedArrayBuffer,
    control: Int32Array<SharedArrayBuffer>,
    limit: number,
    cow: CopyOnWrite,
    buffer: number,
  ) {
    this.words = new Int32Array(words)
    this.control = control
    this.capacityWords = limit
    this.cow = cow
    this.bufferNumber = buffer
  }

  /** Allocates 2^bits uninitialized words and returns their offset, or -1 if the array is full. */
  allocate(bits: number): number {
    const head = C_DIRECTORY_FREE + bits
    const free = this.control[head]! - 1
    if (free >= 0) {
      this.control[head] = this.words[free]!
      return free
    }
    const top = this.control[C_DIRECTORY_TOP]!
    if (top + 2 ** bits > this.capacityWords) return -1
    this.control[C_DIRECTORY_TOP] = top + 2 ** bits
    return top
  }

  free(offset: number, bits: number): void {
    this.guardWords(offset, 1)
    const head = C_DIRECTORY_FREE + bits
    this.words[offset] = this.control[head]!
    this.control[head] = offset + 1
  }

  guardWords(offset: number, count: number): void {
    if (this.cow.active) this.cow.beforeWrite(this.bufferNumber, offset * 4, (offset + count) * 4)
  }
}
