// Copy-on-write for snapshots. While a snapshot is being read, each 64 KiB block is copied before its first
// modification. Only one snapshot can be active at a time.

/** Block size in bytes. */
export const BLOCK = 65536

export class CopyOnWrite {
  /** True while a snapshot is being read. Writers call `beforeWrite` only then. */
  active = false
  private readonly buffers: readonly Uint8Array[]
  /** One flag per block: 1 if it has already been read or copied. */
  private blockHandledFlags: Uint8Array[] = []
  private blockCopies: Map<number, Uint8Array>[] = []

  constructor(buffers: readonly Uint8Array[]) {
    this.buffers = buffers
  }

  begin(): void {
    if (this.active) throw new Error('a snapshot is already being read')
    this.blockHandledFlags = this.buffers.map((b) => new Uint8Array(Math.ceil(b.length / BLOCK)))
    this.blockCopies = this.buffers.map(() => new Map())
    this.active = true
  }

  end(): void {
    this.active = false
    this.blockHandledFlags = []
    this.blockCopies = []
  }

  /** Call before modifying bytes `from` to `to` (exclusive) of a buffer. */
  beforeWrite(buffer: number, from: number, to: number): void {
    const done = this.blockHandledFlags[buffer]!
    for (let block = Math.floor(from / BLOCK); block * BLOCK < to; block++) {
      if (done[block] === 1) continue
      done[block] = 1
      this.blockCopies[buffer]!.set(block, this.buffers[buffer]!.slice(block * BLOCK, (block + 1) * BLOCK))
    }
  }

  /**
   * Returns the block as it was when the snapshot began. The result is valid until the next write to the
   * table. Each block may be read only once.
   */
  read(buffer: number, block: number): Uint8Array {
    const copies = this.blockCopies[buffer]!
    const copy = copies.get(block)
    if (copy !== undefined) {
      copies.delete(block)
      return copy
    }
    this.blockHandledFlags[buffer]![block] = 1
    return this.buffers[buffer]!.subarray(block * BLOCK, (block + 1) * BLOCK)
  }
}
