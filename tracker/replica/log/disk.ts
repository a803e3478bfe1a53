// The storage interface of the log: an ordered key-value store with atomic batches, a small checkpoint file
// (the mark) that is overwritten in place, and snapshot files (blobs). It is implemented by LevelDB on real
// files, and in memory.

export type Pair = { readonly key: Uint8Array; readonly value: Uint8Array }

/** An embedded key-value store with keys in byte order. */
export interface KeyValue {
  /**
   * Writes one atomic batch. Calls must not overlap. With `sync`, the batch is durable when the promise
   * resolves.
   */
  write(puts: readonly Pair[], deletes: readonly Uint8Array[], sync: boolean): Promise<void>
  get(key: Uint8Array): Uint8Array | undefined
  /** Iterates over the keys in [from, to) in ascending order. */
  range(from: Uint8Array, to: Uint8Array): AsyncIterable<Pair>
  /** Reclaims the space of deleted keys in [from, to), concurrently with other calls. May be a no-op. */
  reclaim(from: Uint8Array, to: Uint8Array): Promise<void>
  close(): Promise<void>
}

export interface BlobWriter {
  write(parts: readonly Uint8Array[]): Promise<void>
  /** Syncs the snapshot file and atomically gives it its final name. */
  finish(): Promise<void>
  abort(): Promise<void>
}

/**
 * Size of one slot of the mark file, which records the last synced write. Its two slots are written
 * alternately, so that a torn write leaves one intact.
 */
export const MARK_SLOT_BYTES = 64

export interface LogDisk {
  /** Location of the log, for error messages. */
  readonly location: string
  /**
   * Validates or initializes the directory. Returns true if it was empty. Throws LogLocked,
   * LogFormatUnsupported or LogDamaged.
   */
  prepareDirectory(): Promise<boolean>
  openStore(): Promise<KeyValue>
  /**
   * Returns both slots of the mark file, which records the last synced write, or null if the file does not
   * exist.
   */
  readMark(): Uint8Array | null
  /** Overwrites one of the mark file's two slots synchronously, without fsync. */
  writeMark(slot: number, bytes: Uint8Array): void
  syncMark(): Promise<void>
  createBlob(name: string): Promise<BlobWriter>
  /**
   * Returns a snapshot file's contents in chunks, each valid only until the next is read, or null if the file
   * does not exist.
   */
  readBlob(name: string): Promise<AsyncIterable<Uint8Array> | null>
  listBlobs(): Promise<string[]>
  removeBlob(name: string): Promise<void>
  /** Returns a number that changes with each reboot of the machine, or 0 if it is unavailable. */
  bootNumber(): number
  release(): Promise<void>
  /** Deletes all data. Call it after `release`. */
  destroy(): Promise<void>
}
