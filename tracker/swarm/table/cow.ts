// Copy-on-write for snapshots. While a snapshot is being read, each 64 KiB block is copied before its first
// modification. Only one snapshot can be active at a time.

/** Block size in bytes. */
export const COW_BLOCK_BYTES = 65536

export class CopyOnWrite {
  /** True while a snapshot is being read. Writers call `copyBeforeWrite` only then. */
  isSnapshotActive = false
  private readonly buffers: readonly Uint8Array[]
  /**
   * For each buffer, one flag per 64 KiB block: 1 if the running snapshot has already read the block or has a
   * copy of it.
   */
  private blockReadOrCopiedFlags: Uint8Array[] = []
  private originalBlocksByBuffer: Map<number, Uint8Array>[] = []

  constructor(buffers: readonly Uint8Array[]) {
    this.buffers = buffers
  }

  beginSnapshot(): void {
    if (this.isSnapshotActive) throw new Error('a snapshot is already being read')
    this.blockReadOrCopiedFlags = this.buffers.map(
      (b) => new Uint8Array(Math.ceil(b.length / COW_BLOCK_BYTES)),
    )
    this.originalBlocksByBuffer = this.buffers.map(() => new Map())
    this.isSnapshotActive = true
  }

  endSnapshot(): void {
    this.isSnapshotActive = false
    this.blockReadOrCopiedFlags = []
    this.originalBlocksByBuffer = []
  }

  /** Call before modifying bytes `from` to `to` (exclusive) of a buffer. */
  copyBeforeWrite(buffer: number, from: number, to: number): void {
    const done = this.blockReadOrCopiedFlags[buffer]!
    for (let block = Math.floor(from / COW_BLOCK_BYTES); block * COW_BLOCK_BYTES < to; block++) {
      if (done[block] === 1) continue
      done[block] = 1
      this.originalBlocksByBuffer[buffer]!.set(
        block,
        this.buffers[buffer]!.slice(block * COW_BLOCK_BYTES, (block + 1) * COW_BLOCK_BYTES),
      )
    }
  }

  /**
   * Returns the block as it was when the snapshot began. The result is valid until the next write to the
   * table. Each block may be read only once.
   */
  readSnapshotBlock(buffer: number, block: number): Uint8Array {
    const copies = this.originalBlocksByBuffer[buffer]!
    const copy = copies.get(block)
    if (copy !== undefined) {
      copies.delete(block)
      return copy
    }
    this.blockReadOrCopiedFlags[buffer]![block] = 1
    return this.buffers[buffer]!.subarray(block * COW_BLOCK_BYTES, (block + 1) * COW_BLOCK_BYTES)
  }
}
