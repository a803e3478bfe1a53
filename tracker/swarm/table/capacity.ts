// The current limits of the table. They are replicated, because they decide which peers are stored. Each
// replica reserves its buffers for its own `--memory`, which may be larger, so the table can grow in place.

import { memoryTooSmallMessage } from '@skep/wire/tracker/table-memory.ts'
import type { Control } from '../records/control.ts'
import * as layout from './layout.ts'
import type { TableLimits } from './limits.ts'

/** The cluster's table is larger than this replica's `--memory`. */
export class MemoryTooSmall extends Error {
  override readonly name = 'MemoryTooSmall'
  constructor(memoryMiB: number, requiredMiB: number) {
    super(memoryTooSmallMessage(memoryMiB, requiredMiB))
  }
}

/** One thread's view of the limits. It notices a growth or a loaded snapshot at the next read. */
export class TableCapacity {
  declare private readonly buffers: layout.StoreBuffers
  declare private readonly control: Control
  declare private cachedLimits: TableLimits
  private cachedGrownMiB = 0

  constructor(buffers: layout.StoreBuffers, control: Control) {
    this.buffers = buffers
    this.control = control
    this.cachedLimits = buffers.bootstrapLimits
  }

  /** The `--memory` in MiB to which the table has grown, or 0 if it never has. */
  get grownMiB(): number {
    return this.control.grownMiB
  }

  /** The `--memory` that every member needs, in MiB. */
  get memoryMiB(): number {
    return this.grownMiB || Math.ceil(layout.memoryForTableLimits(this.buffers.bootstrapLimits) / 2 ** 20)
  }

  /** The current limits. It is the same object until they change. */
  get limits(): TableLimits {
    if (this.grownMiB !== this.cachedGrownMiB) {
      this.cachedGrownMiB = this.grownMiB
      this.cachedLimits = layout.grownLimits(this.buffers.bootstrapLimits, this.cachedGrownMiB)
    }
    return this.cachedLimits
  }

  /** Throws MemoryTooSmall unless the buffers can hold a table that has grown to `grownMiB`. */
  assertReserved(grownMiB: number): void {
    if (grownMiB > this.buffers.reservedMiB) throw new MemoryTooSmall(this.buffers.reservedMiB, grownMiB)
  }
}
